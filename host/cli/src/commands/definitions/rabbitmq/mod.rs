//! Converts the definitions that RabbitMQ exports, and lists those that cannot be converted.
//!
//! Queues become declared queues, so that their clients can go on declaring them unchanged. For the
//! same reason a policy is not turned into arguments: every redeclaration would then be refused.

mod bindings;
mod ignored;
mod policies;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use oncue_api_types::{ExchangeAttributes, Topology, declaration_argument};
use oncue_core::declared::{ArgumentValue, Declaration, SERVER_PREFIX};
use oncue_core::definition::Raw;
use oncue_core::exchange::{
    Binding, ExchangeDefinition, ExchangeKind, ExchangeName, ExchangeTable,
};
use oncue_core::names::QueueName;
use serde::Serialize;

pub(super) use self::ignored::{expiry_warnings, vhost_warning};
use self::policies::policy_reason;

/// The keys of the lists in a RabbitMQ definitions export that oncue can import.
const CONVERTED: [&str; 3] = ["exchanges", "queues", "bindings"];

/// The other lists in a RabbitMQ export that can affect routing or retention.
const OTHER_SECTIONS: [&str; 3] = ["vhosts", "policies", "parameters"];

/// The lists in a RabbitMQ export that have no equivalent in oncue. Each tuple holds the list's
/// key, the noun for one of its entries, and a hint for the user.
const FOREIGN: [(&str, &str, &str); 5] = [
    (
        "users",
        "user",
        "clients log in with a token; see \"oncue token create --help\"",
    ),
    (
        "permissions",
        "permission of user",
        "create a token for this user. Token permissions use * wildcards, not regular \
         expressions. Queues and exchanges have separate permissions",
    ),
    (
        "topic_permissions",
        "topic permission of user",
        "oncue grants rights per exchange, not per routing key, so topic permissions cannot be \
         imported",
    ),
    (
        "parameters",
        "parameter",
        "oncue does not support shovels, federation, limits or operator policies. If this \
         parameter is an operator policy, replace it with queue arguments; see the advice on \
         policies in the manual's page on moving from RabbitMQ",
    ),
    (
        "global_parameters",
        "global parameter",
        "oncue has no such parameter",
    ),
];

/// The global parameters in a RabbitMQ export that merely identify the cluster. An import ignores
/// them without reporting them.
const IDENTIFIERS: [&str; 3] = ["internal_cluster_id", "cluster_name", "cluster_tags"];

const NOT_DURABLE: &str = "it is not durable, and only durable queues are imported; \
    make sure that a client declares it and its bindings after connecting";

const NOT_EXPORTED: &str = "the file uses it as a dead-letter or alternate exchange but does not \
    define it, perhaps because RabbitMQ does not export internal exchanges. Define and bind the \
    exchange, or messages sent to it are dropped";

const DUPLICATE: &str = "an earlier entry has the same name but different settings. Only the \
    earlier entry is imported; remove one of the entries from the file";

const NO_DEFAULT_TYPE: &str = "oncue has no default queue type, so a declaration without \
    x-queue-type does not match an imported quorum queue and is refused; have clients pass \
    x-queue-type";

const NO_DELIVERY_LIMIT: &str = "in oncue, this quorum queue drops or dead-letters a message that \
    is returned more than 20 times, whereas RabbitMQ 3 has no default delivery limit. To keep the \
    old behaviour, add x-delivery-limit=-1 (or the limit of the queue's policy) to the imported \
    file and to the clients' declarations";

/// A definition in a RabbitMQ export that was not imported, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Skipped {
    pub(super) what: String,
    pub(super) name: String,
    pub(super) reason: String,
    /// The skipped binding and the names of its missing exchanges. This is set only if the RabbitMQ
    /// export lacks those exchanges.
    ///
    /// The binding can still be imported if the host already has them.
    #[serde(skip)]
    pending: Option<(Binding, Vec<String>)>,
}

