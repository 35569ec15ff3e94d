//! The list of all settings of the host and the CLI, and the parser for their values.

use std::collections::BTreeSet;

use oncue_core::names::Label;
use oncue_core::placement::{HOST, MAX_LABELS, WORKER};
use oncue_core::quantity::{parse_millis, parse_size};

/// The value that lets the host choose a setting automatically.
const AUTO: &str = "auto";

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SettingKind {
    /// A non-empty string.
    Text,
    /// A string, where the empty string means "not set".
    OptionalText,
    /// A comma-separated list of labels.
    Labels,
    /// A network address in the form `HOST:PORT`.
    Address,
    /// One of the listed keywords.
    Word(&'static [&'static str]),
    /// A size or count such as `2 GiB`, or `auto`.
    SizeOrAuto,
    /// A size such as `64 MiB`.
    Size,
    /// A duration such as `30s`.
    Millis,
    /// A duration between one second and one day.
    Timeout,
    /// A number from 0 to 1.
    Share,
    /// `true` or `false`.
    Switch,
}

#[derive(Debug)]
pub struct Setting {
    /// The setting's key in the settings file. Its flag is `--NAME` and its variable is
    /// `ONCUE_NAME`.
    pub name: &'static str,
    /// The value used if the setting is not given.
    pub default: &'static str,
    pub(super) kind: SettingKind,
    /// The description shown in the help text and the reference page.
    pub meaning: &'static str,
}

const fn setting(
    name: &'static str,
    default: &'static str,
    kind: SettingKind,
    meaning: &'static str,
) -> Setting {
    Setting {
        name,
        default,
        kind,
        meaning,
    }
}

/// Every setting, in the order of the documentation.
pub const SETTINGS: &[Setting] = &[
    setting(
        "url",
        "http://127.0.0.1:7373",
        SettingKind::Text,
        "The host that commands talk to.",
    ),
    setting(
        "timeout",
        "30s",
        SettingKind::Millis,
        "How long a command waits for an answer.",
    ),
    setting(
        "token-file",
        "",
        SettingKind::OptionalText,
        "A file with the token that commands send.",
    ),
    setting(
        "ca-file",
        "",
        SettingKind::OptionalText,
        "Certificates that vouch for the host. None: the system's.",
    ),
    setting(
        "data-dir",
        "./data",
        SettingKind::Text,
        "Where the host keeps its messages and caches.",
    ),
    setting(
        "plugins-dir",
        "./plugins",
        SettingKind::Text,
        "The directory whose plugins are live.",
    ),
    setting(
        "listen",
        "127.0.0.1:7373",
        SettingKind::Address,
        "Where the host listens. Port 0: any.",
    ),
    setting(
        "name",
        "oncue",
        SettingKind::Text,
        "The queue manager's name, for handlers and other managers.",
    ),
    setting(
        "memory",
        AUTO,
        SettingKind::SizeOrAuto,
        "Memory for tasks. auto: half of the machine's.",
    ),
    setting(
        "fuel",
        AUTO,
        SettingKind::SizeOrAuto,
        "Fuel outstanding at a time. auto: 30 s of all cores.",
    ),
    setting(
        "slots",
        AUTO,
        SettingKind::SizeOrAuto,
        "Most tasks at a time. auto: by address space.",
    ),
    setting(
        "workers",
        AUTO,
        SettingKind::SizeOrAuto,
        "Threads that run tasks. auto: one for each core.",
    ),
    setting(
        "labels",
        "",
        SettingKind::Labels,
        "What runs-on can ask of this machine, between commas.",
    ),
    setting(
        "shutdown-deadline",
        "30s",
        SettingKind::Millis,
        "How long a stopping host lets tasks end.",
    ),
    setting(
        "worker-timeout",
        "10s",
        SettingKind::Millis,
        "How long a worker may be silent before its messages go elsewhere.",
    ),
    setting(
        "expired-dead-letters",
        "keep",
        SettingKind::Word(&["keep", "delete"]),
        "Whether a dead letter that expires is kept and marked as expired, or deleted.",
    ),
    setting(
        "plugin-settle",
        "200ms",
        SettingKind::Millis,
        "How long a plugin's file must stay the same.",
    ),
    setting(
        "plugin-rescan",
        "5s",
        SettingKind::Millis,
        "How often the plugins directory is looked at.",
    ),
    setting(
        "plugin-keys",
        "",
        SettingKind::OptionalText,
        "Keys that plugins must be signed with, or their file.",
    ),
    setting(
        "store",
        "",
        SettingKind::OptionalText,
        "The postgres:// URL of a store that hosts share. None: the data directory's own.",
    ),
    setting(
        "store-lease",
        "5s",
        SettingKind::Millis,
        "How long a shared store's owner may be silent before another takes over.",
    ),
    setting(
        "host-name",
        AUTO,
        SettingKind::OptionalText,
        "This host's name among those of a shared store. auto: MACHINE:PORT.",
    ),
    setting(
        "advertise",
        AUTO,
        SettingKind::OptionalText,
        "The URL at which the other hosts reach this one. auto: where it listens.",
    ),
    setting(
        "store-reserve",
        "256 MiB",
        SettingKind::Size,
        "Free disk space below which puts are refused.",
    ),
    setting(
        "store-ballast",
        "64 MiB",
        SettingKind::Size,
        "Disk space kept to end cleanly when it is full.",
    ),
    setting(
        "store-log",
        "128 MiB",
        SettingKind::Size,
        "Recent commits that are kept in memory and replayed at a start: 64 KiB to 4 GiB.",
    ),
    setting(
        "task-records",
        "64 MiB",
        SettingKind::Size,
        "Task records that are kept: the newest of so many bytes.",
    ),
    setting(
        "task-records-age",
        "7d",
        SettingKind::Millis,
        "How long they are kept at most.",
    ),
    setting(
        "body-limit",
        "16 MiB",
        SettingKind::Size,
        "Longest body of an HTTP request.",
    ),
    setting(
        "secrets-dir",
        "",
        SettingKind::OptionalText,
        "A directory with a file for each secret of plugins and channels.",
    ),
    setting(
        "auth",
        "auto",
        SettingKind::Word(&["auto", "required", "off"]),
        "Whether requests need a token. auto: when there are tokens.",
    ),
    setting(
        "tls-cert",
        "",
        SettingKind::OptionalText,
        "The certificate that the host speaks TLS with.",
    ),
    setting(
        "tls-key",
        "",
        SettingKind::OptionalText,
        "The key of the certificate.",
    ),
    setting(
        "max-connections",
        AUTO,
        SettingKind::SizeOrAuto,
        "Connections of all clients together. auto: 768.",
    ),
    setting(
        "connections-per-address",
        AUTO,
        SettingKind::SizeOrAuto,
        "Connections of each address. auto: a quarter of all.",
    ),
    setting(
        "idle-timeout",
        "120s",
        SettingKind::Timeout,
        "When an idle connection is closed. Keep it above that of a proxy in front.",
    ),
    setting(
        "rate-limit",
        "0",
        SettingKind::Size,
        "Requests a second of each identity. 0: no limit.",
    ),
    setting(
        "insecure-http",
        "false",
        SettingKind::Switch,
        "Speak plain HTTP with other machines: a proxy does TLS.",
    ),
    setting(
        "volatile",
        "false",
        SettingKind::Switch,
        "Keep everything in memory: a restart loses it.",
    ),
    setting(
        "accept-loss",
        "false",
        SettingKind::Switch,
        "Open a damaged store, dropping what is damaged.",
    ),
    setting(
        "otlp-endpoint",
        "off",
        SettingKind::Text,
        "Where traces are sent: http(s)://HOST:PORT of a collector, or off.",
    ),
    setting(
        "otlp-ca-file",
        "",
        SettingKind::OptionalText,
        "Certificates that vouch for the collector. None: the system's.",
    ),
    setting(
        "otlp-ratio",
        "1",
        SettingKind::Share,
        "Which part of traces that begin here is recorded.",
    ),
    setting(
        "log",
        "info",
        SettingKind::Text,
        "What is logged: a level, or TARGET=LEVEL between commas.",
    ),
    setting(
        "log-format",
        "text",
        SettingKind::Word(&["text", "json"]),
        "The form of the log on stderr.",
    ),
];

