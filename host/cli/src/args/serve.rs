//! Arguments of `serve` and of `config`.

use clap::{Args, Subcommand};
use oncue_daemon::config::{Flags, SETTINGS};
use serde::Serialize;
use serde_json::Value;

pub(crate) const EXAMPLES: &str = "\
Examples:
  oncue serve
  oncue serve --data-dir /var/lib/oncue --plugins-dir /etc/oncue/plugins
  oncue serve --listen 127.0.0.1:0 --volatile      any free port, nothing kept
  oncue serve --store postgres://oncue@db/oncue    one of several hosts

When the host serves it prints one line on stdout: \"oncue: ready on http://HOST:PORT (...)\". \
With --log-format json that is the message of a JSON line. The log is on stderr.

SIGTERM or SIGINT: the host takes no new work, lets tasks end within --shutdown-deadline, and \
ends with exit code 0. Signals within a second of the first count as one; a later one ends it \
at once, and nothing acknowledged is lost.";

pub(crate) const DOCTOR: &str = "\
Examples:
  oncue doctor
  oncue doctor --here --data-dir /var/lib/oncue --plugins-dir /etc/oncue/plugins -o json

A host that runs is asked, and looks at its own process and machine: those lines are marked \
\"host\". If none runs, or with --here, this process looks at what a start here would meet, with \
the settings given: those are marked \"here\"; run it as the user that the host will run as. \
Nothing is changed. Each line is ok, warn or fail; what to do stands below.

Exit codes: 0 nothing fails, 1 something does.";

pub(crate) const HANDOVER: &str = "\
Examples:
  oncue handover
  oncue handover --to mq-2

Ask any host of the store. The owner lets its tasks end, within its --shutdown-deadline, and then \
follows. Requests wait through the change. The command returns when the new owner serves.";

/// Arguments of `handover`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HandoverArgs {
    /// The new owner [default: the follower that lags least]
    #[arg(long, value_name = "NAME")]
    pub(crate) to: Option<String>,
}

/// Arguments of `doctor`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DoctorArgs {
    /// Look at what a start here would meet, and ask no host
    #[arg(long)]
    pub(crate) here: bool,
    /// The settings of that start.
    #[command(flatten)]
    pub(crate) settings: ServeArgs,
}

