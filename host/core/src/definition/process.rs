//! The attributes of a process definition: the WebAssembly component to run, how it is called, its
//! resource limits and its permissions (grants).

use std::collections::BTreeMap;

use super::attributes::{AttributeInfo, Change, Patch, attributes, flatten, nest};
use super::collection::{Labels, Origins, Patterns, SecretNames, TextTable};
use super::database::DatabaseNames;
use super::fault::{Fault, Reader, list_faults};
use super::kind::{
    FileName, Integer, Millis, MillisOrNever, OptionalName, Size, Text, Unit, ValueKind, Word,
};
use super::limits::{
    LOW_FUEL, LOW_MEMORY, MAX_BATCH, MAX_DEADLINE, MAX_FUEL, MAX_LOG_LIMIT, MAX_MEMORY, MAX_REUSE,
    MAX_TABLE_ELEMENTS, MAX_TASK_DEADLINE, MAX_TEXT, MAX_UNIT, MAX_WINDOW, MIN_MEMORY,
};
use super::origin::WebOrigin;
use super::pattern::Pattern;
use super::raw::Raw;
use super::socket::{SocketGrant, Sockets};
use super::words::{Recordings, Style};
use crate::exchange::ExchangeName;
use crate::labels::WORKER;
use crate::names::{DatabaseName, Label, QueueName};
use crate::quantity::{format_bytes, format_count, format_millis};
use crate::rollout::Policy;

/// The resources that a handler may access besides its own queue. Everything else is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    /// Queues that the handler may put to.
    pub put: Vec<Pattern>,
    /// Queues that the handler may get from.
    pub get: Vec<Pattern>,
    /// Queues that the handler may browse.
    pub browse: Vec<Pattern>,
    /// Exchanges that the handler may publish to.
    pub publish: Vec<Pattern>,
    /// Origins that the handler may send HTTP requests to.
    pub http: Vec<WebOrigin>,
    /// Environment variables passed to the handler.
    pub environment: BTreeMap<String, String>,
    /// Names of the secrets that the handler may read.
    pub secrets: Vec<String>,
    /// The database that the handler may use with an exactly-once guarantee. The handler's SQL
    /// changes and its queue operations commit together.
    pub database: Option<DatabaseName>,
    /// The databases that the handler may use without an exactly-once guarantee. SQL changes commit
    /// independently of the handler's queue operations, so retrying a message may repeat them.
    pub databases_at_least_once: Vec<DatabaseName>,
    /// Hosts and ports that the handler may open TCP connections to.
    pub sockets: Vec<SocketGrant>,
}

impl Grants {
    /// Returns whether the handler may put to the queue.
    #[must_use]
    pub fn may_put(&self, queue: &QueueName) -> bool {
        self.put.iter().any(|pattern| pattern.matches(queue))
    }

    /// Returns whether the handler may publish to the exchange.
    #[must_use]
    pub fn may_publish(&self, exchange: &ExchangeName) -> bool {
        let mut patterns = self.publish.iter();
        patterns.any(|pattern| pattern.matches_text(exchange.as_str()))
    }

    /// Returns whether the handler is permitted to send messages that could end up on `queue`.
    ///
    /// This is always true if the handler may publish to an exchange, because that exchange could
    /// be bound to `queue` at any time.
    #[must_use]
    pub fn may_reach(&self, queue: &QueueName) -> bool {
        self.may_put(queue) || !self.publish.is_empty()
    }

    /// Returns whether a grant lets the handler get from the queue. Its own queue needs no grant.
    #[must_use]
    pub fn may_get(&self, queue: &QueueName) -> bool {
        self.get.iter().any(|pattern| pattern.matches(queue))
    }

    /// Returns whether a grant lets the handler browse the queue. Its own queue needs no grant.
    #[must_use]
    pub fn may_browse(&self, queue: &QueueName) -> bool {
        self.browse.iter().any(|pattern| pattern.matches(queue))
    }

    /// Returns whether the handler may send a request to this scheme, host and port. A `port` of
    /// `None` means the scheme's default.
    #[must_use]
    pub fn may_request(&self, https: bool, host: &str, port: Option<u16>) -> bool {
        let mut origins = self.http.iter();
        origins.any(|origin| origin.covers(https, host, port))
    }

