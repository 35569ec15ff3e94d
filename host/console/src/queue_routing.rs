//! The parts of a queue's page that show its consumers, its bindings and its declaration.

use oncue_api_types::{ConsumerJson, DeclarationView, QueueView};
use oncue_core::exchange::Destination;
use oncue_manager::contract::routing::BindingFilter;

use super::clients::ConsumerRow;
use super::exchanges::BindingRow;
use super::format;
use super::page::PageError;
use super::viewer::Viewer;

/// The maximum number of bindings on the page.
const BINDINGS: usize = 50;

#[derive(Default)]
pub(super) struct QueueRouting {
    /// The name by which AMQP clients know the queue, if it differs from the queue's name.
    pub(super) amqp_name: Option<String>,
    /// The path of the queue's page.
    pub(super) path: String,
    pub(super) consumers: Vec<ConsumerRow>,
    pub(super) bindings: Vec<BindingRow>,
    pub(super) has_more_bindings: bool,
    /// The flags, arguments and counters of a queue that an AMQP client declared. Empty for any
    /// other queue.
    pub(super) declaration: Vec<(String, String)>,
}

impl QueueRouting {
    pub(super) fn of(
        viewer: &Viewer,
        queue: &QueueView,
        consumers: Vec<ConsumerJson>,
    ) -> Result<Self, PageError> {
        let name = &queue.name;
        let filter = BindingFilter {
            source: None,
            destination: Some(Destination::Queue(name.clone())),
        };
        let bindings = viewer.exchanges().bindings(&filter, 0, BINDINGS + 1)?;
        Ok(Self {
            amqp_name: name.is_encoded().then(|| name.to_amqp().into_owned()),
            path: format!("/queues/{name}"),
            consumers: consumers
                .into_iter()
                .map(|it| ConsumerRow::of(it, viewer))
                .collect(),
            has_more_bindings: bindings.len() > BINDINGS,
            bindings: bindings.iter().take(BINDINGS).map(BindingRow::of).collect(),
            declaration: queue.declaration.as_ref().map(facts).unwrap_or_default(),
        })
    }
}

fn facts(declaration: &DeclarationView) -> Vec<(String, String)> {
    let facts = [
        ("declared by", declaration.declared_by.clone()),
        ("dropped", format::of(declaration.dropped, "message")),
        (
            "dead-lettered",
            format::of(declaration.dead_lettered, "message"),
        ),
        ("durable", declaration.durable.to_string()),
        ("exclusive", declaration.exclusive.to_string()),
        ("auto-delete", declaration.auto_delete.to_string()),
    ];
    let facts = facts
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    facts.chain(declaration.arguments.clone()).collect()
}
