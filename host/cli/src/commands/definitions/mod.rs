//! `export` and `apply`: what operators have set, as a file, and a file laid over a host.
//!
//! A definition's layer is a list of attributes in the order of core's list, named with dots, their
//! values in the one form that core writes. So two layers are equal when their lists are.

mod apply;
mod export;
pub(crate) mod fuzzing;
mod reading;
mod written;

use oncue_core::definition::{
    AttributeInfo, CHANNEL_ATTRIBUTES, PROCESS_ATTRIBUTES, QUEUE_ATTRIBUTES,
};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::{at, items, plain};
use serde_json::{Map, Value};

use super::Context;

pub(super) use apply::{run as apply, warn_of_queues};
pub(super) use export::run as export;

/// What is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum What {
    Process,
    Queue,
    Channel,
}

impl What {
    /// In the order in which they are written and applied: queues name processes.
    const ALL: [Self; 3] = [Self::Process, Self::Queue, Self::Channel];

    /// The name of its table.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Queue => "queue",
            Self::Channel => "channel",
        }
    }

    /// Its place below `/v1`.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Process => "processes",
            Self::Queue => "queues",
            Self::Channel => "channels",
        }
    }

    pub(super) fn attributes(self) -> &'static [AttributeInfo] {
        match self {
            Self::Process => PROCESS_ATTRIBUTES,
            Self::Queue => QUEUE_ATTRIBUTES,
            Self::Channel => CHANNEL_ATTRIBUTES,
        }
    }
}

/// An attribute's name, with dots, and its value.
pub(super) type AttributeEntry = (&'static str, Value);

/// One definition: its attributes and where each comes from.
#[derive(Clone, Debug)]
pub(super) struct Defined {
    pub(super) what: What,
    pub(super) name: String,
    /// Every attribute that holds, with its origin.
    pub(super) holds: Vec<(AttributeEntry, String)>,
    /// A process whose plugin is there, even if no manifest says anything of it.
    has_plugin: bool,
}

impl Defined {
    /// The definition in a view of the host.
    pub(super) fn of(what: What, view: &Value) -> Self {
        let holds = what.attributes().iter().map(|info| {
            let value = at(view, &format!("attributes.{}", info.name)).clone();
            let origin = view.get("origins").and_then(|all| all.get(info.name));
            let origin = origin.and_then(Value::as_str).unwrap_or("default");
            ((info.name, value), origin.to_owned())
        });
        Self {
            what,
            name: plain(at(view, "name")),
            holds: holds.collect(),
            has_plugin: what == What::Process && at(view, "component") != "missing",
        }
    }

    fn has(&self, origin: &str) -> bool {
        self.holds.iter().any(|(_, from)| from == origin)
    }

    /// What the operator has set.
    pub(super) fn overlay(&self) -> Vec<AttributeEntry> {
        let set = self.holds.iter().filter(|(_, from)| from == "operator");
        set.map(|(entry, _)| entry.clone()).collect()
    }

    /// Whether an operator had a hand in it: made it, or set something of it.
    fn is_the_operators(&self) -> bool {
        self.has("operator")
            || !(self.has("manifest") || self.has_plugin || self.name.starts_with("oncue."))
    }
}

/// All definitions of the host, by name.
fn defined(context: &Context) -> Result<Vec<Defined>, Failure> {
    let mut all = Vec::new();
    for what in What::ALL {
        let views = match context.client.list(what.path(), &[], None) {
            Err(failure) if what == What::Channel && is_unknown_route(&failure) => continue,
            views => views?,
        };
        let mut of_kind: Vec<Defined> = items(&views)
            .iter()
            .map(|view| Defined::of(what, view))
            .collect();
        of_kind.sort_by(|one, other| one.name.cmp(&other.name));
        all.extend(of_kind);
    }
    Ok(all)
}

/// What an older host answers an administrator, or anybody else, for a route that it lacks.
/// Only released hosts lack the route, so the text that is matched here cannot change.
fn is_unknown_route(failure: &Failure) -> bool {
    failure.exit == Exit::NotFound || failure.message.contains("lacks the right \"admin\"")
}

/// A whole file as JSON. An older host refuses even an empty table of channels.
fn document(mut tables: Map<String, Value>) -> Value {
    tables
        .retain(|word, table| word != What::Channel.word() || *table != Value::Object(Map::new()));
    Value::Object(tables)
}

/// Entries as JSON: a name with a dot is a table inside.
pub(super) fn nested<'a>(entries: impl Iterator<Item = &'a AttributeEntry>) -> Value {
    let mut outer = Map::new();
    for (name, value) in entries {
        match name.split_once('.') {
            None => {
                outer.insert((*name).to_owned(), value.clone());
            }
            Some((group, member)) => {
                let inner = outer
                    .entry(group)
                    .or_insert_with(|| Value::Object(Map::new()));
                if let Some(inner) = inner.as_object_mut() {
                    inner.insert(member.to_owned(), value.clone());
                }
            }
        }
    }
    Value::Object(outer)
}
