//! Converts a test case's input into the puts, definitions and state that the queue manager needs.
//! All problems in the input are reported together.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use oncue_core::amqp::{EXCHANGE, Properties, Publication, ROUTING_KEY, USER_ID};
use oncue_core::definition::{
    Change, Layered, Patch as _, ProcessAttributes, ProcessPatch, QueueAttributes, QueuePatch, Raw,
    Retry, TriggerType,
};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::put;
use oncue_runtime::plugin::SinglePlugin;
use oncue_terminal::properties::property_pairs;

use super::case::{Fields, Input};
use super::responses::Sources;

/// The queue manager's time in a test, 2026-01-01T00:00:00Z. The clock stands still while a handler
/// runs, so that put times are the same in every run.
pub(super) const TEST_TIME: Timestamp = Timestamp(1_767_225_600_000);

/// The minimum number of delivery attempts (`backout-threshold`) in a test run with an injected
/// fault. It keeps the fault from dead-lettering a message before the message can be retried.
const MIN_ATTEMPTS: u32 = 10;

/// A very short retry delay, in milliseconds. A test uses it to retry failed messages without also
/// delivering messages that the handler put with a delay.
pub(super) const QUICK_RETRY: u64 = 1;

/// The input queue of a test run if the manifest lists only output queues.
const SEPARATE_INPUT: &str = "test-input";

/// The validated input of one test run: messages, definitions and initial state.
#[derive(Clone, Debug)]
pub(super) struct Job {
    /// The queue that triggers the handler.
    pub(super) queue: QueueName,
    /// The attributes that the plugin's manifest sets for the queue under test.
    pub(super) base: QueuePatch,
    /// The queue attributes that the test case or the test runner sets, overriding the manifest.
    pub(super) overrides: QueuePatch,
    /// The process attributes that the test case or the test runner sets, overriding the manifest.
    pub(super) process: ProcessPatch,
    /// The input messages, in order.
    pub(super) puts: Vec<PutRequest>,
    /// The plugin's key-value state before the run.
    pub(super) state: BTreeMap<String, Bytes>,
    /// The canned replies to the handler's requests. Each key is a queue that receives requests,
    /// and its replies are sent in order.
    pub(super) replies: BTreeMap<QueueName, Vec<(Bytes, PutOptions)>>,
    /// The other queues that the test run needs, besides the queue that triggers the handler.
    pub(super) queues: BTreeSet<QueueName>,
    /// The initial time of the queue manager's clock.
    pub(super) time: Timestamp,
    /// Where the handler's HTTP and SQL responses come from.
    pub(super) sources: Sources,
}

impl Job {
    /// Validates a test case's input and converts it to the setup for a test run. Paths of body
    /// files are relative to `folder`.
    ///
    /// # Errors
    /// Returns one message for each problem in the input.
    pub(super) fn new(
        input: &Input,
        folder: &Path,
        plugin: &SinglePlugin,
        time: Timestamp,
    ) -> Result<Self, Vec<String>> {
        let mut faults = Vec::new();
        let served = &plugin.definitions.queues;
        let default = || default_queue(served, &plugin.attributes);
        let queue = input.queue.clone().unwrap_or_else(default);
        let base = served.iter().find(|(name, _)| *name == queue);
        let base = base.map(|(_, patch)| patch.clone()).unwrap_or_default();
        let mut job = Self {
            overrides: QueuePatch::default(),
            process: ProcessPatch::default(),
            puts: Vec::new(),
            state: BTreeMap::new(),
            replies: BTreeMap::new(),
            queues: BTreeSet::new(),
            time,
            sources: Sources::new(None, folder.to_path_buf()),
            queue,
            base,
        };
        job.read_messages(input, folder, &mut faults);
        job.read_state(input, folder, &mut faults);
        job.read_trigger(&input.trigger, &mut faults);
        job.read_config(input, plugin, &mut faults);
        job.find_queues(plugin);
        if faults.is_empty() {
            Ok(job)
        } else {
            Err(faults)
        }
    }

    /// Returns the effective attributes of the queue under test.
    pub(super) fn attributes(&self) -> QueueAttributes {
        let mut layers = Layered::from_manifest(self.base.clone());
        layers.alter(&self.overrides);
        layers.resolve()
    }

    /// Returns a copy of this test setup that allows more delivery attempts per message, so that an
    /// injected fault cannot dead-letter a message.
    pub(super) fn with_spare_attempts(&self) -> Self {
        let mut job = self.clone();
        let threshold = self.attributes().backout_threshold.max(MIN_ATTEMPTS);
        job.set_queue("backout-threshold", &threshold.to_string());
        job
    }

    /// Returns a copy of this test setup in which every retry delay is at most [`QUICK_RETRY`].
    pub(super) fn with_quick_retries(&self) -> Self {
        let (mut job, attributes) = (self.clone(), self.attributes());
        for (name, delay) in [
            ("retry.initial", attributes.retry.initial),
            ("retry.max", attributes.retry.max),
            ("backoff.initial", attributes.backoff.initial),
            ("backoff.max", attributes.backoff.max),
        ] {
            job.set_queue(name, &format!("{}ms", delay.min(QUICK_RETRY)));
        }
        job
    }