    /// Returns whether the handler may connect to this port of a host name or IP address.
    #[must_use]
    pub fn may_connect(&self, host: &str, port: u16) -> bool {
        let mut sockets = self.sockets.iter();
        sockets.any(|socket| socket.port() == port && socket.covers_host(host))
    }

    /// Returns whether any socket grant matches the host name, so that the handler may resolve it.
    #[must_use]
    pub fn may_resolve(&self, host: &str) -> bool {
        self.sockets.iter().any(|socket| socket.covers_host(host))
    }

    /// Returns every database that the handler may use. The transactional database, which commits
    /// together with the handler's messages, comes first.
    pub fn databases(&self) -> impl Iterator<Item = &DatabaseName> {
        self.database.iter().chain(&self.databases_at_least_once)
    }

    /// Returns whether the handler has a grant for any database.
    #[must_use]
    pub fn has_database(&self) -> bool {
        self.database.is_some() || !self.databases_at_least_once.is_empty()
    }

    /// Returns whether the handler may use HTTP, sockets or SQL.
    ///
    /// Such a handler must never be run speculatively, because discarding its result would not undo
    /// its side effects.
    #[must_use]
    pub fn reaches_outside(&self) -> bool {
        !self.http.is_empty() || !self.sockets.is_empty() || self.has_database()
    }
}

/// The attributes of a process definition, with defaults filled in. See [`PROCESS_ATTRIBUTES`] for
/// their meanings and ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessAttributes {
    /// The component's file name. If empty, the process name plus `.wasm` is used.
    pub component: String,
    /// A free-text description of the process.
    pub description: String,
    /// The interface through which the host calls the WebAssembly component.
    pub style: Style,
    /// The CPU limit for handling one message, in units of fuel (roughly, WebAssembly
    /// instructions).
    ///
    /// A handler with [`Style::Trigger`] can get many messages in one transaction, so its limit
    /// applies per transaction instead.
    pub fuel: u64,
    /// The limit on the linear memory of one WebAssembly instance, in bytes.
    pub memory: u64,
    /// The limit on the number of table elements of one WebAssembly instance.
    pub table_elements: u64,
    /// The time limit per message or unit of work, in milliseconds.
    pub deadline: u64,
    /// The time limit per task, in milliseconds.
    pub task_deadline: u64,
    /// The number of bytes kept from the end of a task's log.
    pub log_limit: u64,
    /// Where the recorded inputs of failed handler calls are kept for replay.
    pub recordings: Recordings,
    /// The maximum number of puts in one unit of work.
    pub max_puts: u32,
    /// The maximum number of open resource handles.
    pub max_handles: u32,
    /// The maximum number of messages per unit of work, for a handler that gets messages from the
    /// queue itself.
    pub max_unit: u32,
    /// The number of messages that one instance handles before it is replaced.
    pub reuse: u32,
    /// The number of messages that share one commit.
    pub batch: u32,
    /// The maximum number of messages sent at once to a task on a worker.
    pub prefetch: u32,
    /// The queue that receives the handler's output: the stdout of a command handler, or the
    /// response of an HTTP handler.
    ///
    /// If this is `None`, the output goes to the message's reply queue, or to the log if the
    /// message has none.
    pub output: Option<QueueName>,
    /// The path and query of the HTTP request that a `wasi-http` handler receives. If empty, the
    /// path is `/` followed by the queue's name.
    pub path: String,
    /// User-defined text that the handler receives when a trigger starts it. The host does not
    /// interpret the text.
    pub environment_data: String,
    /// Arbitrary text that is passed to the handler when a trigger starts it. The host does not
    /// interpret the text.
    pub user_data: String,
    /// Labels that a machine must have to run this process's tasks.
    pub runs_on: Vec<Label>,
    /// The policy for rolling out a new version of the plugin.
    pub rollout: Policy,
    /// The resources that the handler may access.
    pub grants: Grants,
    /// The values that the handler reads through `wasi:config`.
    pub config: BTreeMap<String, String>,
}

