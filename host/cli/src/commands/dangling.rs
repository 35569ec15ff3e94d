//! Warns about references to objects that do not exist, such as a mistyped name or the references
//! that remain after a deletion.
//!
//! Only objects that the caller may see are found. A failed query never fails the command, because
//! the change has already happened.

use std::collections::BTreeSet;

use oncue_api_types::client::{
    BindingsPage, ExchangesPage, PluginView, PluginsPage, QueuesPage, TargetView, TargetsView,
};
use oncue_core::amqp;
use oncue_core::code::Code;
use oncue_core::definition::Pattern;
use oncue_core::names::QueueName;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::items;
use serde_json::Value;

use super::Context;
use crate::client::{Request, decode};

/// The maximum number of objects that one warning names.
const NAMED: usize = 5;

/// Warns if any exchange is still bound to a queue on the remote queue manager `manager`. Called
/// after the channel to that manager is deleted.
pub(super) fn warn_of_bindings(context: &Context, manager: &str) {
    let page = context.client.list("bindings", &[], None);
    let found = page.and_then(|page| Ok(exchanges_bound_to(decode(&page)?, manager)));
    let problem = format!("these exchanges still have bindings to queues at \"{manager}\"");
    let fix = "publishing a message that matches one of those bindings fails until you remove \
        the binding or define the channel again";
    warn(context, found, &problem, fix);
}

/// Warns if any queues are still configured to be stored on the queue manager `manager`. Call this
/// after deleting the channel to that manager.
pub(super) fn warn_of_homes(context: &Context, manager: &str) {
    let problem = format!("these queues still name \"{manager}\" as their home queue manager");
    let fix = "this host cannot put messages on those queues until you define the channel again";
    warn(
        context,
        queues_with(context, "home", manager),
        &problem,
        fix,
    );
}

/// Warns if queues still name `exchange` as their dead-letter exchange.
pub(super) fn warn_of_dead_lettering(context: &Context, exchange: &str) {
    let page = context.client.list("queues", &[], None);
    let found = page.and_then(|page| Ok(queues_dead_lettering_to(decode(&page)?, exchange)));
    let problem = format!(
        "these queues still refer to the deleted dead-letter exchange \
        \"{exchange}\""
    );
    let fix = "dead letters from those queues cannot be routed until you define and bind the \
        exchange again";
    warn(context, found, &problem, fix);
}

/// Warns if other exchanges still name `exchange` as their alternate exchange.
pub(super) fn warn_of_alternates(context: &Context, exchange: &str) {
    let page = context.client.list("exchanges", &[], None);
    let found = page.and_then(|page| Ok(exchanges_with_alternate(decode(&page)?, exchange)));
    let problem = format!(
        "these exchanges still refer to the deleted alternate exchange \
        \"{exchange}\""
    );
    let fix = "messages that match no binding are not kept until you define and bind the \
        alternate exchange again";
    warn(context, found, &problem, fix);
}

/// Returns the exchanges that are bound directly to `queue`, or none if the query fails.
pub(super) fn exchanges_of(context: &Context, queue: &str) -> BTreeSet<String> {
    let page = context
        .client
        .list("bindings", &[("queue", Some(queue))], None);
    let page: BindingsPage = page.and_then(|page| decode(&page)).unwrap_or_default();
    page.bindings
        .into_iter()
        .map(|it| it.rule.exchange)
        .collect()
}

/// Warns if other queues still send their dead letters to the deleted queue `queue`, either
/// directly or through an exchange.
///
/// `exchanges` names the exchanges to which the deleted queue was bound.
pub(super) fn warn_of_dead_letter_sources(
    context: &Context,
    queue: &str,
    exchanges: &BTreeSet<String>,
) {
    let page = context.client.list("queues", &[], None);
    let found = page.and_then(|page| Ok(dead_letter_sources(decode(&page)?, queue, exchanges)));
    let problem =
        format!("queue \"{queue}\" was bound to the dead-letter exchange of these queues");
    let fix = "dead letters from those queues may be dropped unless that exchange routes them to \
        another queue";
    warn(context, found, &problem, fix);
}

/// Returns the targets, or none if the query fails.
pub(super) fn targets(context: &Context) -> Vec<TargetView> {
    let request = Request::get(&["targets"]);
    let view = context.client.read::<TargetsView>(request);
    view.map(|it| it.targets).unwrap_or_default()
}

