//! What the manager that books payments is set up with.

use oncue_core::code::Code;
use oncue_core::definition::{DatabasePatch, ProcessPatch, Style};
use oncue_core::names::{DatabaseName, PluginName};
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::{ApiError, Handle};

use crate::host::{pairs, patch};
use crate::plan::{BOOKING, Layout, OUT, Setup, TRIGGER_STYLE, name};

pub(super) fn ledger() -> DatabaseName {
    "ledger".parse().expect("a database's name")
}

/// Defines the database, which has fewer connections than its queues may have tasks.
pub(super) async fn define(handle: &Handle) -> Result<(), ApiError> {
    let flags = pairs("url=postgres://simulated.invalid/ledger pool-size=2 processes=*");
    let database = DatabasePatch::parse_flags(&flags).expect("valid attributes");
    handle.databases().define(ledger(), database).await?;
    let out = handle.queues().define(name(OUT), patch("trigger=none"));
    out.await.map(drop)
}

/// Accepts a restore, as an operator must. `origin` identifies the restored store.
pub(super) async fn accept_restore(handle: &Handle, origin: u32) -> Result<(), ApiError> {
    let flags = pairs(&format!("accept-restore={origin:08x}"));
    let database = DatabasePatch::parse_flags(&flags).expect("valid attributes");
    let defined = handle.databases().define(ledger(), database);
    defined.await.map(drop)
}

/// Loads the handlers, as the plugins directory would.
pub(super) async fn load_plugins(
    handle: &Handle,
    layout: Layout,
    setup: Setup,
) -> Result<(), ApiError> {
    for queue in BOOKING {
        let (style, mut process) = match queue {
            TRIGGER_STYLE => (Style::Trigger, String::new()),
            _ => (Style::Message, format!("batch={}", setup.batch)),
        };
        process += " grants.put=* grants.database=ledger";
        if layout.is_spared(0) {
            process += " runs-on=worker";
        }
        // No run has enough crashes to reach this threshold, so only rejections are dead letters.
        let attributes = patch(&format!(
            "max-tasks={} backout-threshold=100 retry.initial=30ms retry.max=100ms \
             backoff.initial=10ms backoff.max=200ms",
            setup.max_tasks
        ));
        let plugin = PluginName::new(queue).expect("a plugin's name");
        let update = PluginUpdate {
            name: plugin.clone(),
            state: PluginState::Ready(ComponentVersion {
                plugin,
                digest: format!("{queue}-0"),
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
        };
        let loaded = handle.plugins().update(update).await;
        loaded.map_err(|refusal| ApiError::new(Code::StoreStopped, refusal.message))?;
    }
    Ok(())
}