/// The parsed value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Text(String),
    Number(Option<u64>),
    Switch(bool),
}

/// Parses a setting's value. The error describes the accepted values.
pub(super) fn read(kind: SettingKind, text: &str) -> Result<Value, String> {
    match kind {
        SettingKind::Text if text.is_empty() => Err("use a text that is not empty".to_owned()),
        SettingKind::Text | SettingKind::OptionalText => Ok(Value::Text(text.to_owned())),
        SettingKind::Labels => read_labels(text).map(|_| Value::Text(text.to_owned())),
        SettingKind::Address => {
            let port = text.rsplit_once(':').filter(|(host, _)| !host.is_empty());
            match port.map(|(_, port)| port.parse::<u16>()) {
                Some(Ok(_)) => Ok(Value::Text(text.to_owned())),
                _ => Err("use HOST:PORT".to_owned()),
            }
        }
        SettingKind::Word(words) if words.contains(&text) => Ok(Value::Text(text.to_owned())),
        SettingKind::Word(words) => Err(format!("use {}", words.join(" or "))),
        SettingKind::SizeOrAuto if text == AUTO => Ok(Value::Number(None)),
        SettingKind::SizeOrAuto => match parse_size(text) {
            Ok(0) => Err(format!("use a number above 0, or {AUTO}")),
            Ok(number) => Ok(Value::Number(Some(number))),
            Err(error) => Err(format!("it {}, or use {AUTO}", error.fact())),
        },
        SettingKind::Size => match parse_size(text) {
            Ok(number) => Ok(Value::Number(Some(number))),
            Err(error) => Err(format!("it {}", error.fact())),
        },
        SettingKind::Millis => match parse_millis(text) {
            Ok(millis) => Ok(Value::Number(Some(millis))),
            Err(error) => Err(format!("it {}", error.fact())),
        },
        SettingKind::Timeout => match parse_millis(text) {
            Ok(millis @ 1_000..=86_400_000) => Ok(Value::Number(Some(millis))),
            Ok(_) => Err("use a time from 1s to 24h".to_owned()),
            Err(error) => Err(format!("it {}", error.fact())),
        },
        SettingKind::Share => match text.parse::<f64>() {
            Ok(share) if (0.0..=1.0).contains(&share) => Ok(Value::Text(text.to_owned())),
            _ => Err("use a number from 0 to 1".to_owned()),
        },
        SettingKind::Switch => match text {
            "true" | "1" => Ok(Value::Switch(true)),
            "false" | "0" => Ok(Value::Switch(false)),
            _ => Err("use true or false".to_owned()),
        },
    }
}

pub(super) fn read_labels(text: &str) -> Result<BTreeSet<Label>, String> {
    let read = |word| match word {
        HOST | WORKER => Err(format!("\"{word}\" is built in, so remove it")),
        _ => Label::new(word).map_err(|error| format!("a label {}", error.fact())),
    };
    let words = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let labels = words.map(read).collect::<Result<BTreeSet<_>, _>>()?;
    match labels.len() {
        0..=MAX_LABELS => Ok(labels),
        _ => Err(format!("use at most {MAX_LABELS} labels")),
    }
}
