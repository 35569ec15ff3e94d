//! Notes in a task's record: what the sandbox did not have, where a handler sees only a default or
//! a misleading error.

use std::collections::BTreeSet;

use super::session::TaskSession;
use crate::observe::masking::Secrets;

/// Names of unset configuration values that one task notes.
const MAX_NAMES: usize = 16;

/// The longest name that is noted, in bytes.
const MAX_NAME: usize = 128;

/// How the languages' libraries report a file where no directory is open.
const NO_FILE: [&str; 4] = [
    "No such file",
    "no such file",
    "Bad file number",
    "pre-opened file",
];

/// Values of `TZ` that ask for what a handler gets anyway.
const UTC: [&str; 5] = ["", "UTC", "UTC0", "Etc/UTC", "GMT"];

/// What a task has run into so far.
#[derive(Debug, Default)]
pub(super) struct Noticed {
    pub(super) unset: BTreeSet<String>,
    pub(super) exit_status: Option<i32>,
}

impl TaskSession {
    /// The handler asked for a configuration value that is not set.
    pub fn config_is_unset(&self, name: &str) {
        let unset = &mut self.noticed.lock().unset;
        if unset.len() < MAX_NAMES && name.len() <= MAX_NAME && !unset.contains(name) {
            unset.insert(name.to_owned());
        }
    }

    /// A program ended with a failure status.
    pub fn exited(&self, status: i32) {
        self.noticed.lock().exit_status = Some(status);
    }

    /// The notes for a record with this detail and log.
    pub(super) fn notes(&self, detail: Option<&str>, log: &str) -> Vec<String> {
        let noticed = self.noticed.lock();
        let mut notes = Vec::new();
        notes.extend(noticed.exit_status.map(|status| {
            match status {
            1 => "the last failed run exited with status 1; most toolchains report every failure \
                  as 1, so write the real status to standard error"
                .to_owned(),
            _ => format!("the last failed run exited with status {status}"),
        }
        }));
        for name in &noticed.unset {
            let mut name = name.clone();
            Secrets::new(self.secrets()).mask_text(&mut name);
            notes.push(format!(
                "configuration \"{name}\" was asked for and is not set; add it to \
                 [process.config], or to grants.secrets"
            ));
        }
        let misses_file = |text: &str| NO_FILE.iter().any(|words| text.contains(words));
        if detail.is_some_and(misses_file) || (!log.is_empty() && misses_file(log)) {
            notes.push(
                "the sandbox has no files; build the data into the component, or use \
                 configuration or state"
                    .to_owned(),
            );
        }
        if detail.is_some_and(misses_sockets) || (!log.is_empty() && misses_sockets(log)) {
            notes.push(
                "the sandbox has no sockets, whether or not the server is up; use HTTP to an \
                 origin in grants.http"
                    .to_owned(),
            );
        }
        let zone = self.spec.attributes.grants.environment.get("TZ");
        if zone.is_some_and(|zone| !UTC.contains(&zone.as_str())) {
            notes.push(
                "TZ is granted, but the sandbox has no time zone data and local time stays UTC; \
                 build the zone into the component and name it in the code"
                    .to_owned(),
            );
        }
        notes
    }
}

/// Returns whether the text has an error of Go's `net` package, which simulates a network without
/// servers under WASI. Only there do its system errors begin with a capital.
fn misses_sockets(text: &str) -> bool {
    const ERRORS: [&str; 2] = [": Connection refused", ": Connection reset by peer"];
    text.contains("dial ") && ERRORS.iter().any(|error| text.contains(error))
}
