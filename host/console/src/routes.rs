//! Every page and form, with the operation that a caller must be allowed in order to reach it.

use std::sync::Arc;

use axum::Extension;
use axum::middleware::map_response;
use oncue_server::web::{Routes, SESSION};
use oncue_service::Operation;

use super::page::secured;
use super::session::LOGIN;
use super::state::ConsoleState;
use super::{
    assets, audit, channels, dead_letters, define, find, hosts, ledger, lineage, live, login,
    message, messages, overview, plugins, put_form, queue, queue_actions, queues, resend, rollout,
    schedules, search, session, targets, tasks, token_form, tokens, workers,
};

pub(crate) fn all(state: Arc<ConsoleState>) -> Routes {
    let headers = map_response(|response| async { secured(response) });
    of_queues()
        .merge(of_host())
        .merge(of_access())
        .layered(|router| router.layer(Extension(state)).layer(headers))
}

/// Returns the routes for queues and their messages.
fn of_queues() -> Routes {
    Routes::default()
        .page("/queues", Operation::ListQueues, queues::list)
        .page("/queues/{queue}", Operation::ShowQueue, queue::show)
        .form(
            "/queues/{queue}/trigger",
            Operation::TriggerQueue,
            queue_actions::trigger,
        )
        .form(
            "/queues/{queue}/pause",
            Operation::PauseQueue,
            queue_actions::pause,
        )
        .form(
            "/queues/{queue}/resume",
            Operation::ResumeQueue,
            queue_actions::pause,
        )
        .form(
            "/queues/{queue}/enable",
            Operation::AlterQueue,
            queue_actions::enable,
        )
        .form(
            "/queues/{queue}/move",
            Operation::MoveQueue,
            queue_actions::move_home,
        )
        .form(
            "/queues/{queue}/clear",
            Operation::ClearQueue,
            queue_actions::clear,
        )
        .form(
            "/queues/{queue}/retry",
            Operation::RetryMessages,
            messages::retry,
        )
        .page("/queues/{queue}/put", Operation::PreparePut, put_form::show)
        .form("/queues/{queue}/put", Operation::PutMessage, put_form::put)
        .page(
            "/queues/{queue}/messages",
            Operation::BrowseMessages,
            messages::browse,
        )
        .page(
            "/queues/{queue}/messages/{id}",
            Operation::ShowMessage,
            message::show,
        )
        .page(
            "/queues/{queue}/messages/{id}/resend",
            Operation::ShowMessage,
            resend::show,
        )
        .form(
            "/queues/{queue}/messages/{id}/resend",
            Operation::ResendMessage,
            resend::send,
        )
        .form(
            "/queues/{queue}/messages/{id}/release",
            Operation::ReleaseMessage,
            queue_actions::release,
        )
        .form(
            "/queues/{queue}/messages/{id}/remove",
            Operation::RemoveMessage,
            queue_actions::remove,
        )
        .page("/messages", Operation::SearchMessages, search::show)
        .page("/messages/{id}", Operation::ShowLineage, lineage::find)
        .page(
            "/dead-letters",
            Operation::BrowseDeadLetters,
            dead_letters::show,
        )
        .page(
            "/dead-letters/export",
            Operation::BrowseDeadLetters,
            dead_letters::export,
        )
        .form(
            "/dead-letters/redrive",
            Operation::RedriveMessages,
            dead_letters::redrive,
        )
        .form(
            "/dead-letters/discard",
            Operation::DiscardMessages,
            dead_letters::discard,
        )
        .page("/schedules", Operation::ListSchedules, schedules::list)
        .form(
            "/schedules/{queue}/run",
            Operation::RunSchedule,
            schedules::run,
        )
        .page("/define", Operation::PrepareDefinition, define::show)
        .form(
            "/define/preview",
            Operation::LookAtDefinitions,
            define::preview,
        )
        .form("/define", Operation::DefineQueue, define::apply)
}

/// Returns the routes for the host, its plugins and its channels.
fn of_host() -> Routes {
    Routes::default()
        .page("/", Operation::ListQueues, overview::show)
        .page("/find", Operation::ListQueues, find::show)
        .page("/live", Operation::WatchEvents, live::watch)
        .form(
            "/host/pause",
            Operation::PauseHost,
            queue_actions::pause_host,
        )
        .form(
            "/host/resume",
            Operation::ResumeHost,
            queue_actions::pause_host,
        )
        .page("/tasks", Operation::ListTasks, tasks::list)
        .page("/tasks/{task}", Operation::ShowTask, tasks::show)
        .page("/plugins", Operation::ListPlugins, plugins::list)
        .page("/plugins/{plugin}", Operation::ShowPlugin, plugins::show)
        .form(
            "/plugins/{plugin}/promote",
            Operation::PromotePlugin,
            rollout::promote,
        )
        .form(
            "/plugins/{plugin}/rollback",
            Operation::RollBackPlugin,
            plugins::roll_back,
        )
        .form(
            "/processes/{process}/pause",
            Operation::PauseProcess,
            plugins::pause,
        )
        .form(
            "/processes/{process}/resume",
            Operation::ResumeProcess,
            plugins::pause,
        )
        .page("/channels", Operation::ListChannels, channels::list)
        .form(
            "/channels/{channel}/stop",
            Operation::StopChannel,
            channels::stop,
        )
        .form(
            "/channels/{channel}/start",
            Operation::StartChannel,
            channels::start,
        )
        .form(
            "/channels/{channel}/ping",
            Operation::PingChannel,
            channels::ping,
        )
        .form(
            "/targets/{target}/probe",
            Operation::ProbeTarget,
            targets::probe,
        )
        .form(
            "/targets/{target}/close",
            Operation::CloseTarget,
            targets::close,
        )
        .page("/ledger", Operation::ShowLedger, ledger::show)
        .page("/workers", Operation::ListWorkers, workers::show)
        .page("/hosts", Operation::ListHosts, hosts::show)
        .page("/assets/{hash}/{name}", Operation::ReadAsset, assets::send)
}

/// Returns the routes for tokens, sessions and the audit log.
fn of_access() -> Routes {
    Routes::default()
        .page("/tokens", Operation::ListTokens, tokens::list)
        .page("/tokens/define", Operation::ListTokens, token_form::show)
        .form(
            "/tokens/define/preview",
            Operation::CheckToken,
            token_form::preview,
        )
        .form("/tokens/define", Operation::DefineToken, token_form::apply)
        .form("/tokens/revoke", Operation::RevokeToken, tokens::revoke)
        .page("/audit", Operation::ReadAudit, audit::show)
        .page(LOGIN, Operation::PrepareLogin, login::show)
        .form(LOGIN, Operation::Login, session::login)
        .form("/logout", Operation::Logout, session::logout)
        .page(SESSION, Operation::ShowSession, session::show)
}