/// Warns of each shared target in `before` that has since lost a limit, either because no queue
/// sets that limit any more or because the queue with the strictest value has left.
pub(super) fn warn_of_lost_limits(context: &Context, mut before: Vec<TargetView>) {
    before.retain(|it| it.queues.len() > 1);
    if before.is_empty() {
        return;
    }
    for after in targets(context) {
        let Some(before) = before.iter().find(|it| it.name == after.name) else {
            continue;
        };
        let has_shrunk = before.queues.iter().any(|it| !after.queues.contains(it));
        let loses_tasks =
            after.max_tasks != before.max_tasks && (has_shrunk || after.max_tasks.is_none());
        let loses_rate = after.rate != before.rate && (has_shrunk || after.rate.is_none());
        let changes = [
            ("max-tasks", loses_tasks),
            ("rate", loses_rate),
            ("breaker", after.circuit == "off" && before.circuit != "off"),
        ];
        let lost = Vec::from_iter(changes.iter().filter(|it| it.1).map(|it| it.0));
        if !lost.is_empty() {
            let problem = format!(
                "target \"{name}\" no longer has its earlier limits ({lost}). This affects these \
                 queues",
                name = after.name,
                lost = lost.join(", ")
            );
            let fix = "to keep the limits, set them on one of those queues";
            warn(
                context,
                Ok(BTreeSet::from_iter(after.queues)),
                &problem,
                fix,
            );
        }
    }
}

/// Warns that the deletion of a queue has removed its bindings to `exchanges`.
pub(super) fn warn_of_removed_bindings(context: &Context, exchanges: BTreeSet<String>) {
    let problem = "deleting the queue also deleted its bindings to these exchanges";
    let fix = "if you create the queue again, it receives no messages from those exchanges until \
        you bind it again";
    warn(context, Ok(exchanges), problem, fix);
}

/// Warns if queues still name `queue` as their backout queue.
pub(super) fn warn_of_backouts(context: &Context, queue: &str) {
    let problem = format!("these queues still refer to the deleted backout queue \"{queue}\"");
    let fix = "messages that fail on those queues go to the dead-letter queue until you define \
        the backout queue again";
    warn(
        context,
        queues_with(context, "backout-queue", queue),
        &problem,
        fix,
    );
}

/// Warns if the moving queue `queue` or its handler sends messages to queues that have no home,
/// because those names refer to different queues at the queue manager `to`.
pub(super) fn warn_of_local_outputs(context: &Context, queue: &str, to: &str) {
    let problem = format!(
        "queue \"{queue}\" or its handler can send messages to these queues, which have no home \
         and do not move"
    );
    let fix = format!(
        "after the move, those names refer to the queues of \"{to}\", so consumers here no longer \
         receive the messages. To keep receiving them here, set the home of each queue to this \
         queue manager, both here and at \"{to}\""
    );
    let found = local_outputs(context, queue).unwrap_or_default();
    warn(context, Ok(found), &problem, &fix);
}

/// Warns if the handler of the moving queue `queue` also serves queues that are not stored at `to`,
/// because each queue manager has its own copy of the plugin's state.
pub(super) fn warn_of_split_state(context: &Context, queue: &str, to: &str) {
    let problem =
        format!("the handler of \"{queue}\" also serves these queues, which do not move with it");
    let fix = "each queue manager keeps separate key-value state for the plugin. If the queues \
               share state, move them all";
    let found = other_inputs(context, queue, to).unwrap_or_default();
    warn(context, Ok(found), &problem, fix);
}

/// Returns the other queues that have the same process as `queue`, and whose home is not `to`.
fn other_inputs(context: &Context, queue: &str, to: &str) -> Result<BTreeSet<String>, Failure> {
    let page: QueuesPage = decode(&context.client.list("queues", &[], None)?)?;
    let moving = page.queues.iter().find(|it| it.name == queue);
    let process = moving.and_then(|it| it.attributes["process"].as_str());
    let process = process.filter(|name| !name.is_empty());
    let others = page.queues.iter().filter(|it| {
        it.name != queue
            && it.attributes["home"] != to
            && process.is_some_and(|name| it.attributes["process"] == name)
    });
    Ok(others.map(|it| it.name.clone()).collect())
}

