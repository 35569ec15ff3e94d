//! Helpers that find out what happened to a message as an operator would, from task records, dead
//! letters and `explain`. Also deploys samples with modified manifests.

use std::path::Path;

use oncue_artifacts::Artifact;
use serde_json::{Value, json};

use crate::host::{Dirs, Host};
use crate::wait::until;

/// The maximum number of task records in one response.
const MAX_RECORDS: u32 = 1000;

/// The name of the default dead-letter queue.
pub const DEAD_LETTERS: &str = "oncue.dead-letter";

/// Returns the sample with this name.
pub fn sample(name: &str) -> &'static Artifact {
    let mut samples = oncue_artifacts::ALL.iter();
    samples
        .find(|sample| sample.name == name)
        .unwrap_or_else(|| panic!("no sample {name:?}"))
}

/// Returns a sample's manifest with `changes` applied. Each text to replace must occur in it.
pub fn manifest(sample: &Artifact, changes: &[(&str, &str)]) -> String {
    let path = sample.manifest.expect("the sample has a manifest");
    let mut text = std::fs::read_to_string(path).expect("the manifest is read");
    for (from, to) in changes {
        assert!(text.contains(from), "{path} has no {from:?}");
        text = text.replace(from, to);
    }
    text
}

impl Dirs {
    /// Runs a command on the data directory, and returns its exit code and combined output.
    pub fn offline(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_oncue"));
        let output = command
            .args(arguments)
            .arg("--data-dir")
            .arg(self.data())
            .output()
            .expect("the binary runs");
        let text = [output.stdout, output.stderr].concat();
        (
            output.status.code().unwrap_or(-1),
            String::from_utf8_lossy(&text).into_owned(),
        )
    }

    /// Atomically writes a file into the plugins directory.
    pub fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        let partial = self.plugins().join(format!(".{name}.partial"));
        std::fs::write(&partial, text).expect("the file is written");
        std::fs::rename(&partial, self.plugins().join(name)).expect("the file is renamed");
    }

    /// Deploys a sample as `name`, with `changes` applied to its manifest.
    pub fn drop_as(&self, name: &str, sample: &Artifact, changes: &[(&str, &str)]) {
        self.write(&format!("{name}.toml"), manifest(sample, changes));
        self.copy(Path::new(sample.component), &format!("{name}.wasm"));
    }

    /// Removes a file from the plugins directory.
    pub fn remove(&self, name: &str) {
        std::fs::remove_file(self.plugins().join(name)).expect("the file is removed");
    }
}

impl Host {
    /// Defines a queue without a trigger.
    pub fn define_plain(&self, queue: &str) {
        self.define(queue, json!({"trigger": "none"}));
    }

    /// Puts several messages in one unit of work, and returns their ids.
    pub fn put_together(&self, queue: &str, bodies: &[&str]) -> Vec<String> {
        let puts: Vec<Value> = bodies
            .iter()
            .map(|body| json!({"queue": queue, "body": body}))
            .collect();
        let answer = self.send_json("POST", "/v1/units", &json!({"puts": puts}));
        assert!(
            answer.status < 300,
            "{}",
            String::from_utf8_lossy(&answer.body)
        );
        let answer = answer.json();
        let puts = answer["puts"].as_array().expect("puts").iter();
        puts.map(|put| put["id"].as_str().expect("an id").to_owned())
            .collect()
    }

    /// Returns a queue's most recent task records, oldest first.
    pub fn records(&self, queue: &str) -> Vec<Value> {
        let path = format!("/v1/tasks?queue={queue}&max={MAX_RECORDS}");
        let answer = self.get(&path).expect(200).json();
        let mut records = answer.as_array().expect("a list").clone();
        records.reverse();
        records
    }

    /// Waits for the first task that received `message` to end, and returns its record.
    pub fn record_of(&self, queue: &str, message: &str) -> Value {
        let mut found = Value::Null;
        until(
            &format!("a task of {queue} to end that had {message}"),
            || {
                let records = self.records(queue);
                let record = records.into_iter().find(|record| has(record, message));
                found = record.unwrap_or_default();
                !found["outcome"].is_null()
            },
        );
        found
    }

    /// Waits for a task with an id above `after` to end, and returns the first such record.
    pub fn ended_after(&self, queue: &str, after: u64) -> Value {
        let mut found = Value::Null;
        until(&format!("a task of {queue} after {after} to end"), || {
            let records = self.records(queue);
            let mut newer = records.into_iter().filter(|record| task(record) > after);
            found = newer
                .find(|record| !record["outcome"].is_null())
                .unwrap_or_default();
            !found.is_null()
        });
        found
    }

    /// Waits until `message` is dead-lettered, and returns its dead-letter header.
    pub fn dead_letter(&self, message: &str) -> Value {
        let mut found = Value::Null;
        until(&format!("{message} in the dead-letter queue"), || {
            let letters = self.browse(DEAD_LETTERS).into_iter();
            let letter = letters.into_iter().find(|letter| letter["id"] == message);
            found = letter.unwrap_or_default()["dead-letter"].take();
            !found.is_null()
        });
        found
    }

    /// Returns the host's explanation of whether a queue triggers.
    pub fn explain(&self, queue: &str) -> Value {
        self.get(&format!("/v1/queues/{queue}/explain"))
            .expect(200)
            .json()
    }

    /// Turns triggering on or off, as an operator does.
    pub fn trigger(&self, queue: &str, on: bool) {
        let path = format!("/v1/queues/{queue}/trigger");
        let answer = self.send_json("POST", &path, &json!({"on": on}));
        assert!(
            answer.status < 300,
            "{}",
            String::from_utf8_lossy(&answer.body)
        );
    }

    /// Changes attributes of a queue, as an operator does.
    pub fn alter(&self, queue: &str, attributes: &Value) {
        let answer = self.send_json("PATCH", &format!("/v1/queues/{queue}"), attributes);
        assert!(
            answer.status < 300,
            "{}",
            String::from_utf8_lossy(&answer.body)
        );
    }

    /// Waits until no task is running and all reserved resources have been released.
    pub fn wait_for_capacity(&self) {
        let nothing = json!({"slots": 0, "memory": 0, "fuel": 0});
        until("the ledger to be back to capacity", || {
            self.reserved() == nothing
        });
    }

    /// Returns one message of a queue without removing it.
    pub fn message(&self, queue: &str, id: &str) -> Value {
        let found = self
            .browse(queue)
            .into_iter()
            .find(|message| message["id"] == id);
        found.unwrap_or_else(|| panic!("{queue} has no {id}"))
    }
}

/// Returns the task id of a task record.
pub fn task(record: &Value) -> u64 {
    record["id"].as_u64().expect("a task has a number")
}

/// Returns whether a task record lists `message`.
pub fn has(record: &Value, message: &str) -> bool {
    let messages = record["messages"].as_array().expect("messages");
    messages.iter().any(|noted| noted["id"] == message)
}

/// Returns the outcome of `message` in a task record, or an empty string if it has none.
pub fn outcome_of<'a>(record: &'a Value, message: &str) -> &'a str {
    let messages = record["messages"].as_array().expect("messages");
    let noted = messages.iter().rfind(|noted| noted["id"] == message);
    noted
        .and_then(|noted| noted["outcome"].as_str())
        .unwrap_or_default()
}

/// Returns the outcomes of the messages in a task record, in the order in which they were decided.
pub fn outcomes(record: &Value) -> Vec<&str> {
    let messages = record["messages"].as_array().expect("messages").iter();
    messages
        .map(|noted| noted["outcome"].as_str().expect("an outcome"))
        .collect()
}
