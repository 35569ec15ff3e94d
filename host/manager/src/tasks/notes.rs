//! Collects notes for a task's record: operations that were denied, and hints about features that
//! the sandbox lacks. The hints are needed because a handler that uses such a feature sees only a
//! default value or a misleading error.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::contract::task::{Refusal, TaskSpec};
use crate::observe::masking::Secrets;

/// The maximum number of distinct refused operations in one task record.
const MAX_REFUSALS: usize = 32;

/// The maximum number of missing configuration keys that a task's history record lists.
const MAX_NAMES: usize = 16;

/// The maximum length of a missing configuration key in a task's history record, in bytes.
const MAX_NAME: usize = 128;

/// The error texts that standard libraries of various languages produce when a handler accesses a
/// file. The sandbox has no file system.
const NO_FILE: [&str; 4] = [
    "No such file",
    "no such file",
    "Bad file number",
    "pre-opened file",
];

/// Observations about a task from which troubleshooting hints are generated.
#[derive(Debug, Default)]
pub(super) struct Noticed {
    pub(super) unset: BTreeSet<String>,
    pub(super) exit_status: Option<i32>,
}

/// Collects diagnostics for a task's history record: denied operations and troubleshooting hints.
/// Secret values are masked in them.
#[derive(Default)]
pub(super) struct Notes {
    secrets: OnceLock<Vec<(String, String)>>,
    /// How often each operation was denied because the handler lacked permission.
    pub(super) refusals: Mutex<BTreeMap<String, u64>>,
    pub(super) noticed: Mutex<Noticed>,
}

impl Notes {
    pub(super) fn set_secrets(&self, texts: Vec<(String, String)>) {
        if !texts.is_empty() {
            // A task is given its secrets once, when it starts.
            let _ = self.secrets.set(texts);
        }
    }

    /// Returns the names and values of the task's secrets.
    pub(super) fn secrets(&self) -> &[(String, String)] {
        self.secrets.get().map_or(&[], Vec::as_slice)
    }

    /// Returns `text` with the task's secret values masked.
    ///
    /// Use this for every error message or log line that includes text from a handler or its
    /// database. The sandbox masks secrets in the call results that it returns, but nowhere else.
    /// Mask the text before truncating it.
    pub(super) fn masked(&self, text: impl Display) -> String {
        let mut text = text.to_string();
        Secrets::new(self.secrets()).mask_reason(&mut text);
        text
    }

    pub(super) fn refused(&self, what: &str, times: u64) {
        let what = self.masked(what);
        let mut refusals = self.refusals.lock();
        if refusals.len() < MAX_REFUSALS || refusals.contains_key(&what) {
            let count = refusals.entry(what).or_default();
            *count = count.saturating_add(times);
        }
    }

    pub(super) fn refusals(&self) -> Vec<Refusal> {
        let refusal = |(what, times): (&String, &u64)| Refusal {
            what: what.clone(),
            times: *times,
        };
        self.refusals.lock().iter().map(refusal).collect()
    }

    pub(super) fn config_is_unset(&self, name: &str) {
        let unset = &mut self.noticed.lock().unset;
        if unset.len() < MAX_NAMES && name.len() <= MAX_NAME && !unset.contains(name) {
            unset.insert(name.to_owned());
        }
    }

    /// Returns troubleshooting hints to show in the task's history.
    ///
    /// The hints come from the handler's exit status, missing configuration and `TZ` setting, and
    /// from known patterns in the error message `detail` and in `log`.
    pub(super) fn hints(&self, spec: &TaskSpec, detail: Option<&str>, log: &str) -> Vec<String> {
        let noticed = self.noticed.lock();
        let mut notes = Vec::new();
        notes.extend(noticed.exit_status.map(|status| {
            match status {
                1 => "the handler exited with status 1 when it last failed. Most WebAssembly \
                toolchains turn every non-zero exit status into 1. To see the original status, \
                make the handler write it to standard error"
                    .to_owned(),
                _ => format!("the handler exited with status {status} when it last failed"),
            }
        }));
        for name in &noticed.unset {
            let name = self.masked(name);
            notes.push(format!(
                "configuration \"{name}\" was requested by the handler but is not set; add it to \
                 [process.config] in the plugin's manifest, or to grants.secrets if it is a secret"
            ));
        }
        let misses_file = |text: &str| NO_FILE.iter().any(|words| text.contains(words));
        if detail.is_some_and(misses_file) || (!log.is_empty() && misses_file(log)) {
            notes.push(
                "the sandbox has no files; embed the data in the component, or read it from \
                 configuration or key-value state"
                    .to_owned(),
            );
        }
        if detail.is_some_and(misses_sockets) || (!log.is_empty() && misses_sockets(log)) {
            notes.push(
                "the sandbox has no sockets for Go's net package. Connections fail even if the \
                 server is up. Use HTTP instead, and list the server's origin in grants.http"
                    .to_owned(),
            );
        }
        if detail.is_some_and(distrusts) || (!log.is_empty() && distrusts(log)) {
            notes.push(
                "a TLS certificate was rejected; it must be unexpired and valid for the host's \
                 name. Add a private CA to the setting handler-ca-file, and a client certificate \
                 to handler-client-certs"
                    .to_owned(),
            );
        }
        notes.extend(spec.attributes.time_zone_warning().map(|it| it.to_string()));
        notes
    }
}

/// Returns whether an error message or log shows that a Go handler tried to open a socket. The
/// sandbox does not support sockets.
fn misses_sockets(text: &str) -> bool {
    // Under WASI, Go's `net` package simulates an empty network. Its errors are capitalized
    // ("Connection refused"), unlike real network errors.
    const ERRORS: [&str; 2] = [": Connection refused", ": Connection reset by peer"];
    text.contains("dial ") && ERRORS.iter().any(|error| text.contains(error))
}

/// Returns whether a handler's error message or log contains a TLS certificate error from
/// `wasi:http` or `wasi:tls`.
fn distrusts(text: &str) -> bool {
    const ERRORS: [&str; 3] = [
        "TLS-certificate-error",
        "TlsCertificateError",
        "invalid peer certificate",
    ];
    ERRORS.iter().any(|error| text.contains(error))
}