impl Skipped {
    /// Returns whether this entry reports an exchange that is missing from the RabbitMQ export but
    /// is present in `exchanges`. Such an entry can be dropped.
    fn is_resolved_by(&self, exchanges: &BTreeSet<String>) -> bool {
        self.reason == NOT_EXPORTED && exchanges.contains(&self.name)
    }
}

/// Rechecks the skipped items of a RabbitMQ import against `on_host`, the exchanges that already
/// exist on the host.
///
/// A skipped binding is added to `topology` if the host has all of its missing exchanges. Reports
/// of missing exchanges are dropped if the host has them.
pub(super) fn resolve(
    skipped: &mut Vec<Skipped>,
    topology: &mut Topology,
    on_host: &BTreeSet<String>,
) {
    skipped.retain(|it| match &it.pending {
        Some((binding, missing)) if missing.iter().all(|name| on_host.contains(name)) => {
            topology.bindings.insert(binding.clone());
            false
        }
        _ => !it.is_resolved_by(on_host),
    });
}

/// The result of converting a RabbitMQ export: the definitions to import, and those that were
/// skipped.
#[derive(Debug, Default)]
pub(super) struct Import {
    pub(super) topology: Topology,
    pub(super) skipped: Vec<Skipped>,
    /// The imported virtual host, if the file names it.
    pub(super) vhost: Option<String>,
}

/// Returns whether a definitions file was exported by RabbitMQ. It looks for top-level keys that
/// oncue's own format never uses, such as `rabbit_version`.
pub(super) fn is_export(file: &Raw) -> bool {
    let has_list = |name: &&str| matches!(file.get(name), Some(Raw::List(_)));
    file.get("rabbit_version").is_some() || CONVERTED.iter().chain(&["vhosts"]).any(has_list)
}

fn list<'a>(file: &'a Raw, name: &str) -> &'a [Raw] {
    match file.get(name) {
        Some(Raw::List(entries)) => entries,
        _ => &[],
    }
}

fn text<'a>(entry: &'a Raw, name: &str) -> Option<&'a str> {
    match entry.get(name)? {
        Raw::Text(text) => Some(text),
        _ => None,
    }
}

/// Fails if one of the named fields has a value other than a string or null, because [`text`] would
/// treat that field as missing.
fn check_texts(entry: &Raw, names: &[&str]) -> Result<(), String> {
    for name in names {
        if !matches!(entry.get(name), None | Some(Raw::Null | Raw::Text(_))) {
            return Err(format!(
                "the field \"{name}\" is not a string; write its value as a JSON string"
            ));
        }
    }
    Ok(())
}

/// Fails if a section of the file is not a list, because its entries would be silently ignored.
fn check_lists(file: &Raw) -> Result<(), String> {
    for name in CONVERTED.into_iter().chain(OTHER_SECTIONS) {
        if !matches!(file.get(name), None | Some(Raw::Null | Raw::List(_))) {
            return Err(format!(
                "\"{name}\" is not a JSON array; list its entries in square brackets"
            ));
        }
    }
    Ok(())
}

/// Reads the boolean field `name`, or returns `default` if it is missing or null. The strings
/// `"true"` and `"false"` are accepted too, because generated files may quote them.
fn flag(entry: &Raw, name: &str, default: bool) -> Result<bool, String> {
    let invalid = || format!("the field \"{name}\" is not a boolean; use true or false");
    match entry.get(name) {
        None | Some(Raw::Null) => Ok(default),
        Some(Raw::Boolean(value)) => Ok(*value),
        Some(Raw::Text(text)) => text.parse::<bool>().ok().ok_or_else(invalid),
        Some(_) => Err(invalid()),
    }
}

/// Inserts `definition` under `name`. Fails if the map already has a different definition with that
/// name. An identical duplicate is accepted.
fn insert_first<K: Ord, V: PartialEq>(
    definitions: &mut BTreeMap<K, V>,
    name: K,
    definition: V,
) -> Result<(), String> {
    if definitions.get(&name).is_some_and(|it| *it != definition) {
        return Err(DUPLICATE.to_owned());
    }
    definitions.insert(name, definition);
    Ok(())
}

