//! Parses a manifest (`NAME.toml`) into definitions, or reports all its errors with line and
//! column.
//!
//! The core crate interprets the attributes. Components and other plugins are not considered here.

use std::fmt;

use oncue_core::code::Code;
use oncue_core::definition::{
    Change, Fault, ProcessDefinition, ProcessPatch, QueueDefinition, QueuePatch, Raw, TriggerType,
    limits,
};
use oncue_core::names::{PluginName, ProcessName, QueueName};
use oncue_manager::contract::plugin::{PluginRouting, consumed_outputs};
use toml::de::{DeTable, DeValue};

use super::manifest_routing::{self, BINDING, EXCHANGE};
use super::manifest_toml::{Positions, to_raw};
use super::refusal::Refusal;

/// The name of the manifest's table that defines the process.
const PROCESS: &str = "process";
/// The name of the manifest's table that has one subtable for each queue.
const QUEUE: &str = "queue";

/// The configuration that a plugin's manifest declares: its handler settings, queues and routing. A
/// plugin without a manifest gets default values.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Definitions {
    /// The handler's settings, such as limits and permissions, from the manifest's `[process]`
    /// table. An operator's overrides are not included.
    pub(crate) process: ProcessPatch,
    /// The queues whose messages the plugin handles, each with its attributes as written in the
    /// manifest.
    pub(crate) queues: Vec<(QueueName, QueuePatch)>,
    /// The exchanges that the plugin defines, and the bindings to its queues.
    pub(crate) routing: PluginRouting,
    /// Warnings about table headers such as `[queue.orders.retry]`, where the author probably meant
    /// `[queue."orders.retry"]`.
    pub(crate) header_warnings: Vec<String>,
}

impl Definitions {
    /// Returns the definitions for a component without a manifest: default limits, no grants, and
    /// one queue that is named after the plugin.
    pub(crate) fn without_manifest(plugin: &PluginName) -> Self {
        Self {
            process: ProcessPatch::default(),
            queues: vec![(QueueName::from(plugin), QueuePatch::default())],
            routing: PluginRouting {
                keeps_bindings: true,
                manifest_is_lost: true,
                ..PluginRouting::default()
            },
            header_warnings: Vec::new(),
        }
    }
}

/// An error in a manifest, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ManifestFault {
    /// The manifest's file name.
    pub(crate) file: String,
    /// The line number, starting at 1.
    pub(crate) line: usize,
    /// The column in characters, starting at 1.
    pub(crate) column: usize,
    /// The description of the problem and its fix.
    pub(crate) message: String,
}

impl fmt::Display for ManifestFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            column,
            message,
        } = self;
        write!(formatter, "{file}:{line}:{column}: {message}")
    }
}

/// Combines the errors in a manifest into one error with the code `invalid-manifest`.
pub(crate) fn reason(faults: &[ManifestFault]) -> Refusal {
    let texts: Vec<String> = faults.iter().map(ToString::to_string).collect();
    let listed = Refusal::list(texts).unwrap_or_else(|| String::new().into());
    listed.or_code(Code::InvalidManifest)
}

/// The result of parsing a manifest.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Manifest {
    /// The `.wasm` file that the manifest's `component` attribute names, if any.
    ///
    /// It is extracted even from an invalid manifest where possible. Otherwise the host would treat
    /// that file as a separate plugin.
    pub(crate) component: Option<String>,
    /// The definitions, or all errors in the manifest.
    pub(crate) definitions: Result<Definitions, Vec<ManifestFault>>,
}

