//! Entries of the audit log. They are also the lines of its files.

use std::net::IpAddr;

use serde_json::Value;

api_types! {
    /// An entry of the audit log.
    #[derive(Default)]
    pub struct AuditEntry {
        /// When, in milliseconds since the Unix epoch.
        pub time: u64,
        /// Whose token it was; `local` where no token is asked for, `plugins-directory` for changes
        /// by files, `host` for the host itself, nothing when the request named nobody.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub identity: Option<String>,
        /// Where the request came from.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub address: Option<String>,
        /// What was asked for, such as `queue-alter`; the method and path where the route has no
        /// name.
        pub action: String,
        /// On what.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub object: String,
        /// Which message of it, where one was meant.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub message: Option<String>,
        /// How many messages were removed or moved.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub messages: Option<u64>,
        /// The copy that a resend put, as `QUEUE/ID`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub copy: Option<String>,
        /// Of a plugin the version that serves since then, if one does.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub digest: Option<String>,
        /// `done`, or the code of the refusal.
        pub result: String,
        /// The status of the answer.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub status: Option<u16>,
        /// The request's id.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub request_id: Option<String>,
        /// The number of refused or failed requests before this one that the rate limit left out.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unwritten: Option<u64>,
    }

    /// Entries of the audit log, the oldest first.
    pub struct AuditPage {
        /// The entries.
        pub entries: Vec<Value> as Vec<AuditEntry>,
        /// The cursor of what comes after them.
        pub next: String,
        /// The cursor, for `before`, of what comes before them; left out where there is nothing,
        /// and where the log was read forwards.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub previous: Option<String>,
        /// Whether there are more already.
        pub more: bool,
    }
}

impl AuditEntry {
    /// Records who made the request, and from where.
    #[must_use]
    pub fn by(mut self, identity: Option<&str>, address: Option<IpAddr>) -> Self {
        self.identity = identity.map(str::to_owned);
        self.address = address.map(|address| address.to_canonical().to_string());
        self
    }
}