fn fields<'a>(entry: &'a Raw, name: &str) -> &'a [(String, Raw)] {
    match entry.get(name) {
        Some(Raw::Table(fields)) => fields,
        _ => &[],
    }
}

/// Checks that an entry's `arguments` field is a JSON object, or is empty or absent. Any other
/// value is an error, because the import would silently drop it.
fn check_arguments(entry: &Raw) -> Result<(), String> {
    // An empty list is accepted because old RabbitMQ exports write an empty table as `[]`.
    let is_unreadable = match entry.get("arguments") {
        Some(Raw::List(items)) => !items.is_empty(),
        Some(Raw::Text(text)) => !text.is_empty(),
        Some(Raw::Boolean(_) | Raw::Integer(_) | Raw::Float(_)) => true,
        None | Some(Raw::Null | Raw::Table(_)) => false,
    };
    if is_unreadable {
        return Err(
            "the field \"arguments\" is not a JSON object; write the arguments as \
            name-value pairs in braces"
                .to_owned(),
        );
    }
    Ok(())
}

/// Returns the virtual host to import. Returns `None` if the file's entries name no virtual host,
/// which is the case when RabbitMQ exports a single one.
fn choose_vhost<'a>(file: &'a Raw, wanted: Option<&'a str>) -> Result<Option<&'a str>, String> {
    let entries = CONVERTED.iter().flat_map(|name| list(file, name));
    let used = BTreeSet::from_iter(entries.filter_map(|entry| text(entry, "vhost")));
    let names = Vec::from_iter(used.iter().map(|name| format!("{name:?}"))).join(", ");
    match wanted {
        _ if used.is_empty() => Ok(None),
        Some(wanted) if used.contains(wanted) => Ok(Some(wanted)),
        Some(wanted) => Err(format!(
            "the file has no definitions for virtual host {wanted:?}; choose one of {names}"
        )),
        None if used.len() == 1 => Ok(used.first().copied()),
        None => Err(format!(
            "the file has the virtual hosts {names}, but oncue supports only one; choose one with \
             --vhost"
        )),
    }
}

/// Converts the definitions of one virtual host.
///
/// # Errors
/// Fails if the file has several virtual hosts and `vhost` selects none of them, or if one of its
/// sections is not a list, or if the default queue type is not a string.
pub(super) fn convert(file: &Raw, vhost: Option<&str>) -> Result<Import, String> {
    check_lists(file)?;
    let vhost = choose_vhost(file, vhost)?;
    let is_ours =
        |entry: &&Raw| vhost.is_none() || text(entry, "vhost").is_none_or(|it| Some(it) == vhost);
    let ours = |name: &str| list(file, name).iter().filter(is_ours);
    let name_of = |entry: &Raw| {
        let name = text(entry, "name").or_else(|| text(entry, "user"));
        name.unwrap_or_default().to_owned()
    };
    let mut import = Import {
        vhost: vhost.map(str::to_owned),
        ..Import::default()
    };
    let built_in = ExchangeTable::default();
    for entry in ours("exchanges") {
        let added = add_exchange(&mut import.topology, &built_in, entry);
        if added.is_ok() {
            import.note_ignored_exchange_settings(&built_in, entry);
        }
        import.note("exchange", name_of(entry), added);
    }
    let default_type = default_queue_type(file, vhost)?;
    for entry in ours("queues") {
        let added = add_queue(&mut import.topology, entry, default_type);
        import.note("queue", name_of(entry), added);
        import.note_ignored_queue_arguments(entry);
    }
    for entry in ours("bindings") {
        let [source, destination] =
            ["source", "destination"].map(|it| text(entry, it).unwrap_or_default());
        let name = format!("{source} -> {destination}");
        match import.read_binding(entry) {
            Ok(Some(binding)) => import.add_binding(&built_in, name, binding),
            other => import.note("binding", name, other.map(|_| ())),
        }
    }
    import.note_missing_exchanges(&built_in);
    if text(file, "rabbit_version").is_some_and(|it| it.starts_with("3.")) {
        import.note_default_delivery_limits();
    }
    for entry in ours("policies") {
        import.note("policy", name_of(entry), Err(policy_reason(entry)));
    }
    for (table, what, reason) in FOREIGN {
        let names = ours(table).map(name_of);
        for name in
            names.filter(|it| table != "global_parameters" || !IDENTIFIERS.contains(&it.as_str()))
        {
            import.note(what, name, Err(reason.to_owned()));
        }
    }
    if let Some(kind) = default_type {
        let reason = Err(NO_DEFAULT_TYPE.to_owned());
        import.note("default queue type", kind.to_owned(), reason);
    }
    import.note_unknown_sections(file);
    // A file that was written by hand may use a virtual host without listing it.
    let entries = CONVERTED.into_iter().chain(OTHER_SECTIONS);
    let entries = entries.flat_map(|name| list(file, name));
    let used = entries.filter_map(|entry| text(entry, "vhost").map(str::to_owned));
    for name in BTreeSet::from_iter(used.chain(list(file, "vhosts").iter().map(name_of))) {
        if vhost.is_some_and(|chosen| chosen != name) {
            let reason = "an oncue host has only one virtual host; import this virtual host into \
                 another oncue host";
            import.note("virtual host", name, Err(reason.to_owned()));
        }
    }
    Ok(import)
}