/// Parses a manifest. `file` is its name for error messages.
pub(crate) fn parse(bytes: &[u8], file: &str, plugin: &PluginName) -> Manifest {
    let text = match oncue_core::text::decode(bytes) {
        Ok(text) => text,
        Err(error) => {
            let fault = ManifestFault {
                file: file.to_owned(),
                line: error.line,
                column: error.column,
                message: error.fact.to_owned(),
            };
            return Manifest {
                component: None,
                definitions: Err(vec![fault]),
            };
        }
    };
    // A failed copy leaves a blank file, so it must not count as a decision to drop every setting.
    if text.trim().is_empty() {
        return Manifest {
            component: None,
            definitions: Ok(Definitions::without_manifest(plugin)),
        };
    }
    let (table, errors) = DeTable::parse_recoverable(&text);
    let root = DeValue::Table(table.into_inner());
    let places = Positions {
        file,
        text: &text,
        root: &root,
    };
    let raw = to_raw(&root);
    let component = component_of(&raw);
    // After a syntax error the values are unreliable, so validating them would mislead.
    if !errors.is_empty() {
        let mut faults: Vec<_> = errors
            .iter()
            .take(limits::MAX_FAULTS)
            .map(|error| places.syntax(error))
            .collect();
        // One error often causes others on the same line.
        faults.dedup_by_key(|fault| fault.line);
        return Manifest {
            component,
            definitions: Err(faults),
        };
    }
    let (definitions, faults) = read(&raw, plugin);
    let definitions = if faults.is_empty() {
        Ok(definitions)
    } else {
        let listed = faults.iter().take(limits::MAX_FAULTS);
        let mut placed: Vec<_> = listed.map(|fault| places.place(fault)).collect();
        placed.sort_by_key(|fault| (fault.line, fault.column));
        if faults.len() > placed.len() {
            let message = "there are more errors than are listed here; correct these \
                first"
                .to_owned();
            placed.push(places.fault(0, message));
        }
        Err(placed)
    };
    Manifest {
        component,
        definitions,
    }
}

/// Returns warnings about values that are valid but probably unintended.
pub(crate) fn warnings(plugin: &PluginName, definitions: &Definitions) -> Vec<String> {
    let process = ProcessDefinition::from_manifest(definitions.process.clone());
    let steps = definitions.queues.iter().filter_map(|(queue, patch)| {
        let attributes = QueueDefinition::from_manifest(patch.clone()).resolve();
        let warning = attributes.schedule.as_ref()?.warning()?;
        Some(format!("queue \"{queue}\": {warning}"))
    });
    let consumed = consumed_outputs(plugin, &definitions.process, &definitions.queues);
    let is_untriggered = |(_, patch): &(QueueName, QueuePatch)| {
        QueueDefinition::from_manifest(patch.clone())
            .resolve()
            .trigger
            == TriggerType::None
    };
    let untriggered = definitions.queues.iter().all(is_untriggered).then(|| {
        "no queue triggers the plugin, because every queue in its manifest has trigger = \"none\". \
         Remove that line from the plugin's input queue, or add a [queue.NAME] table if the input \
         queue is not listed"
            .to_owned()
    });
    process
        .warnings()
        .into_iter()
        .map(|fault| fault.under(&[PROCESS]).to_string())
        .chain(definitions.header_warnings.iter().cloned())
        .chain(steps)
        .chain(consumed.into_values())
        .chain(untriggered)
        .collect()
}

/// Returns warnings about queue names that seem to be missing their quotes.
///
/// TOML reads `[queue.orders.retry]` as a queue `orders` with a subtable `retry`. If such a
/// subtable is empty, the author probably meant `[queue."orders.retry"]`.
fn header_warnings(queues: &[(String, Raw)]) -> Vec<String> {
    let mut found = Vec::new();
    for (queue, attributes) in queues {
        let Raw::Table(entries) = attributes else {
            continue;
        };
        for (name, value) in entries {
            let is_empty = matches!(value, Raw::Table(inner) if inner.is_empty());
            if is_empty && found.len() < limits::MAX_FAULTS {
                found.push(format!(
                    "[queue.{queue}.{name}] makes the plugin serve queue \"{queue}\", because a \
                     queue name with a dot needs quotes. If you meant queue \"{queue}.{name}\", \
                     write [queue.\"{queue}.{name}\"]"
                ));
            }
        }
    }
    found
}

fn component_of(raw: &Raw) -> Option<String> {
    match raw.get(PROCESS)?.get("component")? {
        Raw::Text(text) if !text.is_empty() => Some(text.clone()),
        _ => None,
    }
}

