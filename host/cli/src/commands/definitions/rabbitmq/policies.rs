//! Explains how to replace a RabbitMQ policy. Policies are never imported.

use std::collections::BTreeSet;

use oncue_core::definition::Raw;

use super::{fields, text};

/// The RabbitMQ policy keys that have an equivalent queue argument. For example, `message-ttl`
/// corresponds to `x-message-ttl`.
const QUEUE_KEYS: [&str; 9] = [
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "dead-letter-strategy",
    "delivery-limit",
    "expires",
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "overflow",
];

pub(super) const QUEUE_POLICY: &str = "To see the settings in effect on each queue, run \
    \"rabbitmqctl list_queues -p VHOST name effective_policy_definition\" for the imported virtual \
    host. Add only the queue settings that it shows, as \"x-\" arguments, both in the imported \
    file and in the clients' declarations. If a queue already has such an argument, see the \
    manual's page on moving from RabbitMQ for the value that applies. An import cannot change a \
    queue's arguments, so delete the queue first if it has already been imported";

pub(super) const EXCHANGE_POLICY: &str = "To see which exchanges use this policy, run \
    \"rabbitmqctl list_exchanges -p VHOST name arguments policy\" for the imported virtual host. \
    Give each of them the argument \"alternate-exchange\" (without \"x-\"), both in the imported \
    file and in the clients' declarations. If an exchange already has that argument, keep its \
    value. For an internal exchange, which the file lacks, use \"oncue exchange define \
    --alternate\"";

pub(super) const BUILT_IN_ALTERNATE: &str = "A built-in exchange (amq.*) cannot have an alternate \
    exchange. Instead, add an exchange of the same type with the argument \"alternate-exchange\", \
    and move the built-in exchange's bindings to it, both in the imported file and in the clients. \
    Then bind the built-in exchange to the new one with the key \"#\" and no arguments. No key \
    matches every message on amq.direct, so its publishers must publish to the new exchange";

/// Returns the reason why `policy` is not imported, with advice for each of its keys.
pub(super) fn policy_reason(policy: &Raw) -> String {
    let keys = fields(policy, "definition")
        .iter()
        .map(|(key, _)| key.as_str());
    let advice = BTreeSet::from_iter(keys.clone().map(|key| match key {
        "alternate-exchange" => format!("{EXCHANGE_POLICY}. {BUILT_IN_ALTERNATE}"),
        _ if QUEUE_KEYS.contains(&key) => QUEUE_POLICY.to_owned(),
        _ => format!(
            "The policy setting {key:?} has no equivalent in oncue, so do not add it as \
            a queue or exchange argument"
        ),
    }));
    format!(
        "oncue has no policies, so these settings ({settings}) will not apply to the queues or \
         exchanges whose names match {pattern:?}. On RabbitMQ, the policy may apply to only some \
         of them. {advice}",
        advice = Vec::from_iter(advice).join(". "),
        settings = Vec::from_iter(keys).join(", "),
        pattern = text(policy, "pattern").unwrap_or_default()
    )
}