/// The settings of a host as flags. What each means stands in `config` too, with its default.
#[derive(Args, Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ServeArgs {
    /// Where the host keeps its messages and caches [default: ./data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The directory whose plugins are live [default: ./plugins]
    #[arg(long, value_name = "DIR")]
    plugins_dir: Option<String>,
    /// Where the host listens; port 0 takes any that is free [default: 127.0.0.1:7373]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// The queue manager's name, as handlers see it [default: oncue]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Memory for tasks, such as "2 GiB" [default: half of the machine's or the cgroup's]
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Fuel outstanding at a time, such as "200 G" [default: 30 s of all cores, measured]
    #[arg(long, value_name = "COUNT")]
    fuel: Option<String>,
    /// Most tasks at a time [default: by address space]
    #[arg(long, value_name = "NUMBER")]
    slots: Option<String>,
    /// Threads that run tasks [default: one for each core]
    #[arg(long, value_name = "NUMBER")]
    workers: Option<String>,
    /// What a process can ask of this host with runs-on, between commas [default: none]
    #[arg(long, value_name = "LABELS")]
    labels: Option<String>,
    /// How long a stopping host lets its tasks end [default: 30s]
    #[arg(long, value_name = "TIME")]
    shutdown_deadline: Option<String>,
    /// How long a worker may be silent before its messages go elsewhere [default: 10s]
    #[arg(long, value_name = "TIME")]
    worker_timeout: Option<String>,
    /// What becomes of a dead letter that expires: keep or delete [default: keep]
    #[arg(long, value_name = "ACTION")]
    expired_dead_letters: Option<String>,
    /// How long a plugin's file must stay the same before it is read [default: 200ms]
    #[arg(long, value_name = "TIME")]
    plugin_settle: Option<String>,
    /// How often the plugins directory is looked at, whatever the system reports [default: 5s]
    #[arg(long, value_name = "TIME")]
    plugin_rescan: Option<String>,
    /// Minisign's public keys between commas, or a file of them: plugins that none of them signed
    /// are quarantined [default: none]
    #[arg(long, value_name = "KEYS")]
    plugin_keys: Option<String>,
    /// Share a store with other hosts: postgres://USER@HOST/DATABASE [default: none]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// How long a shared store's owner may be silent before another takes over [default: 5s]
    #[arg(long, value_name = "TIME")]
    store_lease: Option<String>,
    /// This host's name among those of a shared store [default: MACHINE:PORT]
    #[arg(long, value_name = "NAME")]
    host_name: Option<String>,
    /// The URL at which the other hosts reach this one [default: where it listens]
    #[arg(long, value_name = "URL")]
    advertise: Option<String>,
    /// Free disk space below which puts are refused [default: 256 MiB]
    #[arg(long, value_name = "SIZE")]
    store_reserve: Option<String>,
    /// Disk space kept to end cleanly when the disk is full [default: 64 MiB]
    #[arg(long, value_name = "SIZE")]
    store_ballast: Option<String>,
    /// Recent commits that are kept in memory and replayed at a start [default: 128 MiB]
    #[arg(long, value_name = "SIZE")]
    store_log: Option<String>,
    /// Task records that are kept: the newest of so many bytes [default: 64 MiB]
    #[arg(long, value_name = "SIZE")]
    task_records: Option<String>,
    /// How long task records are kept at most [default: 7d]
    #[arg(long, value_name = "TIME")]
    task_records_age: Option<String>,
    /// Longest body of an HTTP request [default: 16 MiB]
    #[arg(long, value_name = "SIZE")]
    body_limit: Option<String>,
    /// A directory with a file for each secret that plugins are granted [default: none]
    #[arg(long, value_name = "DIR")]
    secrets_dir: Option<String>,
    /// Whether requests need a token: auto (when there are tokens), required or off [default: auto]
    #[arg(long, value_name = "WORD")]
    auth: Option<String>,
    /// The certificate in PEM, with its chain, to speak TLS with [default: none]
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// The key of the certificate, in PEM [default: none]
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// Connections of all clients together; two thirds may wait for messages [default: 768]
    #[arg(long, value_name = "NUMBER")]
    max_connections: Option<String>,
    /// Connections of each address [default: a quarter of all; this machine has no bound]
    #[arg(long, value_name = "NUMBER")]
    connections_per_address: Option<String>,
    /// Close a connection that is idle for this long; keep it above a proxy's [default: 120s]
    #[arg(long, value_name = "TIME")]
    idle_timeout: Option<String>,
    /// Requests a second of each identity; 0 is no limit [default: 0]
    #[arg(long, value_name = "NUMBER")]
    rate_limit: Option<String>,
    /// Speak plain HTTP with other machines: a proxy in front does TLS
    #[arg(long)]
    insecure_http: bool,
    /// Keep everything in memory: a restart loses all messages
    #[arg(long)]
    volatile: bool,
    /// Open a damaged store, dropping what is damaged
    #[arg(long)]
    accept_loss: bool,
    /// Where traces are sent: http://HOST:PORT or https://HOST:PORT of a collector of OTLP
    /// [default: off]
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Certificates in PEM that vouch for the collector, not the system's [default: none]
    #[arg(long, value_name = "FILE")]
    otlp_ca_file: Option<String>,
    /// Which part of traces that begin here is recorded, 0 to 1 [default: 1]
    #[arg(long, value_name = "SHARE")]
    otlp_ratio: Option<String>,
    /// What is logged: a level, or TARGET=LEVEL between commas [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// The form of the log on stderr: text or json [default: text]
    #[arg(long, value_name = "FORM")]
    log_format: Option<String>,
}

impl ServeArgs {
    /// The settings that were given.
    pub(crate) fn flags(&self) -> Flags {
        // Each field is named after its setting, so no second list has to repeat them.
        let given = serde_json::json!(self);
        let flag = |name: &'static str| match &given[name] {
            Value::String(text) => Some((name, text.clone())),
            Value::Bool(true) => Some((name, "true".to_owned())),
            _ => None,
        };
        SETTINGS.iter().filter_map(|it| flag(it.name)).collect()
    }
}

/// What to do with settings.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print each setting with its value and where it comes from
    Show(ServeArgs),
}
