//! Real guests on a worker: the host interfaces that wait for the owner there.

use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::names::WorkerName;
use oncue_manager::contract::link::{LinkError, Reply};
use oncue_manager::contract::random::Random;
use oncue_manager::contract::worker::{Offer, WorkerRights};
use oncue_manager::worker::{OwnerLink, Worker};
use oncue_manager::{Handle, ManagerConfig, SystemClock};
use oncue_runtime::engine::compile;
use oncue_runtime::{Components, Sandbox, SandboxConfig, WasmTaskHost};

use crate::harness::{Host, manifest, sample};

struct Direct(Handle);

impl OwnerLink for Direct {
    fn exchange(&self, request: Bytes) -> Reply<'_> {
        let response = self
            .0
            .workers()
            .exchange(None, WorkerRights::all("tester"), request);
        Box::pin(async {
            response
                .await
                .map_err(|error| LinkError::NotSent(error.message))
        })
    }
}

/// A drained host with a worker that has a sample.
fn with_worker(name: &str) -> Host {
    let host = Host::with(&[]);
    let sandbox = Sandbox::for_worker(SandboxConfig {
        slots: Some(4),
        pools: 1,
    })
    .expect("made");
    let component = std::fs::read(sample(name).component).expect("the sample is there");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, compile(&component).expect("compiled")).expect("written");
    let loaded = Arc::new(sandbox.load(file.path()).expect("loaded"));
    let (components, digest) = (Components::default(), format!("digest-of-{name}"));
    components.insert(digest.clone(), loaded.clone());
    host.place(name, loaded, &manifest(name));
    let tasks =
        Arc::new(WasmTaskHost::new(sandbox, components, NonZeroUsize::new(1)).expect("made"));
    let capacity = ManagerConfig::default().capacity;
    let offer = Offer::new(WorkerName::new("a").expect("a name"), capacity, 1);
    let (handle, link) = (host.handle.clone(), Arc::new(Direct(host.handle.clone())));
    let worker = Worker::new(offer, tasks, link, Arc::new(SystemClock), Random::default());
    worker.set_component(digest, Ok(()));
    host.runtime
        .block_on(handle.workers().drain("host".to_owned(), true))
        .expect("drained");
    host.runtime
        .spawn(async move { handle.workers().serve().await });
    host.runtime.spawn(async move { worker.run().await });
    host
}

#[test]
fn guests_put_get_commit_and_count_on_a_worker() {
    let order = r#"{"kind":"book","amount":5}"#;
    let total = r#"{"kind":"book","total":100}"#;
    for (name, out, last) in [
        ("drain", "drained", order),
        ("running-total", "totals", total),
    ] {
        let host = with_worker(name);
        host.define(&[out]);
        let mut events = host.watch();
        host.put(name, &[order.as_bytes(); 20]);
        let mut committed = 0;
        while committed < 20 {
            let record = host.next_end(&mut events, name);
            assert!(
                record.worker.is_some() && record.detail.is_none(),
                "{record:#?}"
            );
            committed += record.committed;
        }
        assert_eq!(host.bodies(out)[19..], [last]);
    }
}