    /// Returns a copy of this test setup with a different fuel limit per message.
    pub(super) fn with_fuel(&self, fuel: u64) -> Self {
        let mut job = self.clone();
        job.process.merge(&fuel_patch(fuel));
        job
    }

    pub(super) fn set_queue(&mut self, name: &str, value: &str) {
        let flags = [(name.to_owned(), value.to_owned())];
        let patch = QueuePatch::parse_flags(&flags).expect("an attribute that there is");
        self.overrides.merge(&patch);
    }

    fn read_messages(&mut self, input: &Input, folder: &Path, faults: &mut Vec<String>) {
        for (index, message) in input.messages.iter().enumerate() {
            let mut fault = |text: String| faults.push(format!("\"messages[{index}]\" {text}"));
            let body = message.body.bytes(folder);
            let options = options(&message.fields);
            match (body, options) {
                (Ok(body), Ok(options)) => self.puts.push(PutRequest {
                    queue: message.queue.clone().unwrap_or_else(|| self.queue.clone()),
                    body,
                    options,
                }),
                (body, options) => {
                    body.err().into_iter().for_each(&mut fault);
                    options.err().into_iter().flatten().for_each(&mut fault);
                }
            }
        }
        for (index, reply) in input.replies.iter().enumerate() {
            let fields = Fields {
                content_type: reply.content_type.clone(),
                properties: reply.properties.clone(),
                ..Fields::default()
            };
            let mut fault = |text: String| faults.push(format!("\"replies[{index}]\" {text}"));
            match (reply.body.bytes(folder), options(&fields)) {
                (Ok(body), Ok(options)) => {
                    let answers = self.replies.entry(reply.queue.clone()).or_default();
                    answers.push((body, options));
                }
                (body, options) => {
                    body.err().into_iter().for_each(&mut fault);
                    options.err().into_iter().flatten().for_each(&mut fault);
                }
            }
        }
    }

    fn read_state(&mut self, input: &Input, folder: &Path, faults: &mut Vec<String>) {
        for (key, value) in &input.state {
            match value.bytes(folder) {
                Ok(bytes) => {
                    self.state.insert(key.clone(), bytes);
                }
                Err(text) => faults.push(format!("\"state.{key}\" {text}")),
            }
        }
    }

    fn read_trigger(&mut self, trigger: &Raw, faults: &mut Vec<String>) {
        let given = match trigger {
            Raw::Null => Raw::Table(Vec::new()),
            Raw::Table(entries) => Raw::Table(entries.clone()),
            word => Raw::Table(vec![("trigger".to_owned(), word.clone())]),
        };
        match QueuePatch::parse(&given) {
            Ok(patch) => self.overrides.merge(&patch),
            Err(found) => {
                faults.extend(found.iter().map(|fault| format!("\"trigger\": {fault}")));
            }
        }
        // One task at a time, so that the order of puts is the same in every run.
        self.set_queue("max-tasks", "1");
        // A case tests the handler, so the handler must get all of the case's messages and no
        // others.
        self.set_queue("target.rate", "unlimited");
        self.set_queue("target.breaker", "off");
        self.set_queue("receives-alarms", "off");
        if self.attributes().trigger == TriggerType::None {
            self.set_queue("trigger", "first");
        }
        // With fewer messages than the trigger depth, the handler would never start.
        let here = |put: &&PutRequest| put.queue == self.queue;
        let count = self.puts.iter().filter(here).count() as u64;
        if self.attributes().trigger_depth > count && count > 0 {
            self.set_queue("trigger-depth", &count.to_string());
        }
    }

    fn read_config(&mut self, input: &Input, plugin: &SinglePlugin, faults: &mut Vec<String>) {
        if input.config.is_empty() {
            return;
        }
        let mut config = plugin.attributes.config.clone();
        config.extend(input.config.clone());
        let pairs = config
            .into_iter()
            .map(|(name, value)| (name, Raw::Text(value)));
        let table = Raw::Table(vec![("config".to_owned(), Raw::Table(pairs.collect()))]);
        match ProcessPatch::parse(&table) {
            Ok(patch) => self.process.merge(&patch),
            Err(found) => faults.extend(found.iter().map(|fault| format!("\"config\": {fault}"))),
        }
    }

    /// Works out which queues the test run must define. These are the queues named in the plugin's
    /// grants, and in the test's replies, messages and attributes.
    ///
    /// A wildcard grant names no queue. A queue that matches it is defined later, when the handler
    /// first uses it.
    fn find_queues(&mut self, plugin: &SinglePlugin) {
        let grants = &plugin.attributes.grants;
        let granted = grants.put.iter().chain(&grants.get).chain(&grants.browse);
        let mut queues: BTreeSet<QueueName> = granted
            .filter_map(|pattern| QueueName::new(pattern.as_str()).ok())
            .collect();
        queues.extend(self.replies.keys().cloned());
        queues.extend(self.puts.iter().map(|put| put.queue.clone()));
        let reply_to = |put: &PutRequest| put.options.reply_to.clone();
        queues.extend(self.puts.iter().filter_map(reply_to));
        queues.extend(self.attributes().backout_queue);
        queues.extend(plugin.attributes.output.clone());
        queues.remove(&self.queue);
        queues.retain(|queue| !queue.is_reserved());
        self.queues = queues;
    }
}

