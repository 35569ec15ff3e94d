//! Checks a running host for problems that need an operator. If no host is running, checks whether
//! the listen address is free.

use std::net::TcpListener;
use std::time::Duration;

use oncue_api_types::client::{
    AlarmView, AlarmsView, HostsView, PluginView, PluginsPage, QueueView, QueuesPage, StatusView,
};
use oncue_core::code::Code;
use oncue_daemon::config::Config;
use oncue_daemon::doctor::{Line, Of};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::time::{format_duration, format_number};

use crate::client::{Request, decode};
use crate::commands::data_dir::{Effect, conflicting_url};
use crate::commands::queue::is_for_consumers;
use crate::commands::{Context, workers};

/// The timeout for contacting the host. It is short because `doctor` has other checks to run.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The maximum number of plugins, queues or machines that one line of `oncue doctor` output lists
/// by name.
const NAMED: usize = 5;

const NO_OWNER: &str = "Check the database and \"oncue hosts\". Processing resumes once a host \
    becomes the owner of the shared store.";

/// Returns a failed `oncue doctor` check if no host currently owns the shared store. The caller
/// then skips the other checks, because their requests would block until there is an owner.
fn without_owner(view: &HostsView) -> Option<Line> {
    let is_ownerless = view.shared && view.owner.is_none();
    is_ownerless.then(|| of_host(Line::fail("host", view.summary.as_str(), NO_OWNER)))
}

/// Checks the host. Returns the findings and whether a host is running.
pub(super) fn check(context: &Context, config: &Config) -> (Vec<Line>, bool) {
    let client = context.client.waiting(WAIT_MAX);
    let view = client.read::<HostsView>(Request::get(&["hosts"])).ok();
    if let Some(line) = view.as_ref().and_then(without_owner) {
        return (vec![line], true);
    }
    let status = client.read::<StatusView>(Request::get(&["status"]));
    match status {
        Ok(status) => {
            let mut lines = vec![judge_status(&status, context.client.base())];
            let list = |name| context.client.list(name, &[], None);
            let queues = list("queues").and_then(|json| decode::<QueuesPage>(&json));
            let queues = queues.map(|page| page.queues);
            lines.push(dead_letters(&status, queues.as_deref().unwrap_or_default()));
            let plugins = list("plugins").and_then(|json| decode::<PluginsPage>(&json));
            let alarms = client.read::<AlarmsView>(Request::get(&["alarms"]));
            for (name, line) in [
                ("plugins", plugins.map(|page| judge_plugins(&page.plugins))),
                ("queues", queues.map(|queues| judge_queues(&queues))),
                ("alarms", alarms.map(|view| judge_alarms(&view.alarms))),
            ] {
                lines.push(line.unwrap_or_else(|it| Line::unchecked(name, &it.message)));
            }
            let machines = client.read(Request::get(&["workers"])).unwrap_or_default();
            let troubles = workers::troubles(&machines).into_iter().take(NAMED);
            lines.extend(troubles.map(|(fact, cure)| Line::warn("machines", fact, cure)));
            (lines.into_iter().map(of_host).collect(), true)
        }
        Err(failure) if failure.exit == Exit::Unreachable && view.is_some() => {
            let fact = "running, but cannot reach the store's owner (the host that serves queues)";
            let cure = "Run \"oncue hosts\" to find the owner, and read this host's log.";
            (vec![of_host(Line::fail("host", fact, cure))], true)
        }
        Err(failure) if failure.is_mismatch => {
            let cure = "A server is listening at this URL, but the request failed. Fix the \
                reported error, then run \"oncue doctor\" again to check the host.";
            (
                vec![of_host(Line::fail("host", failure.message, cure))],
                true,
            )
        }
        Err(failure) if failure.exit == Exit::Unreachable => {
            let client = &context.client;
            let line = unreachable_host(config, client.base(), client.is_local(), &failure);
            (vec![line, address(config.text("listen"))], false)
        }
        Err(failure) => (vec![of_host(refused(&failure))], true),
    }
}

/// Returns the `oncue doctor` row for a host that does not respond.
///
/// The row is a failure if the user named a host on another machine. Otherwise the row is OK,
/// because the local host may not have been started yet.
fn unreachable_host(config: &Config, base: &str, is_local: bool, failure: &Failure) -> Line {
    if !is_local && conflicting_url(config, is_local, Effect::Removes).is_some() {
        let cure = "Check the URL, and check that the host is running. The other rows describe \
            only the machine that ran this command. To run only those local checks, use --here.";
        return of_host(Line::fail("host", failure.message.clone(), cure));
    }
    let fact = format!(
        "no host is running at {base}; the checks below test whether a host could start \
            on this machine"
    );
    Line::ok("host", fact)
}

