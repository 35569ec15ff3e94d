//! The attributes of a channel. It is named after the queue manager that it reaches.

use core::net::IpAddr;

use super::attributes::{AttributeInfo, Change, Patch, attributes, flatten, nest};
use super::collection::{list_from_flag, read_list};
use super::fault::{Fault, Reader, list_faults};
use super::kind::{Integer, Millis, OptionalName, Switch, Text, ValueKind};
use super::layered::Layered;
use super::limits::{MAX_BACKOUT_THRESHOLD, MAX_BATCH, MAX_INTERVAL, MAX_TEXT};
use super::origin::WebOrigin;
use super::raw::Raw;
use crate::names::{MAX_NAME_LENGTH, ManagerName, PluginName, QueueName};

/// The definition of a channel. Only operators make one, so its base is empty.
pub type ChannelDefinition = Layered<ChannelPatch>;

/// The resolved attributes of a channel. [`CHANNEL_ATTRIBUTES`] has their meanings and ranges.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChannelAttributes {
    pub description: String,
    /// Hosts of the other manager: scheme, host and port, without a slash at the end.
    pub url: Vec<String>,
    /// The name of a secret; empty for no token.
    pub token_secret: String,
    /// Empty for the host's own trust.
    pub ca_file: String,
    pub insecure: bool,
    /// See [`Self::queue_for`].
    pub transmission_queue: Option<QueueName>,
    pub batch: u32,
    /// Milliseconds, as the next two.
    pub retry_delay: u64,
    pub max_retry_delay: u64,
    pub timeout: u64,
    pub full_retries: u32,
}

impl Default for ChannelAttributes {
    fn default() -> Self {
        Self {
            description: String::new(),
            url: Vec::new(),
            token_secret: String::new(),
            ca_file: String::new(),
            insecure: false,
            transmission_queue: None,
            batch: 256,
            retry_delay: 1_000,
            max_retry_delay: 30_000,
            timeout: 30_000,
            full_retries: 10,
        }
    }
}

impl ChannelAttributes {
    /// The transmission queue of the channel of that name; `None` if `to.NAME` is too long.
    #[must_use]
    pub fn queue_for(&self, channel: &ManagerName) -> Option<QueueName> {
        let named = self.transmission_queue.clone();
        named.or_else(|| QueueName::new(&format!("to.{channel}")).ok())
    }

    /// Rules between attributes. Empty when all is well.
    #[must_use]
    pub fn check(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        if self.url.is_empty() {
            faults.push(Fault::new("url", format!("is missing; use {URL_FORM}")));
        }
        for url in self
            .url
            .iter()
            .filter(|url| !self.insecure && !is_private(url))
        {
            let message = format!(
                "is \"{url}\", so token and messages would travel unencrypted; use https, or set \
                 insecure to \"on\""
            );
            faults.push(Fault::new("url", message));
        }
        let secret = &self.token_secret;
        if secret.starts_with("oncue_") || (!secret.is_empty() && PluginName::new(secret).is_err())
        {
            // Not repeated: it may be the token.
            let message = "is a token or no name; give the name of a secret that holds the token";
            faults.push(Fault::new("token-secret", message));
        }
        faults
    }
}

/// Whether a URL is encrypted or stays on this machine.
fn is_private(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else {
        return true;
    };
    let host = match rest.strip_prefix('[') {
        Some(inner) => inner.split(']').next(),
        None => rest.split(':').next(),
    };
    host.is_some_and(|host| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

const URL_FORM: &str = "a scheme, a host and a port, such as \"https://berlin.example.com:7373\"";

/// One URL, or a list of them.
struct Urls;

fn url(text: &str) -> Result<String, String> {
    let text = text.trim_end_matches('/');
    if text.contains('*') || WebOrigin::new(text).is_err() {
        // Not repeated: it may hold a password.
        return Err(format!("is not the address of a host; use only {URL_FORM}"));
    }
    Ok(text.to_ascii_lowercase())
}

impl ValueKind<Vec<String>> for Urls {
    fn accepts(&self) -> String {
        "a URL without a path, or a list of them".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<Vec<String>> {
        match raw {
            Raw::Text(text) => Some(vec![url(text).map_err(|fact| reader.fault(fact)).ok()?]),
            _ => read_list(raw, &self.accepts(), reader, url),
        }
    }

    fn write(&self, value: &Vec<String>) -> Raw {
        Raw::List(value.iter().map(Raw::text).collect())
    }

    fn read_flag(&self, text: &str) -> Raw {
        list_from_flag(text)
    }
}

const TIME: Millis = Millis {
    min: 1,
    max: MAX_INTERVAL,
};
const TEXT: Text = Text { max: MAX_TEXT };

attributes! {
    /// Some attributes of a channel: its definition, or changes to it.
    ChannelAttributes, ChannelPatch, CHANNEL_ATTRIBUTES, "a channel";
    description = description: String, "description", TEXT, "",
        "What the channel is for, for people to read.";
    url = url: Vec<String>, "url", Urls, "[]",
        "Where the other queue manager listens. Name several if it is a shared store.";
    token_secret = token_secret: String, "token-secret", Text { max: MAX_NAME_LENGTH }, "",
        "The name of the secret that holds a token of the other queue manager.";
    ca_file = ca_file: String, "ca-file", TEXT, "",
        "A PEM file with the authorities to trust. If empty, those that the host trusts.";
    insecure = insecure: bool, "insecure", Switch { yes: "on", no: "off" }, "off",
        "Whether plain HTTP is allowed to another machine.";
    transmission_queue = transmission_queue: Option<QueueName>, "transmission-queue",
        OptionalName, "",
        "Where messages wait; to.NAME if empty. It is made and deleted with the channel.";
    batch = batch: u32, "batch", Integer { min: 1, max: MAX_BATCH }, "256",
        "The most messages in a batch. A batch also ends at 4 MiB.";
    retry_delay = retry_delay: u64, "retry-delay", TIME, "1s",
        "The delay after a failed try. It doubles each time, except for a full target.";
    max_retry_delay = max_retry_delay: u64, "max-retry-delay", TIME, "30s",
        "The doubling ends here. The channel never gives up.";
    timeout = timeout: u64, "timeout", TIME, "30s",
        "How long to wait for an answer. A second is added for each 256 KiB of a batch.";
    full_retries = full_retries: u32, "full-retries",
        Integer { min: 1, max: MAX_BACKOUT_THRESHOLD }, "10",
        "How often a full target is tried again before its messages become dead letters there.";
}
