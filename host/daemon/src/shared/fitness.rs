//! Finds out whether this host would serve properly as the owner.
//!
//! A host is unfit if most others cannot reach it, if it lacks a secret or a plugin file that
//! another host has, or if it cannot read or write its tokens. A host is also unfit if it cannot
//! synchronise the plugins that another host has. A secret or file that all hosts lack makes none
//! of them unfit, because no handover would help.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use oncue_access::audit;
use oncue_manager::Handle;
use oncue_manager::contract::hosts::unreached_note;
use oncue_manager::contract::plugin::UNSHARED;
use oncue_runtime::Secrets;
use oncue_server::{Front, Security};
use oncue_store::cluster::{Condition, HostReport, Member, Roster};
use tokio::task::block_in_place;

use crate::config::Config;
use crate::home::IN_FLIGHT_FILE;

/// A key in the active host's status report. Its value lists the names of the secrets that the
/// current configuration uses.
const NEEDED: &str = "secrets-needed";

/// A key in each host's status report. Its value lists which of the required secrets ([`NEEDED`])
/// are available on that host.
const PRESENT: &str = "secrets-present";

/// The host status key for the error that keeps a host from writing its access tokens file.
pub(super) const TOKENS_FILE: &str = "tokens-file";

/// A key in each host's status report. Its value lists the digests of the plugin files that the
/// host lacks and cannot download from the database, separated by spaces.
pub(super) const LOST_FILES: &str = "plugin-files-lost";

/// The host status key for the error that keeps a host from synchronising its plugin files.
pub(super) const SYNC_FAILURE: &str = "plugin-sync-failure";

/// How long a host may fail to synchronise its plugin files before it counts as unfit, as a
/// multiple of the store's lease duration.
const UNSYNCED_LEASES: u32 = 2;

/// The maximum number of secret names that hosts compare. This limits the size of the status that
/// each host publishes.
const MAX_SECRETS: usize = 256;

/// The maximum interval between checks of whether this host is healthy enough to take over in a
/// failover. The heartbeat interval is used if it is shorter.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The number of periodic health checks between two refreshes of the list of secrets that the
/// configuration uses.
const CHECKS_PER_READ: usize = 3;

/// How long a host may be unreachable before it counts as unhealthy, as a multiple of the store's
/// lease duration.
///
/// Hosts probe each other once per lease duration, so a value of 2 tolerates one failed probe.
const UNREACHED_LEASES: u32 = 2;

pub(super) struct Fitness {
    member: Arc<Member>,
    security: Security,
    /// The files that this host must be able to write in order to serve or to restart.
    files: [PathBuf; 2],
    secrets: Secrets,
    /// The names of the secrets that the current configuration uses, separated by spaces. The
    /// active host computes this list, and standby hosts copy it to check that they could take
    /// over.
    needed: String,
    unreached_since: Option<Instant>,
    unsynced_since: Option<Instant>,
}

impl Fitness {
    pub(super) fn new(
        config: &Config,
        member: Arc<Member>,
        security: Security,
        data: &Path,
    ) -> Self {
        Self {
            member,
            security,
            files: [
                data.join(IN_FLIGHT_FILE),
                data.join(audit::DIRECTORY).join(audit::FILE),
            ],
            secrets: Secrets::new(config.optional("secrets-dir").map(PathBuf::from)),
            needed: String::new(),
            unreached_since: None,
            unsynced_since: None,
        }
    }

    /// Periodically checks whether this host is healthy enough to be the active host, and reports
    /// the result to the other hosts.
    ///
    /// Runs until the HTTP server, `front`, is dropped.
    pub(super) async fn watch(mut self, front: Weak<Front>) {
        for round in (0..CHECKS_PER_READ).cycle() {
            let Some(handle) = front
                .upgrade()
                .map(|front| front.backend().map(oncue_manager::Handle::from))
            else {
                return;
            };
            let roster = self.member.roster().unwrap_or_default();
            // The owner raises alarms about these files instead.
            let unusable = handle
                .is_none()
                .then(|| block_in_place(|| self.unusable_file()));
            match handle {
                Some(handle) if round == 0 => self.publish_needed(&handle).await,
                Some(_) => {}
                None => self.adopt_needed(&roster),
            }
            let cause = block_in_place(|| self.cause(&roster)).or(unusable.flatten());
            if let Some(cause) = cause.as_ref().filter(|_| !self.member.is_unfit()) {
                tracing::warn!(
                    "in a failover, this host will take over the shared store only as a last \
                     resort. Cause: {cause}"
                );
            }
            self.member.report_cause(Condition::HostUnfit, cause);
            tokio::time::sleep(self.member.beat().min(MAX_PAUSE)).await;
        }
    }