fn of_host(line: Line) -> Line {
    Line {
        of: Of::Host,
        ..line
    }
}

fn refused(failure: &Failure) -> Line {
    Line::fail("host", failure.message.clone(), refusal_hint(failure.code))
}

fn refusal_hint(code: Option<Code>) -> &'static str {
    match code {
        Some(Code::NotPermitted) => "Use a token that has the \"observe\" right.",
        _ => "Specify the host with --url, and pass a token if it requires one.",
    }
}

/// Checks whether the listen address can be bound.
fn address(listen: &str) -> Line {
    const NAME: &str = "address";
    match TcpListener::bind(listen) {
        Ok(_) => Line::ok(NAME, format!("{listen} is free")),
        Err(error) => Line::fail(
            NAME,
            format!("{listen}: {error}"),
            "The address is in use or does not belong to this machine. Choose another with \
             --listen.",
        ),
    }
}

fn judge_status(status: &StatusView, base: &str) -> Line {
    const NAME: &str = "host";
    let up = format_duration(status.now.saturating_sub(status.started));
    let (version, phase, store) = (&status.version, &status.phase, &status.store);
    let fact = format!("oncue {version} at {base}, {phase}, up {up}");
    if store != "ok" {
        let cure = match store.as_str() {
            "full" => {
                "Free up space on the data directory's disk (for a shared store, also on the \
                 database server), but do not delete the store's log files, which hold messages. \
                 The host then accepts puts again automatically."
            }
            "damaged" => "Run \"oncue alarms\", which describes the damage and how to recover.",
            "unconfirmed" | "moved" => NO_OWNER,
            "missing" => {
                "Do not stop the host yet, because the running process may still be able to read \
                 the deleted store files. First try \"oncue backup FILE\" against this host. Then \
                 stop the host, and put the store back or restore a backup. If the host's log says \
                 that the commits were saved, just restart the host."
            }
            _ => {
                "The store no longer accepts writes. Read the host's log for the cause, and fix \
                 any disk error. Then restart the host, which checks its store."
            }
        };
        let why = match store.as_str() {
            "unconfirmed" => " (the database is not responding)",
            "moved" => " (another host has taken it over)",
            "missing" => " (its files were deleted or moved)",
            _ => "",
        };
        return Line::fail(NAME, format!("{fact}; the store is {store}{why}"), cure);
    }
    if status.paused {
        let cure = "No task starts while the host is paused. Run \"oncue resume\".";
        return Line::warn(NAME, format!("{fact}, paused"), cure);
    }
    Line::ok(NAME, fact)
}

fn judge_alarms(alarms: &[AlarmView]) -> Line {
    const NAME: &str = "alarms";
    let name = |alarm: &AlarmView| match &alarm.queue {
        Some(queue) => format!("{} ({queue})", alarm.alarm),
        None => alarm.alarm.clone(),
    };
    match alarms.iter().map(name).collect::<Vec<_>>().as_slice() {
        [] => Line::ok(NAME, "none"),
        names => Line::warn(
            NAME,
            some(names),
            "Run \"oncue alarms\" to see how to fix each alarm.",
        ),
    }
}

fn dead_letters(status: &StatusView, queues: &[QueueView]) -> Line {
    const NAME: &str = "dead letters";
    // An older host's status omits backout queues, and the queues' counts omit deleted
    // queues.
    let of_queue = |queue: &QueueView| queue.failures.as_ref().map(|it| it.dead_letters);
    let by_origin: u64 = queues.iter().filter_map(of_queue).sum();
    match by_origin.max(status.dead_letters + status.backout_dead_letters) {
        0 => Line::ok(NAME, "none"),
        count => Line::warn(
            NAME,
            format_number(count),
            "\"oncue dlq list\" shows the reasons. Fix the cause, then run \"oncue dlq redrive \
             --from QUEUE --reason REASON\". For dead letters with the reason in-doubt, follow the \
             steps that \"oncue dlq show\" prints instead.",
        ),
    }
}

fn judge_plugins(plugins: &[PluginView]) -> Line {
    const NAME: &str = "plugins";
    let bad = plugins
        .iter()
        .filter(|plugin| plugin.state == "quarantined");
    let bad: Vec<String> = bad.map(|plugin| plugin.name.clone()).collect();
    if bad.is_empty() {
        return Line::ok(NAME, plugins.len().to_string());
    }
    Line::warn(
        NAME,
        format!(
            "{} of {} quarantined: {}",
            bad.len(),
            plugins.len(),
            some(&bad)
        ),
        "\"oncue plugin list\" shows the reason. Fix the file, and it is reloaded automatically.",
    )
}

