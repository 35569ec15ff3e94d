//! Arguments of `backup` and `restore`.

use std::path::PathBuf;

use clap::Args;

use super::token::DataArgs;

const BACKUP: &str = "\
Examples:
  oncue backup monday.backup                      of the running host; needs the role admin
  oncue backup monday.backup --data-dir ./data    of a stopped host
  oncue backup - | gzip > monday.backup.gz
  oncue backup --list                             those under way; --cancel ID ends one

In it, as of one moment: persistent messages in every state, leases, idempotency keys, the state \
of plugins, definitions, pauses, open circuits, rollbacks, rollouts, positions of schedules and \
records of failed tasks. It is not encrypted.

Not in it: non-persistent messages, plugin files and their kept versions, tokens, secrets, \
settings and the audit log.

On a shared store, --data-dir saves the host's own copy, which may lack the newest commits. Use it \
only when the database is lost.

FILE appears only when it is whole. If a backup of a running host is interrupted, the same command \
goes on from FILE.partial within ten minutes, and begins again later.";

const RESTORE: &str = "\
Examples:
  oncue restore monday.backup --check
  oncue restore monday.backup --data-dir ./data    as the host's user, then: oncue serve
  oncue restore monday.backup --store postgres://oncue@db/oncue
  gunzip < monday.backup.gz | oncue restore -

The data directory or database must hold no store. Messages keep their ids, and new ones get ids \
that the old host never gives. What was handled since the backup is handled again.";

/// Arguments of `backup`.
#[derive(Args, Debug)]
#[command(after_long_help = BACKUP)]
pub(crate) struct BackupArgs {
    /// The file to write; - is stdout
    #[arg(value_name = "FILE", required_unless_present_any = ["list", "cancel"])]
    pub(crate) file: Option<PathBuf>,
    /// Read this data directory of a stopped host, and ask no host
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Replace FILE once the new backup is whole
    #[arg(long)]
    pub(crate) force: bool,
    /// List the backups that the running host holds
    #[arg(long, conflicts_with_all = ["file", "data_dir", "force", "cancel"])]
    pub(crate) list: bool,
    /// Cancel an abandoned backup, so that the host can reuse its disk space
    #[arg(long, value_name = "ID", conflicts_with_all = ["file", "data_dir", "force"])]
    pub(crate) cancel: Option<String>,
}

/// Arguments of `restore`.
#[derive(Args, Debug)]
#[command(after_long_help = RESTORE)]
pub(crate) struct RestoreArgs {
    /// The backup; - is stdin
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) data: DataArgs,
    /// Restore into this shared store, which no host has used; the data directory lends the room
    #[arg(long, value_name = "URL", conflicts_with = "check")]
    pub(crate) store: Option<String>,
    /// Restore nothing; check that the file is intact and that a host could start from it
    #[arg(long)]
    pub(crate) check: bool,
}