    fn unusable_file(&self) -> Option<String> {
        let certificate = || self.security.tls.as_ref()?.reload_failure();
        let unwritable = |path: &PathBuf| {
            let error = OpenOptions::new().read(true).write(true).open(path).err()?;
            (error.kind() != ErrorKind::NotFound)
                .then(|| format!("this host cannot open \"{}\": {error}", path.display()))
        };
        let fault = self.security.access.fault().or_else(certificate);
        fault.or_else(|| self.files.iter().find_map(unwritable))
    }

    async fn publish_needed(&mut self, handle: &Handle) {
        let (Ok(processes), Ok(databases), Ok(channels)) = (
            handle.processes().list(None, usize::MAX).await,
            handle.databases().list().await,
            handle.channels().list(),
        ) else {
            return;
        };
        let of_processes = processes
            .iter()
            .flat_map(|it| &it.attributes.grants.secrets);
        let of_channels = channels
            .channels
            .iter()
            .map(|it| &it.attributes.token_secret);
        let databases = databases.databases.iter();
        let names: BTreeSet<_> = of_processes
            .chain(databases.map(|it| &it.attributes.password_secret))
            .chain(of_channels)
            .map(String::as_str)
            .collect();
        let names = names.into_iter().filter(|name| !name.is_empty());
        self.needed = Vec::from_iter(names.take(MAX_SECRETS)).join(" ");
        self.member.note(NEEDED, Some(self.needed.clone()));
    }

    fn adopt_needed(&mut self, roster: &Roster) {
        self.member.note(NEEDED, None);
        let mut hosts = roster.hosts.iter().map(|row| &row.report);
        let owner = hosts.find(|host| host.nonce == roster.state.lease.nonce);
        if let Some(needed) = owner.and_then(|owner| owner.notes.get(NEEDED)) {
            self.needed.clone_from(needed);
        }
    }

    fn cause(&mut self, roster: &Roster) -> Option<String> {
        let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
        let others: Vec<_> = alive
            .map(|row| &row.report)
            .filter(|host| host.nonce != self.member.nonce())
            .collect();
        let (unreached, secret) = (self.unreached(&others), self.missing_secret(&others));
        let mut own = self.member.report();
        let tokens = own.notes.remove(TOKENS_FILE);
        let file = missing_file(&own, &others);
        let unsynced = self.unsynced(own.notes.remove(SYNC_FAILURE), &others);
        unreached.or(secret).or(tokens).or(file).or(unsynced)
    }

    fn unsynced(&mut self, failure: Option<String>, others: &[&HostReport]) -> Option<String> {
        let is_synced_elsewhere = others.iter().any(|it| !it.notes.contains_key(SYNC_FAILURE));
        let Some(why) = failure.filter(|_| is_synced_elsewhere) else {
            self.unsynced_since = None;
            return None;
        };
        let since = self.unsynced_since.get_or_insert_with(Instant::now);
        (since.elapsed() >= self.member.lease() * UNSYNCED_LEASES)
            .then(|| format!("this host cannot synchronise the shared plugins: {why}"))
    }

    fn unreached(&mut self, others: &[&HostReport]) -> Option<String> {
        let key = unreached_note(self.member.nonce());
        let failures: Vec<_> = others.iter().filter_map(|it| it.notes.get(&key)).collect();
        if failures.len() * 2 <= others.len() {
            self.unreached_since = None;
            return None;
        }
        let lasted = self
            .unreached_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        let why = failures.first()?;
        (lasted >= self.member.lease() * UNREACHED_LEASES).then(|| {
            format!(
                "other hosts cannot forward requests to this host. They report: \
                {why}"
            )
        })
    }

    fn missing_secret(&self, others: &[&HostReport]) -> Option<String> {
        let (present, missing): (Vec<_>, Vec<_>) = (self.needed.split_whitespace())
            .take(MAX_SECRETS)
            .partition(|name| self.secrets.find(name).is_ok());
        self.member.note(PRESENT, Some(present.join(" ")));
        let lists = others.iter().filter_map(|host| host.notes.get(PRESENT));
        let elsewhere: BTreeSet<_> = lists.flat_map(|list| list.split_whitespace()).collect();
        let name = missing.into_iter().find(|name| elsewhere.contains(name))?;
        Some(format!(
            "the secret \"{name}\" is missing on this host, although another host has it"
        ))
    }
}

/// Returns the digests that `host` reports under [`LOST_FILES`].
pub(super) fn lost_files(host: &HostReport) -> impl Iterator<Item = &str> {
    let list = host.notes.get(LOST_FILES).map_or("", String::as_str);
    list.split_whitespace()
}

fn missing_file(own: &HostReport, others: &[&HostReport]) -> Option<String> {
    let digest = lost_files(own).find(|digest| {
        // A host of an earlier release reports a missing file only as a problem with its plugins.
        let problem = format!("{UNSHARED}plugins");
        let mut hosts = others.iter().filter(|it| !it.notes.contains_key(&problem));
        hosts.any(|host| lost_files(host).all(|lost| lost != *digest))
    })?;
    Some(format!(
        "this host lacks the plugin file with the SHA-256 digest {digest}, which is missing or \
         damaged in the database"
    ))
}