impl Default for ProcessAttributes {
    fn default() -> Self {
        Self {
            component: String::new(),
            description: String::new(),
            style: Style::Auto,
            fuel: 10_000_000_000,
            memory: 64 << 20,
            table_elements: 20_000,
            deadline: 30_000,
            task_deadline: 300_000,
            log_limit: 64 << 10,
            recordings: Recordings::Stored,
            max_puts: 10_000,
            max_handles: 10_000,
            max_unit: 10_000,
            reuse: 1,
            batch: 1,
            prefetch: 256,
            output: None,
            path: String::new(),
            environment_data: String::new(),
            user_data: String::new(),
            runs_on: Vec::new(),
            rollout: Policy::default(),
            grants: Grants::default(),
            config: BTreeMap::new(),
        }
    }
}

impl ProcessAttributes {
    /// Validates the constraints between attributes, and returns the violations.
    #[must_use]
    pub fn check(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        if self.deadline > self.task_deadline {
            let (deadline, task) = (
                format_millis(self.deadline),
                format_millis(self.task_deadline),
            );
            let message = format!(
                "is {deadline}, but must not exceed task-deadline ({task}); lower it or raise \
                 task-deadline"
            );
            faults.push(Fault::new("deadline", message));
        }
        if self.is_host_only() && self.runs_on.iter().any(|label| label.as_str() == WORKER) {
            let message = "requires both the labels \"host\" and \"worker\", but no machine has \
                both, so no task could run. Remove one of the labels, or leave runs-on empty to \
                run on any machine";
            faults.push(Fault::new("runs-on", message));
        }
        if let Some(database) = &self.grants.database
            && self.grants.databases_at_least_once.contains(database)
        {
            let message = format!(
                "lists \"{database}\", but grants.database already grants that database with \
                 exactly-once commits. A database cannot have both an exactly-once and an \
                 at-least-once grant; remove the database from one of the two attributes"
            );
            faults.push(Fault::new("grants.databases-at-least-once", message));
        }
        faults
    }

    /// Returns warnings about values that are valid but probably unintended.
    #[must_use]
    pub fn warnings(&self) -> Vec<Fault> {
        let mut warnings = Vec::new();
        if self.fuel < LOW_FUEL {
            let message = format!(
                "is {}, which is low for the CPU limit per message (roughly in WebAssembly \
                 instructions). With less than {}, a handler in an interpreted language may not \
                 finish one message. Raise the limit if tasks fail with out-of-fuel",
                format_count(self.fuel),
                format_count(LOW_FUEL)
            );
            warnings.push(Fault::new("fuel", message));
        }
        if self.memory < LOW_MEMORY {
            let message = format!(
                "is {}, which is low: with less than {}, components with a large stack or a \
                 garbage collector may not start; raise the limit if tasks fail with start-failed \
                 or over-memory",
                format_bytes(self.memory),
                format_bytes(LOW_MEMORY)
            );
            warnings.push(Fault::new("memory", message));
        }
        warnings.extend(self.time_zone_warning());
        warnings
    }

    /// Returns the minimum schema version ([`ATTRIBUTES_REVISION`]) that a machine must support to
    /// run this process.
    ///
    /// The version is higher if the process uses attributes that were added in later releases.
    #[must_use]
    pub fn revision(&self) -> u32 {
        let grants = &self.grants;
        if !grants.publish.is_empty() {
            return 2;
        }
        u32::from(grants.has_database() || !grants.sockets.is_empty() || !self.path.is_empty())
    }

    /// Returns the values as [`to_raw`](Self::to_raw) does, but omits recently added attributes
    /// that are not set. Older versions refuse a table with an attribute that they do not know.
    #[must_use]
    pub fn to_portable_raw(&self) -> Raw {
        let is_unset = |value: &Raw| *value == Raw::text("") || *value == Raw::List(Vec::new());
        let entries = self.entries().into_iter();
        nest(entries.filter(|(name, value)| !(ADDED_LATER.contains(name) && is_unset(value))))
    }

    /// Returns the component's file name, by default the process name plus `.wasm`.
    #[must_use]
    pub fn component_for(&self, process: &crate::names::ProcessName) -> String {
        if self.component.is_empty() {
            let (name, extension) = (process.as_str(), ".wasm");
            String::with_capacity(name.len() + extension.len()) + name + extension
        } else {
            self.component.clone()
        }
    }
}

/// The current schema version of [`ProcessAttributes`].
///
/// Each worker reports the version that it supports. A task is not sent to a worker that is too old
/// to understand the attributes of the task's process.
pub const ATTRIBUTES_REVISION: u32 = 2;