/// Returns the `oncue doctor` result for queues. It warns about queues that are blocked by an
/// error, such as a handler that cannot start or a failed message that could not be dead-lettered.
fn judge_queues(queues: &[QueueView]) -> Line {
    const NAME: &str = "queues";
    const BAD: &[&str] = &[
        "parked-message",
        "no-process",
        "component-missing",
        "component-quarantined",
        "start-failed",
        "no-worker",
        "database-unavailable",
        "circuit-open",
        "no-channel",
        "channel-retrying",
        "channel-stopped",
        "home-disputed",
    ];
    let held = |queue: &QueueView| {
        let reason = queue.reason.as_deref().filter(|it| BAD.contains(it))?;
        let needs_no_process = reason == "no-process" && is_for_consumers(queue);
        (queue.depth > 0 && !needs_no_process).then(|| format!("{} ({reason})", queue.name))
    };
    let bad: Vec<String> = queues.iter().filter_map(held).collect();
    if bad.is_empty() {
        return Line::ok(NAME, queues.len().to_string());
    }
    Line::warn(
        NAME,
        format!("{} blocked by an error: {}", bad.len(), some(&bad)),
        "\"oncue explain QUEUE\" shows the blocking condition and how to fix it.",
    )
}

fn some(names: &[String]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMED).map(String::as_str).collect();
    let more = names.len().saturating_sub(NAMED);
    let more = (more > 0).then(|| format!(" and {more} more"));
    format!("{}{}", shown.join(", "), more.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use serde_json::Value;

    use serde_json::json;

    use oncue_daemon::doctor::FindingState;

    use super::*;

    #[test]
    fn a_host_is_judged_by_its_answers() {
        let status = |change: Value| {
            let mut status = json!({ "version": "1", "phase": "running", "store": "ok",
                                     "paused": false, "started": 0, "now": 5_000 });
            let fields = status.as_object_mut().expect("an object");
            fields.extend(change.as_object().expect("an object").clone());
            judge_status(&sample(status), "http://h").state
        };
        assert_eq!(status(json!({})), FindingState::Ok);
        assert_eq!(status(json!({ "paused": true })), FindingState::Warn);
        assert_eq!(status(json!({ "store": "full" })), FindingState::Fail);
        assert_eq!(
            dead_letters(&sample(json!({ "dead-letters": 3 })), &[]).state,
            FindingState::Warn
        );
        let backed_out = [sample(json!({ "failures": { "dead-letters": 2 } }))];
        assert_eq!(dead_letters(&sample(json!({})), &backed_out).fact, "2");
        let alarm = [sample(json!({ "alarm": "queue-failing", "queue": "q" }))];
        assert_eq!(judge_alarms(&alarm).fact, "queue-failing (q)");
        let plugins = [sample(json!({ "name": "a", "state": "quarantined" }))];
        assert!(
            judge_plugins(&plugins)
                .fact
                .contains("1 of 1 quarantined: a")
        );
        assert_eq!(judge_plugins(&[]).state, FindingState::Ok);
    }

    #[test]
    fn an_unreachable_host_on_another_machine_fails_the_check() {
        let base = "http://127.0.0.1:1";
        let config = Config::load(vec![("url", base.to_owned())], None).expect("valid settings");
        let failure = Failure::new(Exit::Unreachable, "no response");
        let state = |is_local| unreachable_host(&config, base, is_local, &failure).state;
        assert_eq!(state(true), FindingState::Ok);
        assert_eq!(state(false), FindingState::Fail);
    }

    #[test]
    fn only_queues_with_messages_are_held_by_an_error() {
        let queue = |depth: u64, reason: &str| -> QueueView {
            sample(json!({ "name": "q", "depth": depth, "reason": reason }))
        };
        assert_eq!(
            judge_queues(&[queue(0, "no-process")]).state,
            FindingState::Ok
        );
        assert_eq!(judge_queues(&[queue(2, "paused")]).state, FindingState::Ok);
        for reason in ["circuit-open", "no-channel", "home-disputed"] {
            assert_eq!(judge_queues(&[queue(2, reason)]).state, FindingState::Warn);
        }
        let line = judge_queues(&vec![queue(2, "no-process"); 7]);
        assert_eq!(line.state, FindingState::Warn);
        assert!(line.fact.ends_with("and 2 more"), "{}", line.fact);
    }

    #[test]
    fn a_missing_right_is_not_blamed_on_the_url() {
        assert!(refusal_hint(Some(Code::NotPermitted)).contains("observe"));
        assert!(refusal_hint(None).contains("--url"));
    }
}
