//! Translates MQSC sender channels. A channel connects to another oncue queue manager, not to IBM
//! MQ, and is named after that manager.

use std::collections::BTreeMap;

use oncue_api_types::client::ChannelView;
use oncue_core::quantity::parse_millis;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::{items, plain};
use serde_json::Value;

use super::attributes::{Translation, quoted_name};
use super::parse::{MqscCommand, Parameter, Verb};
use super::{AttributeReport, Outcome, Report};
use crate::client::Request;
use crate::commands::{Context, channel};

/// MQSC channel keywords and the oncue attributes that they set.
pub(super) const SETS: [(&str, &str); 6] = [
    ("CONNAME", "url"),
    ("XMITQ", "transmission-queue"),
    ("BATCHSZ", "batch"),
    ("SHORTTMR", "retry-delay"),
    ("LONGTMR", "max-retry-delay"),
    ("DESCR", "description"),
];

/// The MQSC channel keywords that oncue accepts but ignores. Each entry is a space-separated list
/// of keywords and the reason for ignoring them.
const IGNORED: [(&str, &str); 12] = [
    ("CHLTYPE", "every oncue channel is a sender channel"),
    ("SHORTRTY LONGRTY", "channels retry without limit"),
    (
        "BATCHINT BATCHLIM",
        "a channel does not wait to fill a batch; it sends the messages that are already \
         waiting, up to 4 MiB per batch",
    ),
    (
        "BATCHHB HBINT KAINT DISCINT",
        "channels have no heartbeat or disconnect interval",
    ),
    (
        "SSLCIPH CERTLABL",
        "channels use HTTPS; set trusted certificates with the ca-file attribute",
    ),
    (
        "MCAUSER USERID PASSWORD",
        "a channel authenticates with an access token, not with a user id or password",
    ),
    (
        "MAXMSGL",
        "the transmission queue's maximum message length applies",
    ),
    (
        "NPMSPEED SEQWRAP",
        "persistent and non-persistent messages are sent the same way, and sequence numbers are \
         managed automatically",
    ),
    (
        "COMPHDR COMPMSG PROPCTL",
        "messages are always sent uncompressed and unchanged, whatever this attribute's value",
    ),
    ("MONCHL STATCHL", "channel statistics are always collected"),
    (
        "MCANAME MCATYPE MSGDATA RCVDATA SCYDATA SENDDATA",
        "oncue has no message channel agents or channel exits",
    ),
    (
        "DEFCDISP QSGDISP CMDSCOPE MODENAME TPNAME",
        "this attribute applies only to IBM MQ for z/OS or to SNA networks",
    ),
];

/// The MQSC channel keywords for which oncue supports only one value. Each entry holds the
/// keywords, that value, and the reason why other values are refused.
const FIXED: [(&str, &str, &str); 7] = [
    ("TRPTYPE", "TCP", "channels use TCP"),
    ("CONVERT", "NO", "bodies are never converted"),
    ("SPLPROT", "PASSTHRU", "bodies are never changed"),
    (
        "USEDLQ",
        "YES",
        "undeliverable messages always become dead letters",
    ),
    (
        "LOCLADDR",
        "",
        "the operating system chooses the local address",
    ),
    (
        "SSLPEER",
        "",
        "oncue cannot filter peers by distinguished name; the remote certificate is verified \
         against the host name only",
    ),
    (
        "MSGEXIT RCVEXIT SCYEXIT SENDEXIT",
        "",
        "oncue has no channel exits",
    ),
];

