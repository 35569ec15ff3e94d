//! Reports calls that a host would always refuse, because a queue name is invalid or a grant is
//! missing. Such a call fails a test case even if the handler catches the error, unless `refused`
//! in `expected.json` lists it.

use std::collections::BTreeMap;

use oncue_core::code::Code;
use oncue_core::definition::nearest;
use oncue_manager::contract::task_record::SOCKET_IN_TEST;
use oncue_runtime::plugin::SinglePlugin;

use super::case::{Case, EXPECTED, Input};
use super::observed::Observed;

/// The error code for an invalid queue name. Tests search for it in the handler's failure reason.
///
/// A task's record lists only the calls denied for lack of a grant. A call with an invalid name
/// fails before the grant check, so it is not in that list.
const INVALID_NAME: &str = Code::InvalidName.as_str();

/// Returns a line with a suggested fix for each call that the host refused unexpectedly in this
/// test case.
pub(super) fn unexpected(plugin: &SinglePlugin, case: &Case, seen: &Observed) -> Vec<String> {
    let refused = seen.tasks.iter().flat_map(|task| &task.cost.refused);
    let mut found: BTreeMap<&str, String> = refused
        .map(|refusal| refusal.what.as_str())
        .map(|what| (what, format!("not granted: {what}; {}", hint(plugin, what))))
        .collect();
    let mut reasons = seen.messages.iter().filter_map(|it| it.detail.as_ref());
    let invalid = reasons.find(|reason| handler_text_quotes_invalid_name(reason));
    found.extend(invalid.map(|reason| (INVALID_NAME, reason.clone())));
    for listed in case.refused().unwrap_or_default() {
        found.remove(listed.as_str());
    }
    let calls: Vec<&str> = found.keys().copied().collect();
    let mut lines: Vec<String> = found.into_values().collect();
    if !lines.is_empty() {
        let calls = serde_json::json!(calls);
        lines.push(format!(
            "if the test expects these calls to be refused, add \"refused\": {calls} to {EXPECTED}"
        ));
    }
    lines
}

/// Returns whether a handler's failure reason quotes the host's error for an invalid queue name.
fn handler_text_quotes_invalid_name(reason: &str) -> bool {
    reason.contains(&format!("[{INVALID_NAME}]"))
}

fn hint(plugin: &SinglePlugin, what: &str) -> String {
    let grants = &plugin.attributes.grants;
    let (verb, target) = what.split_once(' ').unwrap_or((what, ""));
    let granted = match verb {
        "put" => &grants.put,
        "get" => &grants.get,
        "browse" => &grants.browse,
        "publish" => &grants.publish,
        "request" => {
            return "add the request's origin (scheme, host and port) to grants.http in the manifest"
                .to_owned();
        }
        "connect" | "resolve" | "start" => {
            return "add the server's host and port to grants.sockets in the manifest".to_owned();
        }
        "open" if what == SOCKET_IN_TEST => {
            return "oncue test never opens a socket, even a granted one; try the handler against \
                    a server with oncue run"
                .to_owned();
        }
        _ => return "see [process.grants] in the manifest".to_owned(),
    };
    let add = format!("add \"{target}\" to grants.{verb} in the manifest");
    match nearest(target, granted.iter().map(|pattern| pattern.as_str())) {
        Some(meant) => format!("did you mean \"{meant}\"? If not, {add}"),
        None => add,
    }
}

/// Returns a warning if the input's queue is not among the queues in the plugin's manifest. The
/// handler runs on that queue anyway, but a host would not run it. `source` names the input.
pub(super) fn unserved(plugin: &SinglePlugin, input: &Input, source: &str) -> Option<String> {
    let queue = input.queue.as_ref()?.as_str();
    let served = plugin.definitions.queues.iter();
    let served: Vec<&str> = served.map(|(name, _)| name.as_str()).collect();
    (!served.contains(&queue)).then(|| {
        format!(
            "the manifest binds the plugin to the queues {served:?}, not \"{queue}\"; correct the \
             queue name in the manifest or {source}"
        )
    })
}