/// The names of the newer process attributes, which older versions of oncue may not recognise.
const ADDED_LATER: [&str; 5] = [
    "path",
    "grants.database",
    "grants.databases-at-least-once",
    "grants.sockets",
    "grants.publish",
];

/// The parser for the `path` attribute, which is an HTTP path with an optional query. An empty
/// string selects the default path.
struct RequestPath;

impl ValueKind<String> for RequestPath {
    fn accepts(&self) -> String {
        "a percent-encoded path that starts with /, such as \"/hooks/orders?v=2\"".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<String> {
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte);
        match raw {
            Raw::Text(text)
                if (text.is_empty() || text.starts_with('/'))
                    && text.len() <= MAX_TEXT
                    && text.bytes().all(is_allowed) =>
            {
                Some(text.clone())
            }
            _ => self.refuse(raw, reader),
        }
    }

    fn write(&self, value: &String) -> Raw {
        Raw::text(value.as_str())
    }
}

const TEXT: Text = Text { max: MAX_TEXT };
const UNIT_COUNT: Integer = Integer {
    min: 1,
    max: MAX_UNIT,
};

attributes! {
    /// A partial set of process attributes, holding only the values that a manifest or an operator
    /// has set or is changing.
    ProcessAttributes, ProcessPatch, PROCESS_ATTRIBUTES, "a process";

    component = component: String, "component", FileName, "",
        "The component's file in the plugins directory. If empty, the manifest's file name is \
         used, with the extension changed to .wasm.";
    description = description: String, "description", TEXT, "",
        "A free-text description of the process.";
    style = style: Style, "style", Word, "auto",
        "The interface through which the host calls the component. A message handler is called \
         once per message, a trigger handler gets messages itself, and a command reads one message \
         from stdin. With auto, the host detects the style from the component's exports.";
    fuel = fuel: u64, "fuel", Size { unit: Unit::Count, min: 1, max: MAX_FUEL }, "10 G",
        "The CPU limit per message. One unit of fuel is about one WebAssembly instruction. The \
         suffixes K, M, G and T mean thousand, million, billion and trillion.";
    memory = memory: u64, "memory", Size { unit: Unit::Bytes, min: MIN_MEMORY, max: MAX_MEMORY },
        "64 MiB", "The maximum WebAssembly linear memory of one handler instance.";
    table_elements = table_elements: u64, "table-elements",
        Integer { min: 1, max: MAX_TABLE_ELEMENTS }, "20000",
        "The maximum number of WebAssembly table elements in one handler instance.";
    deadline = deadline: u64, "deadline", Millis { min: 1, max: MAX_DEADLINE }, "30s",
        "The time limit for handling one message, including time spent waiting.";
    task_deadline = task_deadline: u64, "task-deadline", Millis { min: 1, max: MAX_TASK_DEADLINE },
        "5m", "The time limit for one task to handle all of its messages.";
    log_limit = log_limit: u64, "log-limit",
        Size { unit: Unit::Bytes, min: 0, max: MAX_LOG_LIMIT }, "64 KiB",
        "How much of a task's log and stderr is kept. Older output is dropped first.";
    recordings = recordings: Recordings, "recordings", Word, "stored",
        "Where recordings are kept. A recording holds the inputs of a failed handler call, for \
         use with oncue replay. Stored recordings remain after a restart and after the message \
         is removed.";
    max_puts = max_puts: u32, "max-puts", Integer { min: 0, max: MAX_UNIT }, "10000",
        "How many messages one unit of work may put.";
    max_handles = max_handles: u32, "max-handles", UNIT_COUNT, "10000",
        "How many resource handles a handler may hold at a time.";
    max_unit = max_unit: u32, "max-unit", UNIT_COUNT, "10000",
        "How many messages a handler may get in one unit of work (transaction). Applies to \
         handlers with style=trigger, which get messages from the queue themselves.";
    reuse = reuse: u32, "reuse", Integer { min: 1, max: MAX_REUSE }, "1",
        "How many messages one handler instance handles before it is replaced. An instance always \
         finishes its batch, even if the batch attribute is higher than this limit. Reuse is \
         faster, but state may leak from one message to the next.";
    batch = batch: u32, "batch", Integer { min: 1, max: MAX_BATCH }, "1",
        "The maximum number of messages that are committed together. Applies to message-style \
         handlers.";
    prefetch = prefetch: u32, "prefetch", Integer { min: 1, max: 256 }, "256",
        "The maximum number of messages that the host sends ahead to a handler on a remote worker. \
         A slow handler gets fewer. A handler that may have external side effects (through an \
         HTTP, socket or database grant) gets one message at a time.";
    output = output: Option<QueueName>, "output", OptionalName, "",
        "The queue that receives the handler's output as a message. The output is stdout with \
         style=command, and the HTTP response with style=wasi-http. If no queue is named, the \
         output goes to the message's reply queue, or to the log if there is no reply queue.";
    path = path: String, "path", RequestPath, "",
        "The path and query of the HTTP request that the handler receives. Applies to the \
         wasi-http style.";
    environment_data = environment_data: String, "environment-data", TEXT, "",
        "Free text that is passed to the handler in the trigger message.";
    user_data = user_data: String, "user-data", TEXT, "",
        "Free text that is passed to the handler in the trigger message.";
    runs_on = runs_on: Vec<Label>, "runs-on", Labels, "[]",
        "Tasks run only on machines that have all of these labels. Every machine has its own name \
         as a label, and either \"host\" or \"worker\". An empty list allows any machine.";
    rollout_share = rollout.share: u8, "rollout.share", Integer { min: 0, max: 100 }, "0",
        "The percentage of messages that a new version of the plugin gets during its rollout, \
         before it replaces the current version. A version that is deployed while the value is 0 \
         replaces the current version immediately. Setting 0 while a rollout is in progress pauses \
         that rollout.";
    rollout_messages = rollout.messages: u32, "rollout.messages", UNIT_COUNT, "100",
        "How many messages a new version must handle before it is promoted.";
    rollout_time = rollout.time: Option<u64>, "rollout.time",
        MillisOrNever { min: 0, max: MAX_WINDOW }, "5m",
        "How long a new version must run before it is promoted. If the value is never, only an \
         operator can promote the version.";
    rollout_failures = rollout.failures: u32, "rollout.failures", UNIT_COUNT, "3",
        "A new version is rolled back after it fails on this many messages that the old version \
         then handles successfully. If the old version also has failures, the new version's \
         failure rate must be significantly higher as well.";
    grants_put = grants.put: Vec<Pattern>, "grants.put", Patterns, "[]",
        "Queues the handler may put to.";
    grants_get = grants.get: Vec<Pattern>, "grants.get", Patterns, "[]",
        "Queues that the handler may get messages from, in addition to the queue that it serves.";
    grants_browse = grants.browse: Vec<Pattern>, "grants.browse", Patterns, "[]",
        "Queues that the handler may browse, in addition to the queue that it serves.";
    grants_http = grants.http: Vec<WebOrigin>, "grants.http", Origins, "[]",
        "Origins (scheme, host and port) that the handler may call over HTTP. A leading *. \
         matches any subdomain.";
    grants_environment = grants.environment: BTreeMap<String, String>, "grants.environment",
        TextTable { environment: true }, "{}",
        "Environment variables the handler sees. It sees no others.";
    grants_secrets = grants.secrets: Vec<String>, "grants.secrets", SecretNames, "[]",
        "The names of the secrets that the handler may read. The secrets are available through \
         wasi:config and as environment variables.";
    grants_database = grants.database: Option<DatabaseName>, "grants.database", OptionalName, "",
        "The database that the handler may use with an exactly-once guarantee. The database \
         transaction and the handling of the message commit together.";
    grants_databases_at_least_once = grants.databases_at_least_once: Vec<DatabaseName>,
        "grants.databases-at-least-once", DatabaseNames, "[]",
        "Databases that the handler may use without the exactly-once guarantee. A retry of a \
         message may repeat a transaction that has already committed there.";
    grants_sockets = grants.sockets: Vec<SocketGrant>, "grants.sockets", Sockets, "[]",
        "Hosts and ports that the handler may open TCP connections to. Data sent over these \
         connections is not part of the unit of work.";
    grants_publish = grants.publish: Vec<Pattern>, "grants.publish", Patterns, "[]",
        "Exchanges the handler may publish to. A publish reaches all queues that are bound to the \
         exchange.";
    config = config: BTreeMap<String, String>, "config", TextTable { environment: false }, "{}",
        "Values that the handler reads through wasi:config.";
}
