//! The `export` command.

use oncue_terminal::exit::Failure;
use serde_json::{Map, Value};

use super::writing::{self, HEAD, HEAD_ALL, table};
use super::{
    AttributeEntry, Context, HostDefinition, ObjectKind, defined, document, nested, topology,
};
use crate::args::files::ExportArgs;

/// Writes the host's definitions to stdout as TOML or JSON.
pub(in crate::commands) fn run(context: &Context, args: &ExportArgs) -> Result<(), Failure> {
    let all = defined(context)?;
    let chosen: Vec<(&HostDefinition, Vec<AttributeEntry>)> = all
        .iter()
        .filter(|defined| args.all || defined.is_operator_managed())
        .map(|defined| (defined, entries(defined, args.all)))
        .collect();
    let topology = topology::fetch(context, &all)?;
    let screen = &context.screen;
    if screen.is_json() {
        let mut json = as_json(&chosen);
        json.extend(topology::tables(&topology));
        return screen.json(&document(json));
    }
    let mut text = if args.all { HEAD_ALL } else { HEAD }.to_owned();
    for (defined, entries) in &chosen {
        text.push_str(&table(defined, entries, args.all));
    }
    text.push_str(&writing::topology(&topology));
    screen.raw(text.as_bytes())?;
    if chosen.is_empty() && topology.count() == 0 {
        screen.say(
            "no definitions were set by an operator; --all includes definitions from manifests",
        );
    }
    Ok(())
}

fn entries(defined: &HostDefinition, all: bool) -> Vec<AttributeEntry> {
    if all {
        let entries = defined.effective.iter().map(|(entry, _)| entry.clone());
        entries.collect()
    } else {
        defined.operator_values()
    }
}

fn as_json(chosen: &[(&HostDefinition, Vec<AttributeEntry>)]) -> Map<String, Value> {
    let mut json = Map::new();
    for what in ObjectKind::ALL {
        let of_kind = chosen.iter().filter(|(defined, _)| defined.what == what);
        let tables =
            of_kind.map(|(defined, entries)| (defined.name.clone(), nested(entries.iter())));
        json.insert(what.word().to_owned(), Value::Object(tables.collect()));
    }
    json
}