pub(super) fn meaning(parameter: &Parameter) -> Translation {
    let (keyword, text) = (parameter.keyword.as_str(), parameter.text());
    if let Some((_, name)) = SETS.iter().find(|(known, _)| *known == keyword) {
        let value = match keyword {
            _ if parameter.value.is_none() => Err("this attribute needs a value in parentheses"),
            "CONNAME" => {
                urls(text).ok_or("give both the host and the port, in quotes: 'HOST(PORT)'")
            }
            "SHORTTMR" | "LONGTMR" => match text.parse::<u32>() {
                Ok(seconds) => Ok(format!("{seconds}s")),
                Err(_) => Err("use a whole number of seconds"),
            },
            _ => Ok(text.to_owned()),
        };
        return match value {
            Ok(value) if keyword == "SHORTTMR" => {
                let why = "the delay doubles after each failure, up to max-retry-delay (LONGTMR)";
                Translation::Nearest(name, value, why)
            }
            Ok(value) => Translation::Sets(name, value),
            Err(why) => Translation::Refused(why.to_owned()),
        };
    }
    let names = |keywords: &str| keywords.split(' ').any(|known| known == keyword);
    if let Some((_, why)) = IGNORED.into_iter().find(|(keywords, _)| names(keywords)) {
        return Translation::Ignored(why.to_owned());
    }
    match FIXED.into_iter().find(|(keywords, ..)| names(keywords)) {
        Some((_, value, why)) if value == text => Translation::Ignored(why.to_owned()),
        Some((_, _, why)) => Translation::Refused(why.to_owned()),
        None => Translation::Unknown(
            "this is not a known attribute of a sender channel; remove it".to_owned(),
        ),
    }
}

/// Converts a `CONNAME` list such as `a(1),b(2)` into comma-separated HTTPS URLs.
fn urls(connections: &str) -> Option<String> {
    let url = |connection: &str| {
        let (host, port) = connection.trim().strip_suffix(')')?.split_once('(')?;
        Some(match host.trim() {
            host if host.contains(':') => format!("https://[{host}]:{port}"),
            host => format!("https://{host}:{port}"),
        })
    };
    let urls: Option<Vec<_>> = connections.split(',').map(url).collect();
    Some(urls?.join(","))
}

/// Splits an MQ channel name, which is conventionally `FROM.TO.NAME` or `TO.NAME`, into `FROM` and
/// the remote queue manager's name.
pub(super) fn split_name(name: &str) -> (Option<String>, String) {
    let split = name.rsplit_once(".TO.").map(|(from, to)| (Some(from), to));
    let split = split.or_else(|| Some((None, name.strip_prefix("TO.")?)));
    let (from, to) = split.filter(|it| !it.1.is_empty()).unwrap_or((None, name));
    (from.map(str::to_owned), to.to_owned())
}

/// The names of the form `FROM.TO.NAME` that a script has used, as `FROM` by `NAME`.
#[derive(Default)]
pub(super) struct UsedNames(BTreeMap<String, String>);

impl UsedNames {
    /// Fails if the script has already used a different MQ name for the same oncue channel. The
    /// command would otherwise change a channel that it does not name.
    pub(super) fn check(&mut self, command: &MqscCommand) -> Result<(), Failure> {
        let (Some(sender), to) = (&command.sender, &command.name) else {
            return Ok(());
        };
        if command.verb == Verb::Display {
            return Ok(());
        }
        let first = self.0.entry(to.clone()).or_insert_with(|| sender.clone());
        if first == sender {
            return Ok(());
        }
        let message = format!(
            "channels \"{first}.TO.{to}\" and \"{sender}.TO.{to}\" would both be the channel to \
             \"{to}\", because oncue has one channel for each remote queue manager; keep only one \
             of them in the script"
        );
        Err(Failure::new(Exit::Refused, message))
    }
}

/// Returns the note that is printed when an MQSC script defines a channel.
///
/// The note says that `name` is assumed to be the remote queue manager's name, and that the channel
/// still needs an access token.
pub(super) fn assumed(name: &str) -> AttributeReport {
    AttributeReport {
        outcome: Outcome::Assumed,
        attribute: format!("CHANNEL({})", quoted_name(name)),
        text: format!(
            "oncue names a channel after its remote queue manager, which is assumed to be \
             \"{name}\". The channel also needs an access token, which MQSC cannot set. Set the \
             token with \"oncue channel alter {name} --token-secret NAME\""
        ),
    }
}

