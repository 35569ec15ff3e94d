//! Fetches a host's exchanges, declared queues and bindings for `export` and `apply`.

use std::collections::BTreeSet;

use oncue_api_types::{Topology, declaration_to_raw};
use oncue_core::definition::{Pattern, Raw, list_faults};
use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::{items, plain};
use serde_json::{Map, Value, json};

use super::omitted::Omitted;
use super::{Context, HostDefinition, ObjectKind, is_unknown_route};

/// Fetches the API collection `name`, such as `exchanges`. Returns an empty list if the host is too
/// old to have that endpoint.
fn list(context: &Context, name: &str) -> Result<Vec<Value>, Failure> {
    match context.client.list(name, &[], None) {
        Err(failure) if is_unknown_route(&failure) => Ok(Vec::new()),
        page => Ok(items(&page?[name]).to_vec()),
    }
}

/// Copies the named fields of an object.
fn pick(view: &Value, fields: &[&str]) -> Value {
    let found = fields
        .iter()
        .filter_map(|it| Some(((*it).to_owned(), view.get(it)?.clone())));
    Value::Object(found.collect())
}

/// Returns whether a queue was declared by an AMQP client and is either non-durable or has a
/// server-generated name.
pub(super) fn is_temporary(queue: &Value) -> bool {
    let declaration = &queue["declaration"];
    declaration["durable"] == false
        || (declaration.is_object() && plain(&queue["name"]).starts_with("amq."))
}

/// Converts a queue's AMQP declaration from the API's JSON to an entry of the `declared` table in a
/// definitions file. Returns `None` unless an AMQP client declared the queue.
pub(super) fn declaration_of(queue: &Value) -> Option<Value> {
    let declaration = &queue["declaration"];
    let arguments = declaration["arguments"].as_object()?.iter();
    let arguments = arguments.map(|(name, it)| (name.as_str(), it.as_str().map(str::to_owned)));
    let raw = declaration_to_raw(declaration["auto-delete"] == true, arguments.collect());
    Some(json!(raw))
}

/// Fetches the host's exchanges, durable queue declarations and bindings for an export. Anything
/// left out is counted in `omitted`.
///
/// `defined` must list all of the host's non-temporary queues. A binding to a local queue is
/// exported only if that queue is listed.
pub(super) fn fetch(
    context: &Context,
    defined: &[HostDefinition],
    omitted: &mut Omitted,
) -> Result<Topology, Failure> {
    let mut exchanges = Map::new();
    for view in list(context, "exchanges")? {
        let name = view["name"].as_str().unwrap_or_default();
        let is_built_in = name.is_empty() || name.starts_with("amq.");
        if !is_built_in || !items(&view["subscribers"]).is_empty() {
            let fields = [
                "type",
                "durable",
                "auto-delete",
                "internal",
                "alternate",
                "subscribers",
            ];
            exchanges.insert(name.to_owned(), pick(&view, &fields));
        }
    }
    let queues = || defined.iter().filter(|it| it.what == ObjectKind::Queue);
    let declared = queues().filter_map(|it| Some((it.name.clone(), it.declaration.clone()?)));
    let lasting = BTreeSet::from_iter(queues().map(|it| it.name.clone()));
    let mut bindings = list(context, "bindings")?;
    bindings.retain(|it| {
        // A queue of another queue manager has no definition on this host.
        let is_remote = |queue: &str| QueueName::new(queue).is_ok_and(|name| name.is_remote());
        let is_lasting = |queue: &str| lasting.contains(queue) || is_remote(queue);
        let has_queue = it["queue"].as_str().is_none_or(is_lasting);
        let (is_own, lasts) = (it["plugin"].is_null(), it["durable"] == true && has_queue);
        omitted.manifest_bindings += u64::from(!is_own);
        omitted.dependent_bindings += u64::from(is_own && !lasts);
        is_own && lasts
    });
    let fields = ["exchange", "queue", "to-exchange", "key", "arguments"];
    let bindings = Vec::from_iter(bindings.iter().map(|it| pick(it, &fields)));
    let tables = [
        exchanges.into(),
        Value::Object(declared.collect()),
        json!(bindings),
    ];
    let (mut topology, mut faults) = (Topology::default(), Vec::new());
    for (name, table) in Topology::TABLES.into_iter().zip(tables) {
        let raw: Raw = serde_json::from_value(table).unwrap_or_default();
        topology.read(name, &raw, &mut faults);
    }
    if faults.is_empty() {
        return Ok(topology);
    }
    let faults = list_faults(&faults);
    let message = format!(
        "the host has definitions that this version of oncue cannot export. Leave them unchanged \
         and use the same version as the host. This version's parser reported: {faults}"
    );
    Err(Failure::new(Exit::Failed, message))
}

/// Copies the host's `subscribers` and alternate exchange settings into `topology`, so that
/// importing a RabbitMQ export does not erase them. An alternate exchange that `topology` already
/// names is kept.
///
/// Also returns the names of the host's exchanges.
pub(super) fn keep_additions(
    context: &Context,
    topology: &mut Topology,
) -> Result<BTreeSet<String>, Failure> {
    // `subscribers` lists the plugins that may bind their queues to an exchange, so erasing it
    // would remove their bindings. Erasing the alternate exchange would drop unroutable messages.
    let mut names = BTreeSet::new();
    for view in list(context, "exchanges")? {
        names.extend(view["name"].as_str().map(str::to_owned));
        if let Some(exchange) = topology
            .exchanges
            .get_mut(view["name"].as_str().unwrap_or_default())
        {
            let patterns = items(&view["subscribers"]).iter().filter_map(Value::as_str);
            exchange.subscribers = patterns.filter_map(|it| Pattern::new(it).ok()).collect();
            if exchange.definition.alternate.is_none() {
                let alternate = view["alternate"].as_str();
                exchange.definition.alternate = alternate.and_then(|it| ExchangeName::new(it).ok());
            }
        }
    }
    Ok(names)
}

/// Warns about AMQP queue declarations in a definitions file that have no effect. A declaration has
/// no effect if an operator or a plugin manifest has already defined that queue on the host.
///
/// Prints nothing if the host's queues cannot be listed.
pub(super) fn warn_of_defined_queues(context: &Context, topology: &Topology) {
    if topology.declared.is_empty() {
        return;
    }
    let declared = BTreeSet::from_iter(topology.declared.keys().map(QueueName::as_str));
    for view in list(context, "queues").unwrap_or_default() {
        let name = view["name"].as_str().unwrap_or_default();
        if view["declaration"].is_null() && declared.contains(name) {
            context.screen.warn_incomplete(&format!(
                "queue \"{name}\" already exists, defined by an operator or a manifest, so it \
                 keeps its attributes and does not behave like the RabbitMQ queue in the file. You \
                 can replace it. Deletion also removes the bindings, so list them first with \
                 \"oncue exchange bindings\" and restore them afterwards. To replace it, stop the \
                 queue's publishers, drain and delete the queue, and apply the file again"
            ));
        }
    }
}

/// Converts exchanges, AMQP queue declarations and bindings to the tables of a definitions file.
/// Yields each table's name and JSON value.
pub(super) fn tables(topology: &Topology) -> impl Iterator<Item = (String, Value)> + use<> {
    let tables = topology.to_tables().into_iter();
    tables.map(|(name, raw)| (name.to_owned(), json!(raw)))
}
