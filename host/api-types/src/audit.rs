//! Entries of the audit log. They are also the lines of its files.

use std::net::IpAddr;

use serde_json::Value;

api_types! {
    /// An entry of the audit log.
    #[derive(Default)]
    pub struct AuditEntry {
        /// The time of the entry, in milliseconds since the Unix epoch.
        pub time: u64,
        /// The name of the caller's token. It is `local` on a host without tokens,
        /// `plugins-directory` for changes made through files, and `host` for the host's own
        /// actions. Absent for an unauthenticated request.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub identity: Option<String>,
        /// The client's IP address.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub address: Option<String>,
        /// The requested action, such as `queue-alter`, or the method and path if the route has no
        /// action name.
        pub action: String,
        /// The name of the object that was acted on, such as a queue.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub object: String,
        /// The id of the message that was acted on, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub message: Option<String>,
        /// The number of messages that were removed or moved.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub messages: Option<u64>,
        /// The new message that a resend created, as `QUEUE/ID`. Absent for other actions.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub copy: Option<String>,
        /// The digest of the plugin version that is active after a plugin change. Absent for other
        /// actions.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub digest: Option<String>,
        /// `done` on success, otherwise the error code.
        pub result: String,
        /// The HTTP status of the response.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub status: Option<u16>,
        /// The request's id.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub request_id: Option<String>,
        /// The number of denied or failed requests before this entry that were not logged because
        /// of the audit log's rate limit.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unwritten: Option<u64>,
    }

    /// A page of audit entries.
    pub struct AuditPage {
        /// The entries, oldest first.
        pub entries: Vec<Value> as Vec<AuditEntry>,
        /// The cursor from which to read the following entries.
        pub next: String,
        /// The cursor to pass as `before` to read earlier entries. Absent at the start of the log,
        /// and if the log was read forwards.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub previous: Option<String>,
        /// Whether the audit log has more entries after this page.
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