/// Validates a parsed manifest. The returned definitions are meaningless if there are errors.
fn read(raw: &Raw, plugin: &PluginName) -> (Definitions, Vec<Fault>) {
    let mut definitions = Definitions::default();
    let mut faults = Vec::new();
    let Raw::Table(entries) = raw else {
        return (definitions, faults);
    };
    for (name, value) in entries {
        match (name.as_str(), value) {
            (PROCESS, _) => match ProcessPatch::parse(value) {
                Ok(patch) => definitions.process = patch,
                Err(found) => faults.extend(under(found, &[PROCESS])),
            },
            (QUEUE, Raw::Table(queues)) => {
                definitions.queues = read_queues(queues, plugin, &mut faults);
                definitions.header_warnings = header_warnings(queues);
            }
            (QUEUE, _) => {
                let message = "is not a table; write [queue.NAME] for each queue".to_owned();
                faults.push(Fault {
                    path: vec![name.clone()],
                    message,
                });
            }
            (EXCHANGE | BINDING, _) => {}
            _ => {
                let message = "is not known here; a manifest may contain only [process], \
                    [queue.NAME], [exchange.NAME] and [[binding]]"
                    .to_owned();
                faults.push(Fault {
                    path: vec![name.clone()],
                    message,
                });
            }
        }
    }
    let process = ProcessDefinition::from_manifest(definitions.process.clone());
    faults.extend(under(process.check(), &[PROCESS]));
    // A manifest that only sets limits or grants keeps the plugin's default queue.
    if definitions.queues.is_empty() {
        definitions.queues = Definitions::without_manifest(plugin).queues;
    }
    definitions.routing = manifest_routing::read(raw, plugin, &definitions.queues, &mut faults);
    (definitions, faults)
}

fn read_queues(
    entries: &[(String, Raw)],
    plugin: &PluginName,
    faults: &mut Vec<Fault>,
) -> Vec<(QueueName, QueuePatch)> {
    let mut queues = Vec::new();
    if entries.len() > limits::MAX_ENTRIES {
        let message = format!(
            "has {} queues, but the limit is {}",
            entries.len(),
            limits::MAX_ENTRIES
        );
        faults.push(Fault {
            path: vec![QUEUE.to_owned()],
            message,
        });
        return queues;
    }
    for (name, value) in entries {
        if faults.len() > limits::MAX_FAULTS {
            break;
        }
        let path = [QUEUE, name.as_str()];
        let mut fault = |message: String| {
            faults.push(Fault {
                path: path.map(str::to_owned).to_vec(),
                message,
            });
        };
        let queue = match QueueName::new(name) {
            Ok(queue) if queue.is_reserved() => {
                fault(
                    "names a queue that is reserved for the queue manager; choose another name"
                        .to_owned(),
                );
                continue;
            }
            Ok(queue) => queue,
            Err(error) => {
                fault(format!("names a queue that {}", error.fact()));
                continue;
            }
        };
        match QueuePatch::parse(value) {
            Ok(patch) => {
                faults.extend(under(check_queue(&queue, &patch, plugin), &path));
                queues.push((queue, patch));
            }
            Err(found) => faults.extend(under(found, &path)),
        }
    }
    queues
}

/// Validates one queue of a manifest.
fn check_queue(queue: &QueueName, patch: &QueuePatch, plugin: &PluginName) -> Vec<Fault> {
    let mut faults = QueueDefinition::from_manifest(patch.clone()).check_for(queue);
    if let Some(Change::Set(process)) = &patch.process
        && process.as_ref() != Some(&ProcessName::from(plugin))
    {
        let message = format!(
            "binds the queue to another process; remove this attribute, because plugin \
             \"{plugin}\" itself handles every queue in its manifest"
        );
        faults.push(Fault::new("process", message));
    }
    faults
}

fn under(faults: Vec<Fault>, outer: &[&str]) -> Vec<Fault> {
    faults.into_iter().map(|fault| fault.under(outer)).collect()
}

#[cfg(test)]
mod tests;
