//! Warns about references that remain after a channel or an exchange is deleted.
//!
//! Only objects that the caller may list are found. A failed query never fails the command, because
//! the deletion has already happened.

use std::collections::BTreeSet;

use oncue_api_types::client::{BindingsPage, QueuesPage};
use oncue_core::code::Code;
use oncue_terminal::exit::{Exit, Failure};

use super::Context;
use crate::client::decode;

/// The maximum number of objects that one warning names.
const NAMED: usize = 5;

/// Warns if bindings still lead to queues of the queue manager `manager`.
pub(super) fn warn_of_bindings(context: &Context, manager: &str) {
    let page = context.client.list("bindings", &[], None);
    let found = page.and_then(|page| Ok(exchanges_bound_to(decode(&page)?, manager)));
    let problem = format!("bindings of these exchanges still lead to \"{manager}\"");
    let fix = "a publish that matches one fails until you unbind it or define the channel again";
    warn(context, found, &problem, fix);
}

/// Warns if queues still name `exchange` as their dead-letter exchange.
pub(super) fn warn_of_dead_lettering(context: &Context, exchange: &str) {
    let page = context.client.list("queues", &[], None);
    let found = page.and_then(|page| Ok(queues_dead_lettering_to(decode(&page)?, exchange)));
    let problem = format!("these queues still have the dead-letter exchange \"{exchange}\"");
    let fix = "their dead letters cannot be routed until you define and bind the exchange again";
    warn(context, found, &problem, fix);
}

fn exchanges_bound_to(page: BindingsPage, manager: &str) -> BTreeSet<String> {
    let suffix = format!("@{manager}");
    let rules = page.bindings.into_iter().map(|binding| binding.rule);
    rules
        .filter(|rule| rule.queue.as_ref().is_some_and(|it| it.ends_with(&suffix)))
        .map(|rule| rule.exchange)
        .collect()
}

fn queues_dead_lettering_to(page: QueuesPage, exchange: &str) -> BTreeSet<String> {
    let found = page.queues.into_iter().filter_map(|queue| {
        let arguments = queue.declaration?.arguments;
        let target = arguments.get("x-dead-letter-exchange")?;
        (target == exchange).then_some(queue.name)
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
        Err(failure) => format!("cannot check for remaining references: {}", failure.message),
    };
    context.screen.say(&format!("warning: {text}"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::sample;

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
