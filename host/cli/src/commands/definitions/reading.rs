//! Parses and validates a definitions file, reporting all errors together.

use std::path::Path;

use oncue_api_types::Topology;
use oncue_core::code::Code;
use oncue_core::definition::{
    ChannelPatch, DatabasePatch, Fault, Patch, ProcessPatch, QueueDefinition, QueuePatch, Raw,
    limits, nearest,
};
use oncue_core::names::{DatabaseName, ManagerName, ProcessName, QueueName};
use oncue_core::text::decode;
use oncue_terminal::exit::Failure;
use oncue_terminal::input;
use oncue_terminal::render::values::at;

use super::rabbitmq::{self, Skipped};
use super::{AttributeEntry, ObjectKind};

/// The maximum size of a definitions file, in bytes.
const MAX_FILE: u64 = 64 << 20;

/// Text for error messages that lists the TOML tables allowed in a definitions file.
const TABLES: &str = "write [queue.NAME], [process.NAME], [channel.NAME], [database.NAME], \
                      [exchange.NAME], [declared.NAME] or [[binding]]";

/// The advice to show when the user passes a plugin manifest instead of a definitions file.
const MANIFEST: &str = "the file looks like a plugin manifest; if it is one, copy it into the \
                        plugins directory next to its .wasm file instead of applying it, and \
                        ignore the errors below";

/// One definition from a definitions file.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FileDefinition {
    pub(super) what: ObjectKind,
    pub(super) name: String,
    /// The attributes that the file sets.
    pub(super) entries: Vec<AttributeEntry>,
}

/// The content of a definitions file.
#[derive(Debug)]
pub(super) struct DefinitionsFile {
    /// The process, queue, channel and database definitions, sorted by kind (processes first) and
    /// name.
    pub(super) objects: Vec<FileDefinition>,
    pub(super) topology: Topology,
    /// The definitions that cannot be imported from a RabbitMQ export. It is `None` if the file has
    /// oncue's own format.
    pub(super) skipped: Option<Vec<Skipped>>,
    /// The virtual host that is imported from a RabbitMQ export, if the file names it.
    pub(super) vhost: Option<String>,
}

/// Reads and parses the definitions file at `path`, or stdin if `path` is `-`.
pub(super) fn file(path: &Path, vhost: Option<&str>) -> Result<DefinitionsFile, Failure> {
    let bytes = input::read(path, MAX_FILE)?;
    let text = decode(&bytes).map_err(|error| input::unreadable(path, error))?;
    let shown = path.display();
    definitions(&text, vhost).map_err(|faults| {
        let message = format!("file \"{shown}\" has errors; nothing was changed");
        Failure::coded(Code::InvalidDefinition, message).with_faults(faults)
    })
}

fn imported(import: rabbitmq::Import) -> DefinitionsFile {
    DefinitionsFile {
        objects: Vec::new(),
        topology: import.topology,
        skipped: Some(import.skipped),
        vhost: import.vhost,
    }
}

