//! Measures the whole path of a message once. Starts a new manager, runs a closed-loop load, and
//! checks that every message was handled.

use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use oncue_manager::contract::status::StatusView;
use oncue_runtime::{Loaded, Sandbox};
use oncue_store::Store;

use crate::floor;
use crate::host::{self, Flag, Setup};
use crate::load::{self, Load, Measurement};
use crate::watched::{self, Arrived};

/// The kind of store and persistence that a measurement uses.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Storage {
    /// Messages in the in-memory store.
    Memory,
    /// Non-persistent messages in the embedded store.
    Volatile,
    /// Persistent messages in the embedded store.
    Durable,
}

impl Storage {
    /// Creates an empty store of this kind. An embedded store is placed inside `directory`.
    pub(crate) fn store(self, directory: &Path) -> anyhow::Result<Arc<dyn Store>> {
        match self {
            Self::Memory => Ok(host::memory()),
            Self::Volatile | Self::Durable => host::embedded(directory, "store"),
        }
    }
}

/// The configuration for one measurement of the echo sample.
pub(crate) struct Way {
    pub(crate) kept: Storage,
    /// The number of messages to keep between their put and the commit of their output.
    pub(crate) in_flight: u64,
    /// The length of a message body, in bytes.
    pub(crate) length: usize,
    /// The number of worker threads. The default is one per core.
    pub(crate) workers: Option<NonZeroUsize>,
    pub(crate) queue: &'static [Flag],
    pub(crate) process: &'static [Flag],
    pub(crate) measure: Duration,
}

/// Runs one measurement, and returns its results with the manager's counters.
pub(crate) async fn measure(
    sandbox: &Sandbox,
    echo: &Arc<Loaded>,
    way: &Way,
) -> anyhow::Result<(Measurement, StatusView)> {
    let directory = host::directory()?;
    let arrived = Arrived::new(host::name("echo.out"));
    let mut setup = Setup::echo(echo, way.kept == Storage::Durable);
    setup.workers = way.workers;
    for serving in &mut setup.serving {
        serving.queue = way.queue.to_vec();
        serving.process.extend(way.process);
    }
    let store = watched::watch(way.kept.store(directory.path())?, &arrived);
    let manager = host::start_with(store, sandbox, &setup).await?;
    let handle = manager.handle();
    let load = Load {
        queue: "echo",
        body: Bytes::from(vec![b'x'; way.length]),
        in_flight: way.in_flight,
        warm: floor::WARM,
        measure: way.measure,
    };
    let taken = load::run(handle.clone(), arrived, load).await?;
    host::check_done(&handle, "echo", "echo.out", taken.put).await?;
    let status = handle.status().await?;
    manager.shutdown(host::END).await;
    Ok((taken, status))
}
