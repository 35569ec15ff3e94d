//! Host calls from a real guest, with arbitrary arguments, addresses and handles.

use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};

use oncue_core::definition::{QueuePatch, Style};
use oncue_core::message::{Header, MAX_PRIORITY};
use oncue_core::names::{PluginName, QueueName};
use oncue_core::outcome::Outcome;
use oncue_manager::Handle;
use oncue_manager::contract::plugin::{PluginState, PluginUpdate};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::put::{MAX_PROPERTIES, MAX_TEXT};
use oncue_manager::contract::status::HostEvent;
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::contract::task_record::TaskRecord;
use oncue_runtime::engine::compile;
use oncue_runtime::plugin::fuzzing::read_manifest;
use oncue_runtime::{Components, Sandbox, SandboxConfig, WasmTaskHost};

use super::guest_script::{assemble, component};
use super::host::Host;
use crate::harness::{Format, Fuzzer, alone, read_input, seed_path};

/// The name of the plugin and of its queue, which also serves as the component's digest.
pub(super) const NAME: &str = "fuzz";

/// The task host that runs the scripted guest.
pub(crate) static TASKS: LazyLock<Arc<WasmTaskHost>> = LazyLock::new(|| {
    let sandbox = Sandbox::new(SandboxConfig {
        slots: Some(16),
        pools: 1,
    })
    .expect("a sandbox");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, compile(&component()).expect("it compiles")).expect("it is written");
    let components = Components::default();
    components.insert(
        NAME.to_owned(),
        Arc::new(sandbox.load(file.path()).expect("it loads")),
    );
    Arc::new(WasmTaskHost::new(sandbox, components, NonZeroUsize::new(1)).expect("a worker"))
});

pub(super) fn queue(name: &str) -> QueueName {
    QueueName::new(name).expect("a name")
}

/// Returns the plugin's definition, with `line` added to the manifest's `[process]` section.
fn plugin(line: &str) -> PluginUpdate {
    let manifest = format!(
        "[process]\nmemory = '4 MiB'\n{line}\nconfig.region = 'eu'\n\
         grants = {{ put = ['out'], get = ['side'], browse = ['side'] }}\n\
         [queue.{NAME}]\nbackout-threshold = 2\n"
    );
    let name = PluginName::new(NAME).expect("a name");
    let (plugin, digest) = (name.clone(), NAME.to_owned());
    PluginUpdate {
        name,
        file: format!("{NAME}.wasm"),
        state: PluginState::Ready(ComponentVersion {
            plugin,
            digest,
            style: Style::Message,
        }),
        definitions: Some(read_manifest(manifest.as_bytes()).expect("a manifest")),
        previous: Vec::new(),
        facts: Vec::new(),
    }
}

/// Defines the plugin and its queues in a manager, and puts one message with `body`.
pub(super) async fn furnish(handle: &Handle, line: &str, body: Vec<u8>) {
    for name in ["out", "side", "closed"] {
        handle
            .queues()
            .define(queue(name), QueuePatch::default())
            .await
            .expect("a queue");
    }
    handle
        .plugins()
        .update(plugin(line))
        .await
        .expect("a plugin");
    let put = |name, body: Vec<u8>| PutRequest {
        queue: queue(name),
        body: body.into(),
        options: PutOptions::default(),
    };
    let puts = vec![
        put("side", vec![1]),
        put("closed", vec![2]),
        put(NAME, body),
    ];
    handle.put(puts, None).await.expect("a put");
}

/// Runs a script on a new host. Returns the task record and the headers of the puts to `out`.
pub(crate) fn run(script: &[u8], deadline: &str) -> (TaskRecord, Vec<Header>) {
    let host = Host::start(TASKS.clone());
    let handle = &host.handle;
    let record = host.wait(async {
        let mut events = handle.events();
        furnish(
            handle,
            &format!("deadline = '{deadline}'"),
            assemble(script),
        )
        .await;
        loop {
            if let HostEvent::TaskEnded { task, .. } = events.recv().await.expect("an event") {
                return handle.tasks().get(task).await.expect("a record");
            }
        }
    });
    assert_eq!(host.headers("closed").len(), 1, "no grant names this queue");
    (record, host.headers("out"))
}

/// Asserts that a message header is within the limits that apply to every message.
pub(super) fn check_bounds(header: &Header) {
    assert!(header.priority <= MAX_PRIORITY && header.properties.len() <= MAX_PROPERTIES);
    let texts = [&header.group, &header.correlation_id, &header.content_type];
    assert!(
        texts
            .into_iter()
            .flatten()
            .all(|text| text.len() <= MAX_TEXT)
    );
}

#[test]
fn the_arguments_of_a_script_reach_the_host() {
    let _turn = alone();
    let (record, put) = run(&read_input(&seed_path("guest/put")), "1m");
    let first = put.iter().find(|header| header.priority == 7);
    let header = first.unwrap_or_else(|| panic!("{put:?} after {record:?}"));
    assert_eq!(header.group.as_deref(), Some("customer"));
    assert_eq!(header.properties, [("region".to_owned(), "eu".to_owned())]);
}

#[test]
fn any_calls_of_a_guest_stay_within_its_grants_and_its_unit_of_work() {
    let fuzzer = Fuzzer::new("guest", Format::Text, 300);
    LazyLock::force(&TASKS);
    fuzzer.run(|script| {
        let text = String::from_utf8_lossy(script);
        // A request is committed before its unit of work.
        let has_request = text.contains("request");
        let may_wait = has_request || text.contains("get");
        let (record, put) = run(script, if may_wait { "50ms" } else { "1m" });
        put.iter().for_each(check_bounds);
        assert!(
            record.committed > 0 || has_request || put.is_empty(),
            "{record:?}"
        );
        match record.outcome.expect("it has ended") {
            Outcome::Committed | Outcome::PastDeadline => Ok(()),
            Outcome::Deferred => Err("deferred".to_owned()),
            outcome => {
                // Otherwise the failure would count as the host's, and the message be retried
                // forever.
                assert!(record.failed > 0, "the message is not charged: {record:?}");
                Err(format!(
                    "{} {}",
                    outcome.as_str(),
                    record.detail.unwrap_or_default()
                ))
            }
        }
    });
}
