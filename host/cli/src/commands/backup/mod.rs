//! The `backup` and `restore` commands, and their shared progress and error reporting.

mod partial;
mod restore;
mod save;
mod source;
mod tokens;
mod upload;

use std::io::{self, BufRead};
use std::path::Path;

use oncue_core::code::Code;
use oncue_store::backup::{FileError, Reader, Summary};
use oncue_store::embedded::EmbeddedOptions;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use oncue_terminal::render::time::{format_bytes, format_number, format_timestamp, number_of};
use serde_json::json;

use super::Context;

pub(super) use restore::run as restore;
pub(super) use save::run as save;

/// The summary and size of a backup, which are known once the whole backup has been read.
struct BackupInfo {
    summary: Summary,
    size: u64,
    /// Whether an interrupted backup was resumed. If so, the data dates from the start of the
    /// original attempt.
    resumed: bool,
}

impl BackupInfo {
    fn of<R: BufRead>(reader: &Reader<R>) -> Self {
        Self {
            summary: reader.summary().clone(),
            size: reader.offset(),
            resumed: false,
        }
    }

    fn check(input: impl BufRead, screen: &Screen) -> Result<Self, FileError> {
        let mut reader = Reader::open(input)?;
        while reader.read()?.is_some() {
            show_progress(screen, &reader);
        }
        Ok(Self::of(&reader))
    }

    fn sentence(&self) -> String {
        let Summary { time, contents, .. } = &self.summary;
        format!(
            "{} in {}, backup taken at {}, {}",
            number_of(contents.messages, "message"),
            number_of(contents.queues, "queue"),
            format_timestamp(time.0),
            format_bytes(self.size)
        )
    }

    fn report(&self, context: &Context, what: &str) -> Result<(), Failure> {
        if self.summary.salvaged {
            context.screen.warn_incomplete(
                "this backup was salvaged from a host's local copy of a shared store. That copy \
                 may have been far out of date, so the backup may lack commits from long before it \
                 was taken. If you put lost messages again after a restore, do not assume that the \
                 backup has every message up to its timestamp",
            );
        }
        tokens::warn_of_damaged_list(&context.screen, &self.summary);
        // The tokens and the versions of the shared files are of use only to a restore.
        let summary = Summary {
            shared_files: None,
            tokens: None,
            ..self.summary.clone()
        };
        let mut answer = json!(summary);
        answer["size"] = self.size.into();
        if self.resumed {
            answer["resumed"] = true.into();
        }
        super::done(context, &answer, &format!("{what}: {}", self.sentence()))
    }
}

/// Reports the databases and sending queue managers that a restore does not roll back.
fn note_external_state<R: BufRead>(screen: &Screen, reader: &Reader<R>) {
    note_databases(screen, reader);
    warn_of_incoming_channels(screen, reader);
}

/// Prints a note that a backup does not include the data in external databases. Does nothing if the
/// backup defines no such database.
fn note_databases<R: BufRead>(screen: &Screen, reader: &Reader<R>) {
    // Restoring the backup rolls back the queues but not the databases, so it can bring back
    // messages that were already applied to a database.
    if reader.databases() > 0 {
        screen.say(&format!(
            "the backup has the definition of {databases} but no database contents. A restore can \
             therefore bring back messages that were already applied to a database. The host skips \
             a restored message that the database's inbox table lists as handled (records last for \
             the inbox-retention period). For any other restored message, the host holds the queue \
             until you set the database's attribute accept-restore. First follow the steps that \
             \"oncue explain\" prints for that queue. A message that an application puts again is \
             handled as a new message",
            databases = number_of(reader.databases(), "database")
        ));
    }
}

/// Warns that a restored store may lack messages that other queue managers have already deleted.
/// Does nothing if the backup shows no incoming channel.
fn warn_of_incoming_channels<R: BufRead>(screen: &Screen, reader: &Reader<R>) {
    if reader.incoming_channels() > 0 {
        screen.warn_incomplete(&format!(
            "the backup shows {channels}. Any messages that arrived after the backup are missing, \
             and their senders have already deleted them. An idle channel does not detect this. \
             After you start the host, run \"oncue channel ping NAME\" on each sending queue \
             manager, where NAME is the name of the restored queue manager",
            channels = number_of(reader.incoming_channels(), "incoming channel")
        ));
    }
}

fn show_progress<R: BufRead>(screen: &Screen, reader: &Reader<R>) {
    screen.progress(|| {
        let all = number_of(reader.summary().contents.messages, "message");
        let done = format_number(reader.messages());
        format!("{done} of {all}, {}", format_bytes(reader.offset()))
    });
}

fn is_standard_stream(file: &Path) -> bool {
    file == Path::new("-")
}

/// Returns the options for opening a store offline. No disk space is reserved, because the store
/// serves no clients.
fn store_options() -> EmbeddedOptions {
    EmbeddedOptions {
        reserve_bytes: 0,
        ballast_bytes: 0,
        ..EmbeddedOptions::default()
    }
}

fn bad_file(file: &Path, error: &FileError) -> Failure {
    let message = format!("file \"{}\" {error}", file.display());
    match error {
        FileError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
            Failure::new(Exit::NotFound, message)
        }
        FileError::Io(_) => Failure::new(Exit::Failed, message),
        FileError::Format(_) | FileError::Unknown(_) => {
            Failure::coded(Code::BackupVersion, message)
        }
        _ => Failure::coded(Code::BackupCorrupt, message),
    }
}

fn unwritable(path: &Path, error: impl std::fmt::Display) -> Failure {
    let message = format!(
        "\"{file}\" cannot be written: {error}; check the folder, its permissions and its free \
         space",
        file = path.display()
    );
    Failure::new(Exit::Failed, message)
}

/// Renames a file and syncs its directory, so that the rename survives a power failure.
fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    std::fs::File::open(to.with_file_name("."))?.sync_all()
}