/// Returns the queue for input that names none.
///
/// A queue with `trigger = "none"` is chosen only if the handler cannot put to it. A test run
/// triggers its input queue, so the handler would otherwise consume its own output.
fn default_queue(served: &[(QueueName, QueuePatch)], process: &ProcessAttributes) -> QueueName {
    let no_trigger = Some(Change::Set(TriggerType::None));
    let is_output =
        |name: &QueueName| process.grants.may_put(name) || process.output.as_ref() == Some(name);
    let triggered = served.iter().find(|(_, patch)| patch.trigger != no_trigger);
    match triggered.or_else(|| served.iter().find(|(name, _)| !is_output(name))) {
        Some((name, _)) => name.clone(),
        None => QueueName::new(SEPARATE_INPUT).expect("a valid queue name"),
    }
}

/// Returns a patch that sets a process's fuel limit per message.
pub(super) fn fuel_patch(fuel: u64) -> ProcessPatch {
    let fuel = i64::try_from(fuel.max(1)).unwrap_or(i64::MAX);
    let table = Raw::Table(vec![("fuel".to_owned(), Raw::Integer(fuel))]);
    ProcessPatch::parse(&table).expect("fuel within its bounds")
}

/// Returns a patch that sets a queue's retry delays.
pub(super) fn retry_patch(retry: Retry) -> QueuePatch {
    let flags = [
        ("retry.initial", format!("{}ms", retry.initial)),
        ("retry.max", format!("{}ms", retry.max)),
        ("retry.jitter", retry.jitter.to_string()),
    ];
    let flags = flags.map(|(name, value)| (name.to_owned(), value));
    QueuePatch::parse_flags(&flags).expect("delays within their bounds")
}

/// Returns the publication of a test message that names its publisher, exchange or routing key. A
/// put drops those plain properties, so the message must look like one that was published.
fn publication(properties: &[(String, String)]) -> Option<Publication> {
    let named = |wanted: &str| {
        let (_, value) = properties.iter().find(|(name, _)| name == wanted)?;
        Some(value.as_str())
    };
    let key = named(ROUTING_KEY);
    // A handler sees no routing key on a message from the default exchange.
    let exchange = named(EXCHANGE).or(key.and(Some("amq.direct")));
    let key = key.unwrap_or_default();
    let Some(user) = named(USER_ID) else {
        return Publication::routed(exchange?, key).ok();
    };
    let basic = Properties {
        user_id: Some(user.as_bytes()).filter(|it| u8::try_from(it.len()).is_ok()),
        ..Properties::default()
    };
    Publication::new(exchange.unwrap_or_default(), key, &basic.encode()).ok()
}

/// Validates a test message's header fields and converts them to put options.
fn options(fields: &Fields) -> Result<PutOptions, Vec<String>> {
    let mut faults = Vec::new();
    let reply_to = fields.reply_to.as_deref().map(QueueName::new);
    let reply_to = reply_to.transpose().unwrap_or_else(|error| {
        faults.push(format!("has an invalid reply-to: {error}"));
        None
    });
    let properties = property_pairs(&fields.properties).unwrap_or_else(|text| {
        faults.push(text);
        Vec::new()
    });
    let amqp = publication(&properties);
    let options = PutOptions {
        correlation_id: fields.correlation_id.clone(),
        reply_to,
        group: fields.group.clone(),
        group_sequence: fields.group_sequence,
        priority: fields.priority,
        persistent: None,
        content_type: fields.content_type.clone(),
        properties,
        delay: fields.delay,
        expiry: fields.expiry,
        idempotency_key: None,
        restarts_hops: false,
        inherits_expiry: false,
        is_repeat_only: false,
        allows_copy_key: false,
        is_edited_copy: false,
        copied_from: None,
        amqp,
    };
    let found = put::faults(&options);
    faults.extend(
        found
            .iter()
            .map(|fault| format!("has an invalid field: {fault}")),
    );
    if faults.is_empty() {
        Ok(options)
    } else {
        Err(faults)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untriggered_output_queue_is_never_the_default_input() {
        let raw = |json: &str| serde_json::from_str::<Raw>(json).expect("JSON");
        for (process, trigger, wanted) in [
            (r#"{"grants": {"put": ["out"]}}"#, "none", SEPARATE_INPUT),
            (r#"{"output": "out"}"#, "none", SEPARATE_INPUT),
            (r#"{"grants": {"put": ["out"]}}"#, "first", "out"),
            ("{}", "none", "out"),
        ] {
            let process = ProcessAttributes::parse(&raw(process)).expect("valid");
            let patch = QueuePatch::parse_flags(&[("trigger".to_owned(), trigger.to_owned())]);
            let served = [(
                QueueName::new("out").expect("a name"),
                patch.expect("valid"),
            )];
            assert_eq!(default_queue(&served, &process).as_str(), wanted);
        }
    }
}
