//! The stored formats of the scheduler's state. The store treats these rows as opaque bytes.
//!
//! Written by [`super::definitions`] and read by [`super::recovery`]. A new field needs a default,
//! so that rows of an older version can be read.

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::definition::{ProcessDefinition, QueueDefinition};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;
use serde::{Deserialize, Serialize};

use crate::contract::error::ApiError;

/// The size of the block of task ids that the host reserves each time it starts. After its nth
/// start, task ids begin at `n * TASKS_PER_START`.
pub(crate) const TASKS_PER_START: u64 = 1_000_000_000;

/// The stored form of a queue, with its definition and whether it is paused.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct QueueRow {
    pub(crate) definition: QueueDefinition,
    #[serde(default)]
    pub(crate) paused: bool,
}

/// The record that stands in for a lost queue definition in a salvaged backup. A host treats the
/// record as absent, and overwrites it when it next saves the queue.
#[derive(Serialize)]
struct PlaceholderRow {
    /// Must be the first field, because [`is_placeholder`] checks only the start of a record.
    placeholder: bool,
    definition: QueueDefinition,
    paused: bool,
}

/// Returns the change that stores `value` as a stand-in for the lost definition of queue `name`.
pub(crate) fn marked_as_placeholder(name: &QueueName, value: QueueRow) -> RecordChange {
    let value = PlaceholderRow {
        placeholder: true,
        definition: value.definition,
        paused: value.paused,
    };
    row(RecordKind::Queue, name.as_str(), &value)
}

/// Returns whether a queue's stored `record` only stands in for a lost definition.
pub(crate) fn is_placeholder(record: &[u8]) -> bool {
    record.starts_with(br#"{"placeholder":true"#)
}

/// The durable form of a process definition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProcessRow {
    pub(crate) definition: ProcessDefinition,
    #[serde(default)]
    pub(crate) paused: bool,
}

/// The name of the store row that holds [`HostRow`].
pub(crate) const HOST_ROW: &str = "host";

/// The host-wide state that is saved in the store: whether the host is paused, and how often it has
/// started.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct HostRow {
    #[serde(default)]
    pub(crate) paused: bool,
    /// The number of times that a host has started on this store. Each start uses its own range of
    /// task ids, derived from this number.
    #[serde(default)]
    pub(crate) starts: u64,
}

/// Returns the change that writes `value` as a JSON row.
pub(crate) fn row<T: Serialize>(kind: RecordKind, name: &str, value: &T) -> RecordChange {
    let value = serde_json::to_vec(value).expect("rows are plain data");
    RecordChange {
        kind,
        name: name.to_owned(),
        value: Some(Bytes::from(value)),
    }
}

pub(crate) fn find<'a>(recovered: &'a Recovered, kind: RecordKind, name: &str) -> Option<&'a [u8]> {
    let mut records = recovered.records.iter();
    let (_, _, bytes) = records.find(|(k, n, _)| *k == kind && n == name)?;
    Some(bytes)
}

pub(crate) fn read<T: serde::de::DeserializeOwned>(
    kind: RecordKind,
    name: &str,
    bytes: &[u8],
) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).map_err(|error| {
        let text = format!(
            "the stored definition of {kind:?} \"{name}\" cannot be read: {error}; it was written \
             by a newer version, or is damaged; start the version of oncue that wrote it"
        );
        ApiError::new(Code::StoreCorrupt, text)
    })
}

/// Returns the change that deletes a row.
pub(crate) fn delete_row(kind: RecordKind, name: String) -> RecordChange {
    let value = None;
    RecordChange { kind, name, value }
}

/// Returns the stored records of kind `RecordKind::Host` whose name is `prefix` followed by a value
/// of type `N`. Each item is `(parsed suffix, full name, content)`.
pub(crate) fn host_rows<'a, N: std::str::FromStr>(
    recovered: &'a Recovered,
    prefix: &'a str,
) -> impl Iterator<Item = (N, &'a str, &'a [u8])> {
    let records = recovered.records.iter();
    let of_host = records.filter(|(kind, _, _)| *kind == RecordKind::Host);
    of_host.filter_map(move |(_, name, bytes)| {
        let key = name.strip_prefix(prefix)?.parse().ok()?;
        Some((key, name.as_str(), bytes.as_ref()))
    })
}

pub(crate) fn queue_row(
    name: &QueueName,
    definition: &QueueDefinition,
    paused: bool,
) -> RecordChange {
    let definition = definition.clone();
    let value = QueueRow { definition, paused };
    row(RecordKind::Queue, name.as_str(), &value)
}

pub(crate) fn process_row(
    name: &ProcessName,
    definition: &ProcessDefinition,
    paused: bool,
) -> RecordChange {
    let definition = definition.clone();
    let value = ProcessRow { definition, paused };
    row(RecordKind::Process, name.as_str(), &value)
}
