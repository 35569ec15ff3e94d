//! What the two sides tell each other in `connection.start` and `connection.start-ok`.

use oncue_core::amqp::{FieldTable, FieldValue, TableRef};

use crate::codec::methods::{ConnectionStart, ConnectionStartOk};
use crate::codec::{LongStr, RawTable};
use crate::{Exception, ReplyCode};

const MECHANISMS: &str = "PLAIN AMQPLAIN";

/// The extensions of RabbitMQ that this server implements.
const CAPABILITIES: [&str; 9] = [
    "authentication_failure_close",
    "basic.nack",
    "connection.blocked",
    "consumer_cancel_notify",
    "consumer_priorities",
    "direct_reply_to",
    "exchange_exchange_bindings",
    "per_consumer_qos",
    "publisher_confirms",
];

/// A client's user name and password.
pub struct Credentials {
    pub user: String,
    pub password: String,
}

/// The entries of a client's properties that the server uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientProperties {
    /// The name that the application gave the connection.
    pub name: Option<String>,
    /// The name and version of the client's library.
    pub library: Option<String>,
    /// Whether the client accepts `basic.cancel` from the server.
    pub accepts_cancel: bool,
    /// Whether the client accepts `connection.blocked`.
    pub accepts_blocked: bool,
}

/// Returns the `connection.start` method, which announces the server's version, capabilities and
/// login mechanisms.
pub(super) fn start() -> ConnectionStart {
    let capabilities = CAPABILITIES.map(|name| (name.to_owned(), FieldValue::Bool(true)));
    let capabilities = FieldValue::Table(FieldTable(capabilities.into()));
    let properties = [
        ("capabilities", capabilities),
        ("platform", "Rust".into()),
        ("product", "oncue".into()),
        ("version", env!("CARGO_PKG_VERSION").into()),
    ];
    let properties = properties.map(|(name, value)| (name.to_owned(), value));
    ConnectionStart {
        version_major: 0,
        version_minor: 9,
        server_properties: RawTable(FieldTable(properties.into()).encode().into()),
        mechanisms: LongStr(MECHANISMS.into()),
        locales: LongStr("en_US".into()),
    }
}

impl Credentials {
    /// Reads the credentials in the mechanism that the client chose.
    pub(super) fn of(start_ok: &ConnectionStartOk) -> Result<Self, Exception> {
        let (mechanism, response) = (start_ok.mechanism.as_str(), &start_ok.response.0[..]);
        let credentials = match mechanism {
            "PLAIN" => Self::plain(response),
            "AMQPLAIN" => Self::amqplain(response),
            _ => {
                let detail = format!(
                    "unknown authentication mechanism '{mechanism}'; use PLAIN or AMQPLAIN"
                );
                return Err(Exception::new(ReplyCode::CommandInvalid, detail));
            }
        };
        credentials.ok_or_else(|| {
            let detail = format!("the {mechanism} response has no user name and password");
            Exception::new(ReplyCode::SyntaxError, detail)
        })
    }

    /// Parses `[AUTHORISATION-ID] NUL USER NUL PASSWORD`.
    fn plain(response: &[u8]) -> Option<Self> {
        let mut parts = str::from_utf8(response).ok()?.splitn(3, '\0').skip(1);
        Some(Self {
            user: parts.next()?.to_owned(),
            password: parts.next()?.to_owned(),
        })
    }

    /// Parses an `AMQPLAIN` login response, which is a field table with the entries `LOGIN` and
    /// `PASSWORD`.
    fn amqplain(response: &[u8]) -> Option<Self> {
        let table = TableRef::new(response).ok()?;
        Some(Self {
            user: table.get("LOGIN")?.text()?,
            password: table.get("PASSWORD")?.text()?,
        })
    }
}

impl ClientProperties {
    pub(super) fn of(start_ok: &ConnectionStartOk) -> Result<Self, Exception> {
        let table = TableRef::new(&start_ok.client_properties.0).map_err(|error| {
            let detail = format!("the client's properties are malformed: {error}");
            Exception::new(ReplyCode::SyntaxError, detail)
        })?;
        let text = |name| table.get(name).and_then(|value| value.text());
        let capabilities = match table.get("capabilities") {
            Some(FieldValue::Table(capabilities)) => capabilities,
            _ => FieldTable::default(),
        };
        let has = |name: &str| matches!(capabilities.0.get(name), Some(FieldValue::Bool(true)));
        let library = text("product").map(|product| match text("version") {
            Some(version) => format!("{product} {version}"),
            None => product,
        });
        Ok(Self {
            name: text("connection_name"),
            library,
            accepts_cancel: has("consumer_cancel_notify"),
            accepts_blocked: has("connection.blocked"),
        })
    }
}