/// Returns the queues without a home that `queue` uses as its backout queue, or that its handler
/// can reach through `output`, `grants.put` or a binding from an exchange in `grants.publish`.
fn local_outputs(context: &Context, queue: &str) -> Result<BTreeSet<String>, Failure> {
    let client = &context.client;
    let view = client.ask(Request::get(&["queues", queue]))?;
    let process = (view["attributes"]["process"].as_str())
        .filter(|name| !name.is_empty())
        .and_then(|name| client.ask(Request::get(&["processes", name])).ok())
        .unwrap_or_default();
    let granted = |grant: &str| -> Vec<Pattern> {
        let texts = items(&process["attributes"]["grants"][grant]).iter();
        texts
            .filter_map(|it| Pattern::new(it.as_str()?).ok())
            .collect()
    };
    let (put, publish) = (granted("put"), granted("publish"));
    let page = client.list("bindings", &[], None);
    let bindings: BindingsPage = page.and_then(|page| decode(&page)).unwrap_or_default();
    let bound: BTreeSet<String> = (bindings.bindings.into_iter())
        .filter(|it| {
            publish
                .iter()
                .any(|grant| grant.matches_text(&it.rule.exchange))
        })
        .filter_map(|it| it.rule.queue)
        .collect();
    let page: QueuesPage = decode(&client.list("queues", &[], None)?)?;
    let local = page.queues.into_iter().filter(|it| {
        it.name != queue && it.attributes["home"] == "" && it.attributes["usage"] == "normal"
    });
    let is_output = |name: &String| {
        process["attributes"]["output"] == name.as_str()
            || view["attributes"]["backout-queue"] == name.as_str()
            || bound.contains(name)
            || QueueName::new(name).is_ok_and(|name| put.iter().any(|it| it.matches(&name)))
    };
    Ok(local.map(|it| it.name).filter(is_output).collect())
}

/// Warns if any queue is still configured to trigger the deleted process definition `process`.
pub(super) fn warn_of_triggers(context: &Context, process: &str) {
    let problem = format!("these queues still refer to the deleted process \"{process}\"");
    let fix = "no task starts for these queues until the process is defined again. Deleting the \
        process also removed any pause and any altered attributes, including restricted grants. \
        Set those attributes again when you define the process";
    warn(
        context,
        queues_with(context, "process", process),
        &problem,
        fix,
    );
}

/// Warns if an installed plugin will define a deleted queue or process again. `defines` selects
/// such plugins.
pub(super) fn warn_of_return(context: &Context, kind: &str, defines: impl Fn(&PluginView) -> bool) {
    let page = context.client.list("plugins", &[], None);
    let Ok(page) = page.and_then(|page| decode::<PluginsPage>(&page)) else {
        return;
    };
    let is_installed = |plugin: &&PluginView| plugin.state != "missing" && defines(plugin);
    if let Some(plugin) = page.plugins.iter().find(is_installed) {
        context.screen.say(&format!(
            "warning: plugin \"{name}\" defines this {kind} again at the next restart, failover or \
             reload. The {kind} then runs with the manifest's values, without any pause or altered \
             attribute. To prevent that, remove the plugin, or define the {kind} and pause it",
            name = plugin.name
        ));
    }
}

/// Warns if the attributes in `patch` name a backout queue that does not exist.
pub(super) fn warn_of_missing_backout_queue(context: &Context, patch: &Value) {
    let name = patch["backout-queue"].as_str().unwrap_or_default();
    if QueueName::new(name).is_ok_and(|it| !it.is_remote())
        && is_missing(context, &["queues", name])
    {
        context.screen.say(&format!(
            "warning: backout queue \"{name}\" does not exist, so failed messages go to the \
             dead-letter queue until you define it"
        ));
    }
}

/// Warns if `queue` is a local queue name that does not exist. Call this when filtering by that
/// queue found nothing, to point out a possible typo.
pub(super) fn warn_of_unknown_queue(context: &Context, queue: Option<&QueueName>) {
    if let Some(queue) = queue.filter(|it| !it.is_remote())
        && is_missing(context, &["queues", queue.as_str()])
    {
        let warning = format!("warning: queue \"{queue}\" does not exist; check the name");
        context.screen.say(&warning);
    }
}