/// Parses TOML or JSON definitions. `vhost` selects a virtual host in an export of RabbitMQ.
pub(super) fn definitions(text: &str, vhost: Option<&str>) -> Result<DefinitionsFile, Vec<String>> {
    let raw = if text.trim_start().starts_with('{') {
        serde_json::from_str::<Raw>(text)
            .map_err(|error| format!("the file is not valid JSON: {error}"))
    } else {
        input::parse_toml(text).map_err(|error| format!("the file is not valid TOML: {error}"))
    };
    let raw = raw.map_err(|fault| vec![fault.trim_end().to_owned()])?;
    if rabbitmq::is_export(&raw) {
        let import = rabbitmq::convert(&raw, vhost).map_err(|fault| vec![fault])?;
        return Ok(imported(import));
    }
    if vhost.is_some() {
        return Err(vec![
            "the file is not a RabbitMQ definitions export; remove --vhost".to_owned(),
        ]);
    }
    let Raw::Table(tables) = raw else {
        return Err(vec![format!("the file has no tables; {TABLES}")]);
    };
    let (mut wanted, mut topology) = (Vec::new(), Topology::default());
    let mut faults = Vec::new();
    for (word, table) in &tables {
        match ObjectKind::ALL.into_iter().find(|what| what.word() == word) {
            Some(what) => read_tables(what, table, &mut wanted, &mut faults),
            None if Topology::TABLES.contains(&word.as_str()) => {
                topology.read(word, table, &mut faults);
            }
            None => faults.push(unknown(word)),
        }
    }
    wanted.sort_by(|one, other| (one.what, &one.name).cmp(&(other.what, &other.name)));
    // The TOML parser rejects duplicate names, but the JSON parser does not.
    for same in wanted.chunk_by(|one, other| (one.what, &one.name) == (other.what, &other.name)) {
        if let [first, _, ..] = same {
            let fault = Fault::new(&first.name, "is given twice; remove one");
            faults.push(fault.under(&[first.what.word()]));
        }
    }
    let mut shown: Vec<String> = faults
        .iter()
        .take(limits::MAX_FAULTS)
        .map(ToString::to_string)
        .collect();
    if faults.len() > shown.len() {
        let more = faults.len() - shown.len();
        shown.push(format!(
            "errors not shown: at least {more}; correct the ones above first"
        ));
    }
    if shown.is_empty() {
        Ok(DefinitionsFile {
            objects: wanted,
            topology,
            skipped: None,
            vhost: None,
        })
    } else {
        if tables
            .iter()
            .any(|(word, table)| word == "process" && is_unnamed_process(table))
        {
            shown.insert(0, MANIFEST.to_owned());
        }
        Err(shown)
    }
}

/// Returns whether attributes are written directly under `[process]`, as in a plugin manifest. A
/// definitions file puts them under `[process.NAME]` instead.
fn is_unnamed_process(table: &Raw) -> bool {
    let Raw::Table(entries) = table else {
        return false;
    };
    entries.iter().any(|(name, raw)| {
        matches!(name.as_str(), "grants" | "config" | "rollout") || !matches!(raw, Raw::Table(_))
    })
}

fn unknown(word: &str) -> Fault {
    let known = ObjectKind::ALL.map(ObjectKind::word);
    let cure = match nearest(word, known.into_iter().chain(Topology::TABLES)) {
        Some(meant) => format!("did you mean \"{meant}\"?"),
        None => TABLES.to_owned(),
    };
    Fault::new(word, format!("is not a kind of definition; {cure}"))
}

fn read_tables(
    what: ObjectKind,
    table: &Raw,
    wanted: &mut Vec<FileDefinition>,
    faults: &mut Vec<Fault>,
) {
    let word = what.word();
    let Raw::Table(definitions) = table else {
        faults.push(Fault::new(
            word,
            format!("is not a table; write [{word}.NAME]"),
        ));
        return;
    };
    for (name, raw) in definitions {
        if faults.len() > limits::MAX_FAULTS {
            return;
        }
        let under = |fault: Fault| fault.under(&[word, name]);
        // Catches a manifest's `[process]` table, which has attributes where names are expected.
        if !matches!(raw, Raw::Table(_)) {
            let message =
                format!("is not a table; write [{word}.NAME] with the attributes below it");
            faults.push(under(Fault {
                path: Vec::new(),
                message,
            }));
            continue;
        }
        match read_one(what, name, raw) {
            Ok(entries) => wanted.push(FileDefinition {
                what,
                name: name.clone(),
                entries,
            }),
            Err(found) => faults.extend(found.into_iter().map(under)),
        }
    }
}

