//! Finds the server-named queues that a responder could reach through a message's reply-to address.
//!
//! Clients resolve an address in many ways, such as `EXCHANGE/KEY` and `direct:///KEY`. This module
//! therefore does not parse it, but finds a generated name anywhere in it.

use super::names::{DIRECT_REPLY, REMOTE, SERVER_NAMED};
use super::publication::Publication;
use crate::names::{ManagerName, QueueName, is_name_byte};

/// Returns the server-named queues in both of a message's reply-to addresses. An AMQP consumer gets
/// the address in `amqp`, which may differ from `reply_to`.
#[must_use]
pub fn private_reply_queues(
    reply_to: Option<&QueueName>,
    amqp: Option<&Publication>,
) -> Vec<QueueName> {
    let mut queues = Vec::new();
    if let Some(address) = reply_to.filter(|it| it.as_str().contains("amq.")) {
        queues = names_in(&address.local().to_amqp(), address.manager().as_ref());
    }
    if let Some(address) = amqp.and_then(|it| it.properties().reply_to) {
        queues.extend(names_in(&String::from_utf8_lossy(address), None));
    }
    queues.dedup();
    queues
}

/// Returns each generated name in `address`. A name that has no queue manager gets `manager`.
fn names_in(address: &str, manager: Option<&ManagerName>) -> Vec<QueueName> {
    let starts = (address.match_indices(SERVER_NAMED)).chain(address.match_indices(DIRECT_REPLY));
    let name_at = |(start, _): (usize, &str)| {
        let (before, rest) = address.split_at(start);
        let (name, rest) = leading_name(rest);
        let own_manager = rest.strip_prefix('@').filter(|_| before.ends_with(REMOTE));
        let own_manager = own_manager.and_then(|it| ManagerName::new(leading_name(it).0).ok());
        let name = QueueName::from_amqp(name).ok()?;
        Some(match own_manager.as_ref().or(manager) {
            Some(manager) => name.at(manager),
            None => name,
        })
    };
    starts.filter_map(name_at).collect()
}

/// Splits `text` before its first byte that cannot be part of a name.
fn leading_name(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(|it| is_name_byte(*it)).count())
}

#[cfg(test)]
mod tests {
    use super::super::Properties;
    use super::*;

    #[test]
    fn a_generated_name_is_found_in_any_form_of_address() {
        let direct = "amq.rabbitmq.reply-to.b";
        for (address, expected) in [
            (&b"answers"[..], &[][..]),
            (b"amq.gen-a", &["amq.gen-a"]),
            (b"x.amq.gen-a", &["amq.gen-a"]),
            (b"x:///amq.gen-a\n", &["amq.gen-a"]),
            (b"\xff:///amq.gen-a", &["amq.gen-a"]),
            (b"amq.gen-a/amq.rabbitmq.reply-to.b", &["amq.gen-a", direct]),
            (b"/amq.remote.amq.gen-a@paris", &["amq.gen-a@paris"]),
            (b"amq.gen-a@paris", &["amq.gen-a"]),
        ] {
            let properties = Properties {
                reply_to: Some(address),
                ..Properties::default()
            };
            let route = Publication::routed("", "q").expect("a route");
            let publication = route.with_properties(&properties);
            let found = private_reply_queues(None, Some(&publication));
            assert_eq!(
                Vec::from_iter(found.iter().map(QueueName::as_str)),
                expected
            );
            if let Some(name) = publication.reply_address() {
                assert_eq!(private_reply_queues(Some(&name), None), found);
            }
        }
    }
}