/// Returns the default queue type of the virtual host `vhost` in a RabbitMQ export. Returns `None`
/// if the type is unset or `classic`.
fn default_queue_type<'a>(file: &'a Raw, vhost: Option<&str>) -> Result<Option<&'a str>, String> {
    // An export of a single virtual host has this setting at the top level of the file, not under
    // `vhosts`.
    let listed = list(file, "vhosts").iter();
    let chosen = listed.filter(|entry| vhost.is_none() || text(entry, "name") == vhost);
    let entries = chosen
        .chain([file])
        .flat_map(|entry| [Some(entry), entry.get("metadata")])
        .flatten();
    for entry in entries {
        check_texts(entry, &["default_queue_type"])
            .map_err(|reason| format!("the virtual host cannot be imported: {reason}"))?;
        let kind = text(entry, "default_queue_type");
        if !matches!(kind, None | Some("" | "classic" | "undefined")) {
            return Ok(kind);
        }
    }
    Ok(None)
}

fn exchange_name(text: &str) -> Result<ExchangeName, String> {
    ExchangeName::new(text).map_err(|error| error.to_string())
}

fn add_exchange(
    topology: &mut Topology,
    built_in: &ExchangeTable,
    entry: &Raw,
) -> Result<(), String> {
    check_texts(entry, &["name", "vhost", "type"])?;
    let name = exchange_name(text(entry, "name").ok_or("it has no name")?)?;
    if built_in.get(&name).is_some() {
        return Ok(());
    }
    if name.is_reserved() {
        return Err("it is one of RabbitMQ's own exchanges".to_owned());
    }
    check_arguments(entry)?;
    let kind = text(entry, "type")
        .unwrap_or("direct")
        .parse::<ExchangeKind>();
    if let Some(arguments) = entry.get("arguments") {
        check_texts(arguments, &["alternate-exchange"])?;
    }
    let alternate = entry
        .get("arguments")
        .and_then(|it| text(it, "alternate-exchange"))
        .filter(|it| !it.is_empty());
    let definition = ExchangeDefinition {
        durable: flag(entry, "durable", true)?,
        auto_delete: flag(entry, "auto_delete", false)?,
        internal: flag(entry, "internal", false)?,
        alternate: alternate.map(exchange_name).transpose()?,
        ..ExchangeDefinition::new(kind.map_err(|error| error.to_string())?)
    };
    let subscribers = Vec::new();
    let attributes = ExchangeAttributes {
        definition,
        subscribers,
    };
    insert_first(&mut topology.exchanges, name, attributes)
}