fn read_one(what: ObjectKind, name: &str, raw: &Raw) -> Result<Vec<AttributeEntry>, Vec<Fault>> {
    let bad_name = |message: String| {
        vec![Fault {
            path: Vec::new(),
            message,
        }]
    };
    let value = match what {
        ObjectKind::Queue => {
            let queue = QueueName::new(name).map_err(|error| bad_name(error.to_string()))?;
            let patch = without_resets(QueuePatch::parse(raw)?, QueuePatch::merge);
            let faults = QueueDefinition::from_operator(&patch).check_for(&queue);
            // Leave other rules to the host, because a manifest's values may satisfy them.
            let own = |fault: &Fault| {
                fault
                    .path
                    .first()
                    .is_some_and(|name| name == "backout-queue")
            };
            let own: Vec<Fault> = faults.into_iter().filter(own).collect();
            if !own.is_empty() {
                return Err(own);
            }
            patch.to_raw()
        }
        ObjectKind::Channel => {
            ManagerName::new(name).map_err(|error| bad_name(error.to_string()))?;
            without_resets(ChannelPatch::parse(raw)?, ChannelPatch::merge).to_raw()
        }
        ObjectKind::Database => {
            DatabaseName::new(name).map_err(|error| bad_name(error.to_string()))?;
            without_resets(DatabasePatch::parse(raw)?, DatabasePatch::merge).to_raw()
        }
        ObjectKind::Process => {
            ProcessName::new(name).map_err(|error| bad_name(error.to_string()))?;
            without_resets(ProcessPatch::parse(raw)?, ProcessPatch::merge).to_raw()
        }
    };
    let value = serde_json::to_value(&value).expect("a patch is plain data");
    let entries = what.attributes().iter().filter_map(|info| {
        let value = at(&value, info.name);
        (!value.is_null()).then(|| (info.name, value.clone()))
    });
    Ok(entries.collect())
}

/// Removes the `null` entries from an attribute patch. A `null` resets an attribute, which is
/// redundant here because `oncue apply` resets every attribute that the file omits.
fn without_resets<P: Default>(patch: P, merge: fn(&mut P, &P)) -> P {
    let mut merged = P::default();
    merge(&mut merged, &patch);
    merged
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn definitions(text: &str) -> Result<Vec<FileDefinition>, Vec<String>> {
        super::definitions(text, None).map(|file| file.objects)
    }

    #[test]
    fn a_file_is_read_in_the_words_of_manifests() {
        let text = "[queue.orders]\nmax-message-length = \"1 MiB\"\nretry = { max = \"60s\" }\n\
                    trigger = \"depth\"\n[process.p]\nfuel = \"1000000000\"\n[queue.\"a.b\"]\n";
        let wanted = definitions(text).expect("definitions");
        let names: Vec<_> = wanted.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["p", "a.b", "orders"]);
        assert_eq!(wanted[0].entries, [("fuel", json!("1 G"))]);
        assert_eq!(
            wanted[2].entries,
            [
                ("trigger", json!("depth")),
                ("retry.max", json!("1m")),
                ("max-message-length", json!("1 MiB")),
            ]
        );
        let again = "{\"queue\": {\"a.b\": {\"max-tasks\": null}}}";
        assert_eq!(definitions(again).expect("JSON").len(), 1);
    }

    #[test]
    fn every_fault_is_named_at_once() {
        let text = "[queue.orders]\nmax-tasks = 0\nmax-taks = 1\nbackout-queue = \"q\"\n\
                    [queue.q]\nbackout-queue = \"q\"\n[queue.\"a/b\"]\n[qeue.x]\n\
                    [process]\nfuel = \"1 G\"\n";
        let faults = definitions(text).expect_err("faults");
        let text = faults.join("\n");
        for wanted in [
            "\"queue.orders.max-tasks\" is 0",
            "did you mean \"max-tasks\"",
            "\"queue.q.backout-queue\" is \"q\", the queue itself",
            "\"queue.a/b\"",
            "\"qeue\" is not a kind of definition; did you mean \"queue\"?",
            "\"process.fuel\" is not a table",
        ] {
            assert!(text.contains(wanted), "{wanted} in {text}");
        }
        assert!(definitions("x = ").is_err());
        assert!(definitions("{").is_err());
    }

    #[test]
    fn reading_ends_when_there_are_more_faults_than_are_shown() {
        let tables: Vec<_> = (0..500).map(|n| format!("[queue.q{n}]\nx = 1\n")).collect();
        let faults = definitions(&tables.concat()).expect_err("faults");
        assert_eq!(
            faults[limits::MAX_FAULTS..],
            ["errors not shown: at least 1; correct the ones above first"]
        );
    }

    #[test]
    fn a_plugin_manifest_is_recognised() {
        let faults = definitions("[process.grants]\nput = [\"a\"]\n").expect_err("faults");
        assert_eq!(faults[0], MANIFEST);
    }
}