/// Returns the reason why a channel command has no oncue equivalent, or `None` if it is supported.
pub(super) fn why_not(verb: Verb, name: &str, parameters: &[Parameter]) -> Option<&'static str> {
    let kind = parameters.iter().find(|it| it.keyword == "CHLTYPE");
    let is_sender = match verb {
        Verb::Define => kind.is_some_and(|kind| kind.text() == "SDR"),
        Verb::Alter => kind.is_none_or(|kind| kind.text() == "SDR"),
        _ => return None,
    };
    if !is_sender {
        return Some(
            "only sender channels, CHLTYPE(SDR), are supported; receivers and clients need no \
             channel definition, because they use an access token",
        );
    }
    name.starts_with("SYSTEM.")
        .then_some("oncue does not need IBM MQ's SYSTEM channels")
}

/// Runs an MQSC `START`, `STOP` or `PING` command on a channel.
pub(super) fn operate(
    context: &Context,
    command: &MqscCommand,
    dry_run: bool,
) -> Result<Report, Failure> {
    let name = command.name.as_str();
    let is_usual = |it: &&Parameter| {
        let given = (command.verb, it.keyword.as_str(), it.text());
        matches!(
            given,
            (Verb::Stop, "MODE", "QUIESCE" | "FORCE" | "TERMINATE")
                | (Verb::Stop, "STATUS", "STOPPED")
                | (Verb::Start | Verb::Stop, "IGNSTATE", "YES")
                | (_, "CMDSCOPE", _)
        )
    };
    if let Some(other) = command.parameters.iter().find(|it| !is_usual(it)) {
        return Ok(Report::refused(format!(
            "{} is not supported; remove it",
            other.shown()
        )));
    }
    let verb = command.verb.word().to_ascii_lowercase();
    let sentence = if dry_run {
        format!("this command would {verb} channel \"{name}\"")
    } else if command.verb == Verb::Ping {
        channel::ping(context, name)?.1
    } else {
        let view: ChannelView = context
            .client
            .read(Request::post(&["channels", name, &verb]))?;
        let detail = view.detail.map(|it| format!(": {it}")).unwrap_or_default();
        format!("the channel to \"{name}\" is {}{detail}", view.state)
    };
    let modes = command.parameters.iter().filter(|it| it.keyword == "MODE");
    let ignored = modes.map(|mode| AttributeReport {
        outcome: Outcome::Ignored,
        attribute: mode.shown(),
        text: "oncue has no stop modes; a batch in flight may still arrive after the channel is \
            stopped"
            .to_owned(),
    });
    Ok(Report {
        sentence,
        attributes: ignored.collect(),
        ..Report::default()
    })
}

/// Returns the keywords and values that `DISPLAY` shows for a channel.
pub(super) fn shown(view: &ChannelView) -> Vec<(&'static str, String)> {
    let text = |name: &str| plain(&view.attributes[name]);
    let quoted = |text: String| format!("'{}'", text.replace('\'', "''"));
    let seconds = |name: &str| {
        parse_millis(&text(name))
            .unwrap_or(0)
            .div_ceil(1_000)
            .to_string()
    };
    let connections: Vec<_> = items(&view.attributes["url"])
        .iter()
        .map(connection)
        .collect();
    let in_doubt = if view.in_doubt.is_none() { "NO" } else { "YES" };
    vec![
        ("CHANNEL", quoted_name(&view.name)),
        ("CHLTYPE", "SDR".to_owned()),
        (
            "STATUS",
            view.state.replace("idle", "inactive").to_ascii_uppercase(),
        ),
        ("INDOUBT", in_doubt.to_owned()),
        ("MSGS", view.sent_messages.to_string()),
        ("BATCHES", view.sent_batches.to_string()),
        ("CONNAME", quoted(connections.join(","))),
        ("XMITQ", quoted_name(&view.transmission_queue)),
        ("BATCHSZ", text("batch")),
        ("SHORTTMR", seconds("retry-delay")),
        ("LONGTMR", seconds("max-retry-delay")),
        ("DESCR", quoted(text("description"))),
    ]
}

/// Formats an HTTPS URL with a port as `HOST(PORT)`. Other URLs are returned unchanged.
fn connection(url: &Value) -> String {
    let url = plain(url);
    match url
        .strip_prefix("https://")
        .and_then(|it| it.rsplit_once(':'))
    {
        Some((host, port)) if !port.ends_with(']') => {
            format!("{}({port})", host.trim_matches(['[', ']']))
        }
        _ => url,
    }
}
