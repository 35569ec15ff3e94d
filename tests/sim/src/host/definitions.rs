//! A plan's plugins, orders and messages in the product's words.

use oncue_core::code::Code;
use oncue_core::definition::{ProcessPatch, QueuePatch, Style, TriggerType};
use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::{ApiError, Handle};

use crate::plan::{
    BACKOFF_MAX, HOP_LIMIT, LINGER, Letter, OUT, Order, Queue, RETRY_INITIAL, RETRY_MAX, Setup,
    TRIGGER_DEPTH, TRIGGER_MAX_WAIT, TRIGGER_STYLE, WITH_BACKOUT_QUEUE, name,
};

pub(crate) fn pairs(flags: &str) -> Vec<(String, String)> {
    let pairs = flags.split(' ').filter_map(|flag| flag.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

pub(crate) fn patch(flags: &str) -> QueuePatch {
    QueuePatch::parse_flags(&pairs(flags)).expect("valid attributes")
}

pub(super) fn queue_patch(setup: &Setup, queue: Queue) -> QueuePatch {
    let Setup {
        backout_threshold,
        max_tasks,
        ..
    } = setup;
    let delivery = if setup.fifo { "fifo" } else { "priority" };
    let own = match queue {
        OUT => "trigger=none hop-limit=100".to_owned(),
        WITH_BACKOUT_QUEUE => format!("hop-limit={HOP_LIMIT} backout-queue={OUT}"),
        _ => format!("hop-limit={HOP_LIMIT}"),
    };
    patch(&format!(
        "{own} delivery={delivery} max-tasks={max_tasks} backout-threshold={backout_threshold} \
         retry.initial={RETRY_INITIAL}ms retry.max={RETRY_MAX}ms retry.jitter=0 \
         backoff.initial=10ms backoff.max={BACKOFF_MAX}ms input-linger={LINGER}ms \
         trigger-depth={TRIGGER_DEPTH} idempotency-window=7d defer-max-age=7d alarm-oldest=500ms"
    ))
}

fn plugin(setup: &Setup, queue: Queue, version: Option<usize>) -> PluginUpdate {
    let plugin = PluginName::new(queue).expect("a plugin's name");
    let (style, batch) = match queue {
        TRIGGER_STYLE => (Style::Trigger, 1),
        _ => (Style::Message, setup.batch),
    };
    let ready = |version| {
        let (plugin, digest) = (plugin.clone(), format!("{queue}-{version}"));
        PluginState::Ready(ComponentVersion {
            plugin,
            digest,
            style,
        })
    };
    let process = ProcessPatch::parse_flags(&pairs(&format!("grants.put=* batch={batch}")));
    PluginUpdate {
        state: version.map_or(PluginState::Missing, ready),
        name: plugin,
        file: format!("plugins/{queue}.wasm"),
        definitions: Some(PluginDefinitions {
            routing: Default::default(),
            process: process.expect("valid attributes"),
            queues: vec![(name(queue), queue_patch(setup, queue))],
        }),
        previous: Vec::new(),
        facts: Vec::new(),
    }
}

/// Gives an order. A new component has that `version`.
pub(super) async fn give(
    handle: &Handle,
    setup: &Setup,
    (queue, order): (Queue, Order),
    version: usize,
) -> Result<(), ApiError> {
    let flags = match order {
        Order::Pause(paused) => return handle.queues().pause(name(queue), paused).await,
        Order::TriggerOn(on) => {
            return handle.queues().set_trigger(name(queue), on).await.map(drop);
        }
        Order::Component(is_there) => {
            let update = plugin(setup, queue, is_there.then_some(version));
            let answer = handle.plugins().update(update).await;
            return answer.map_err(|refusal| ApiError::new(Code::StoreStopped, refusal.message));
        }
        Order::Trigger(TriggerType::Depth) => {
            format!("trigger=depth trigger-max-wait={TRIGGER_MAX_WAIT}ms")
        }
        Order::Trigger(trigger) => format!("trigger={trigger} trigger-max-wait=never"),
        Order::TriggerPriority(priority) => format!("trigger-priority={priority}"),
        Order::MaxTasks(tasks) => format!("max-tasks={tasks}"),
        Order::MaxDepth(depth) => format!("max-depth={depth}"),
        Order::GetEnabled(true) => "get=enabled".to_owned(),
        Order::GetEnabled(false) => "get=disabled".to_owned(),
    };
    handle
        .queues()
        .alter(name(queue), patch(&flags))
        .await
        .map(drop)
}

pub(super) fn put_request(letter: &Letter) -> PutRequest {
    PutRequest {
        queue: name(letter.queue),
        body: letter.body().into(),
        options: PutOptions {
            priority: Some(letter.priority),
            group: letter.group.map(|group| group.to_string()),
            delay: letter.delay,
            expiry: letter.expiry,
            persistent: Some(!letter.volatile),
            idempotency_key: letter.keyed.then(|| letter.label.clone()),
            ..PutOptions::default()
        },
    }
}
