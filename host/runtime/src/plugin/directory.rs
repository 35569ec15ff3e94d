//! Starts and stops the threads behind a running host's plugins directory: one scans and decides
//! ([`super::main_thread`]), and a few compile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use oncue_manager::Handle;
use oncue_manager::contract::plugin::PluginCommand;
use oncue_manager::panics::contain;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::archive::Source;
use super::bounds::MAX_COMMANDS;
use super::catalog::{CheckError, CheckJob};
use super::compile::Cancelled;
use super::config::{PluginDirectoryConfig, check, loader};
use super::loader::Loader;
use super::main_thread::{Event, IdleSignal, Thread};
use crate::engine::Sandbox;
use crate::error::PluginError;
use crate::host::Components;

/// A handle to the threads that watch and load a plugins directory. Dropping it stops them.
pub struct PluginDirectory {
    inbox: mpsc::Sender<Event>,
    cancelled: Cancelled,
    idle_signal: Arc<IdleSignal>,
    threads: Vec<JoinHandle<()>>,
}

impl std::fmt::Debug for PluginDirectory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PluginDirectory")
            .field("threads", &self.threads.len())
            .finish()
    }
}

impl PluginDirectory {
    /// Starts watching a directory and returns immediately. Each plugin is published to the manager
    /// once its files are completely written.
    ///
    /// # Errors
    /// [`PluginError::Io`] if a thread or timer cannot be created, or if the settings are invalid.
    pub fn start(
        config: PluginDirectoryConfig,
        sandbox: &Sandbox,
        components: &Components,
        handle: Handle,
        commands: mpsc::Receiver<PluginCommand>,
    ) -> Result<Self, PluginError> {
        check(&config)?;
        let cancelled: Cancelled = Arc::new(AtomicBool::new(false));
        let idle_signal = Arc::new(IdleSignal::default());
        let (inbox, events) = mpsc::channel(MAX_COMMANDS);
        let mut directory = Self {
            inbox,
            cancelled,
            idle_signal: Arc::clone(&idle_signal),
            threads: Vec::new(),
        };
        let workers = config.compile_concurrency.max(1);
        let (jobs, work) = sync_channel(workers);
        let work = Arc::new(Mutex::new(work));
        for index in 0..workers {
            let loader = loader(&config, sandbox, &directory.cancelled)?;
            let (work, done) = (Arc::clone(&work), directory.inbox.clone());
            let components = components.clone();
            directory.spawn(format!("oncue-compile-{index}"), move || {
                compile(&loader, &components, &work, &done);
            })?;
        }
        let (inbox, components) = (directory.inbox.clone(), components.clone());
        let stopping = Arc::clone(&directory.cancelled);
        directory.spawn("oncue-plugins".to_owned(), move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            let runtime = runtime.expect("a runtime without I/O needs nothing of the system");
            let thread = Thread {
                events,
                commands,
                jobs,
                idle: workers,
                idle_signal,
                stopping,
                is_read: false,
                loading: watch::Sender::default(),
                shared: config.shared.clone(),
            };
            runtime.block_on(thread.run_term(config, components, &handle, inbox));
        })?;
        Ok(directory)
    }

    fn spawn(
        &mut self,
        name: String,
        body: impl FnOnce() + Send + 'static,
    ) -> Result<(), PluginError> {
        let thread = thread::Builder::new()
            .name(name)
            .spawn(body)
            .map_err(|error| {
                PluginError::Io(format!(
                    "cannot start a thread for the plugins directory: {error}"
                ))
            })?;
        self.threads.push(thread);
        Ok(())
    }

    /// Requests a scan of the directory without waiting for a change notification.
    pub fn rescan(&self) {
        // If the channel is full, a scan will happen anyway.
        let _ = self.inbox.try_send(Event::Hint);
    }

    /// Waits until every plugin that was present at start-up is serving or has been refused.
    /// Returns false if `timeout` expires first.
    #[must_use]
    pub fn wait_until_idle(&self, timeout: Duration) -> bool {
        let mut reached = self.idle_signal.reached.lock();
        self.idle_signal
            .changed
            .wait_while_for(&mut reached, |reached| !*reached, timeout);
        *reached
    }

    /// Stops scanning and cancels compilations. Loaded plugins keep serving.
    pub fn shutdown(mut self) {
        self.stop();
    }

    fn stop(&mut self) {
        self.cancelled.store(true, Ordering::Relaxed);
        // If the channel is full, the thread sees the flag after its next event.
        let _ = self.inbox.try_send(Event::Stop);
        for thread in self.threads.drain(..) {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

impl Drop for PluginDirectory {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs the loop of one compile thread until the job channel is closed.
fn compile(
    loader: &Loader,
    components: &Components,
    work: &Mutex<Receiver<(CheckJob, Source)>>,
    done: &mpsc::Sender<Event>,
) {
    loop {
        let next = work.lock().recv();
        let Ok((job, source)) = next else { return };
        let result = CheckError::on_panic(&job.file, || loader.check(&job, &source, components));
        if done
            .blocking_send(Event::Done(Box::new(job), result))
            .is_err()
        {
            return;
        }
    }
}

impl CheckError {
    /// Runs a plugin check and converts a panic into an error, so that a bad plugin file cannot
    /// crash the host.
    pub(super) fn on_panic<T>(
        file: &str,
        check: impl FnOnce() -> Result<T, Self>,
    ) -> Result<T, Self> {
        contain(check).unwrap_or_else(|_| {
            let why = format!(
                "\"{file}\": the host panicked while loading it, which is a bug in \
                 oncue; report this"
            );
            Err(Self::host(why))
        })
    }
}

#[cfg(test)]
#[path = "directory_tests.rs"]
mod tests;