/// Returns whether the host reports that the object at an API path does not exist.
pub(super) fn is_missing(context: &Context, path: &[&str]) -> bool {
    let answer = context.client.send(Request::get(path));
    answer.is_err_and(|failure| failure.exit == Exit::NotFound)
}

/// Returns the names of the queues whose `attribute` is `value`.
fn queues_with(
    context: &Context,
    attribute: &str,
    value: &str,
) -> Result<BTreeSet<String>, Failure> {
    let page: QueuesPage = decode(&context.client.list("queues", &[], None)?)?;
    let queues = page.queues.into_iter();
    let found = queues.filter(|queue| queue.attributes[attribute].as_str() == Some(value));
    Ok(found.map(|queue| queue.name).collect())
}

fn exchanges_bound_to(page: BindingsPage, manager: &str) -> BTreeSet<String> {
    let suffix = format!("@{manager}");
    let rules = page.bindings.into_iter().map(|binding| binding.rule);
    rules
        .filter(|rule| rule.queue.as_ref().is_some_and(|it| it.ends_with(&suffix)))
        .map(|rule| rule.exchange)
        .collect()
}

fn exchanges_with_alternate(page: ExchangesPage, alternate: &str) -> BTreeSet<String> {
    let exchanges = page.exchanges.into_iter();
    let found = exchanges.filter(|it| it.alternate.as_deref() == Some(alternate));
    found.map(|it| it.name).collect()
}

fn queues_dead_lettering_to(page: QueuesPage, exchange: &str) -> BTreeSet<String> {
    let found = page.queues.into_iter().filter_map(|queue| {
        let arguments = queue.declaration?.arguments;
        let target = arguments.get("x-dead-letter-exchange")?;
        (target == exchange).then_some(queue.name)
    });
    found.collect()
}

fn dead_letter_sources(
    page: QueuesPage,
    queue: &str,
    exchanges: &BTreeSet<String>,
) -> BTreeSet<String> {
    let address = amqp::names::decode(queue).into_owned();
    let found = page.queues.into_iter().filter_map(|source| {
        let arguments = source.declaration?.arguments;
        let exchange = arguments.get("x-dead-letter-exchange")?;
        let is_source = match exchange.as_str() {
            "" => arguments.get("x-dead-letter-routing-key") == Some(&address),
            name => exchanges.contains(name),
        };
        is_source.then_some(source.name)
    });
    found.collect()
}

fn warn(context: &Context, found: Result<BTreeSet<String>, Failure>, problem: &str, fix: &str) {
    let text = match found {
        Ok(names) if names.is_empty() => return,
        Ok(names) => {
            let mut shown: Vec<String> = names.iter().take(NAMED).cloned().collect();
            if names.len() > NAMED {
                shown.push(format!("and {} more", names.len() - NAMED));
            }
            format!("{problem}: {}; {fix}", shown.join(", "))
        }
        Err(failure) if failure.code == Some(Code::NotPermitted) => return,
        // The host is too old to have the list.
        Err(failure) if failure.exit == Exit::NotFound => return,
        Err(failure) => format!(
            "the deletion succeeded, but the check for definitions that still \
            refer to the deleted object failed: {}",
            failure.message
        ),
    };
    context.screen.say(&format!("warning: {text}"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::sample;

    #[test]
    fn only_exchanges_with_that_alternate_are_found() {
        let exchange = |name: &str, to: &str| json!({ "name": name, "alternate": to });
        let page = json!({ "exchanges": [exchange("a", "rest"), exchange("b", "other")] });
        let found = exchanges_with_alternate(sample(page), "rest");
        assert_eq!(Vec::from_iter(found), ["a"]);
    }

    #[test]
    fn only_queues_with_that_dead_letter_exchange_are_found() {
        let queue = |name: &str, exchange: &str| {
            let arguments = json!({ "x-dead-letter-exchange": exchange });
            json!({ "name": name, "declaration": { "arguments": arguments } })
        };
        let page = json!({ "queues": [queue("a", "dlx"), queue("b", "other"), { "name": "c" }] });
        let found = queues_dead_lettering_to(sample(page), "dlx");
        assert_eq!(Vec::from_iter(found), ["a"]);
    }
}