fn add_queue(
    topology: &mut Topology,
    entry: &Raw,
    default_type: Option<&str>,
) -> Result<(), String> {
    check_texts(entry, &["name", "vhost", "type"])?;
    let name = text(entry, "name").ok_or("it has no name")?;
    let name = QueueName::from_amqp(name).map_err(|error| error.to_string())?;
    if name.is_reserved() || name.as_str().starts_with(SERVER_PREFIX) {
        return Err("names that start with \"amq.\" or \"oncue.\" are reserved".to_owned());
    }
    if !flag(entry, "durable", true)? {
        return Err(NOT_DURABLE.to_owned());
    }
    check_arguments(entry)?;
    let arguments = fields(entry, "arguments").iter();
    let arguments = arguments.map(|(name, value)| (name.as_str(), declaration_argument(value)));
    // An argument takes precedence over the queue's type, and that over the virtual host's default.
    let own_type = entry
        .get("arguments")
        .and_then(|it| text(it, "x-queue-type"));
    let kind = own_type
        .filter(|it| *it != "undefined")
        .or_else(|| text(entry, "type"))
        .or(default_type)
        .map(|kind| ("x-queue-type", ArgumentValue::Text(kind)));
    let auto_delete = flag(entry, "auto_delete", false)?;
    // RabbitMQ can export this type for a classic queue that was declared without a type.
    let untyped = ("x-queue-type", ArgumentValue::Text("undefined"));
    let arguments = arguments.chain(kind).filter(|it| *it != untyped);
    let declaration = Declaration::new(true, false, auto_delete, arguments);
    let declaration = declaration.map_err(|error| error.to_string())?;
    insert_first(&mut topology.declared, name, declaration)
}

impl Import {
    fn note(&mut self, what: &str, name: String, result: Result<(), String>) {
        if let Err(reason) = result {
            let what = what.to_owned();
            self.skipped.push(Skipped {
                what,
                name,
                reason,
                pending: None,
            });
        }
    }

    /// Adds a note to the import's `skipped` list for each quorum queue without an
    /// `x-delivery-limit`. RabbitMQ 3 redelivers such a queue's messages indefinitely, but oncue
    /// applies a default limit.
    fn note_default_delivery_limits(&mut self) {
        let queues = self.topology.declared.iter();
        let limited = queues.filter(|(_, it)| {
            it.arguments.delivery_limit.is_none() && it.delivery_limit().is_some()
        });
        let names = Vec::from_iter(limited.map(|(name, _)| name.as_str().to_owned()));
        for name in names {
            let reason = Err(NO_DELIVERY_LIMIT.to_owned());
            self.note("unlimited redelivery of queue", name, reason);
        }
    }

    /// Adds an entry to `skipped` for each dead-letter or alternate exchange that the file refers
    /// to but does not define. The `built_in` exchanges need no definition.
    fn note_missing_exchanges(&mut self, built_in: &ExchangeTable) {
        let Topology {
            exchanges,
            declared,
            ..
        } = &self.topology;
        let alternates = exchanges
            .values()
            .filter_map(|it| it.definition.alternate.clone());
        let of_queues = declared
            .values()
            .filter_map(|it| it.arguments.dead_letter_exchange.as_deref());
        let named = alternates.chain(of_queues.filter_map(|it| ExchangeName::new(it).ok()));
        let mut missing = BTreeSet::from_iter(named);
        missing.retain(|it| !exchanges.contains_key(it) && built_in.get(it).is_none());
        for name in missing.iter().map(ToString::to_string) {
            if !self
                .skipped
                .iter()
                .any(|it| it.what == "exchange" && it.name == name)
            {
                self.note("exchange", name, Err(NOT_EXPORTED.to_owned()));
            }
        }
    }
}
