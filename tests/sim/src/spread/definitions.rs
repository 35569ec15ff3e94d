//! What each manager is set up with.

use oncue_core::code::Code;
use oncue_core::definition::{ChannelPatch, ProcessPatch, Style};
use oncue_core::names::{ManagerName, PluginName, QueueName};
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::{ApiError, Handle};

use crate::host::{pairs, patch};
use crate::plan::{
    Address, HOMED, Layout, ONLINE, OUT, Queue, RECEIPTS, Setup, TRIGGER_STYLE, name,
};

pub(super) fn manager_name(layout: Layout, manager: Address) -> ManagerName {
    ManagerName::new(&layout.name(manager)).expect("a manager's name")
}

pub(super) fn transmission_queue(layout: Layout, to: Address) -> QueueName {
    QueueName::new(&format!("to.{}", layout.name(to))).expect("a queue's name")
}

/// One to each other manager.
pub(crate) async fn define_channels(
    handle: &Handle,
    layout: Layout,
    at: Address,
) -> Result<(), ApiError> {
    let flags = pairs(&format!(
        "url=https://simulated.invalid batch={} retry-delay=20ms max-retry-delay=200ms \
         timeout=200ms full-retries=2",
        layout.channel_batch
    ));
    for peer in layout.peers(at) {
        let patch = ChannelPatch::parse_flags(&flags).expect("valid attributes");
        handle
            .channels()
            .define(manager_name(layout, peer), patch)
            .await?;
    }
    Ok(())
}

pub(super) async fn define_queues(handle: &Handle, layout: Layout) -> Result<(), ApiError> {
    for queue in [OUT, RECEIPTS] {
        handle
            .queues()
            .define(name(queue), patch("trigger=none"))
            .await?;
    }
    if layout.managers > 1 {
        handle
            .queues()
            .alter(name(HOMED), patch(&format!("home={}", layout.name(0))))
            .await?;
    }
    Ok(())
}

/// Loads the plugin of a queue at a manager, as the plugins directory would.
pub(crate) async fn load_plugin(
    handle: &Handle,
    settings: (Layout, Setup),
    place: (Queue, Address),
    version: usize,
) -> Result<(), ApiError> {
    announce(handle, plugin(settings, place, version)).await
}

pub(super) async fn announce(handle: &Handle, update: PluginUpdate) -> Result<(), ApiError> {
    let answer = handle.plugins().update(update).await;
    answer.map_err(|refusal| ApiError::new(Code::StoreStopped, refusal.message))
}

pub(super) fn plugin(
    (layout, setup): (Layout, Setup),
    (queue, at): (Queue, Address),
    version: usize,
) -> PluginUpdate {
    let Setup {
        batch,
        max_tasks,
        backout_threshold,
        ..
    } = setup;
    let (style, mut process) = match queue {
        TRIGGER_STYLE => (Style::Trigger, String::new()),
        ONLINE => (
            Style::Message,
            "grants.http=https://simulated.invalid".to_owned(),
        ),
        _ => (
            Style::Message,
            format!("batch={batch} prefetch={}", layout.prefetch),
        ),
    };
    process += " grants.put=* rollout.share=50";
    if layout.is_spared(at) {
        process += " runs-on=worker";
    }
    let attributes = patch(&format!(
        "max-tasks={max_tasks} backout-threshold={backout_threshold} retry.initial=30ms \
         retry.max=100ms backoff.initial=10ms backoff.max=200ms"
    ));
    let plugin = PluginName::new(queue).expect("a plugin's name");
    PluginUpdate {
        name: plugin.clone(),
        state: PluginState::Ready(ComponentVersion {
            plugin,
            digest: format!("{queue}-{version}"),
            style,
        }),
        file: format!("plugins/{queue}.wasm"),
        definitions: Some(PluginDefinitions {
            routing: Default::default(),
            process: ProcessPatch::parse_flags(&pairs(&process)).expect("valid attributes"),
            queues: vec![(name(queue), attributes)],
        }),
        previous: Vec::new(),
        facts: Vec::new(),
    }
}
