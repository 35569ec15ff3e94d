//! Reads the host's JSON as the types of `oncue_api_types::client`.
//!
//! Commands print the JSON itself for `-o json`, so that fields of a newer host pass through.

use oncue_terminal::exit::{Exit, Failure};
use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Client, Request};

/// Deserializes a JSON response. An empty response gives `T::default()`.
///
/// # Errors
/// Fails if a field does not have the JSON type that the API specifies.
pub(crate) fn decode<T: DeserializeOwned + Default>(json: &Value) -> Result<T, Failure> {
    let decoded = Option::<T>::deserialize(json).map_err(|error| {
        let message = format!(
            "the host's response cannot be read ({error}); check that --url points to an oncue host"
        );
        Failure::new(Exit::Failed, message)
    });
    Ok(decoded?.unwrap_or_default())
}

impl Client {
    /// Sends a request and deserializes the JSON response.
    ///
    /// # Errors
    /// Returns the errors of [`ask`](Self::ask) and [`decode`].
    pub(crate) fn read<T: DeserializeOwned + Default>(
        &self,
        request: Request,
    ) -> Result<T, Failure> {
        decode(&self.ask(request)?)
    }
}

#[cfg(test)]
pub(crate) fn sample<T: DeserializeOwned + Default>(json: Value) -> T {
    decode(&json).expect("a response")
}

#[cfg(test)]
mod tests {
    use oncue_api_types::client::{QueueView, TaskRecord};
    use serde_json::json;

    use super::*;

    #[test]
    fn responses_of_older_and_newer_hosts_are_read() {
        let queue: QueueView = sample(json!({
            "name": "a name/of the future", "depth": 3, "colour": "red",
            "attributes": { "process": "p", "shade": 1 }, "origins": { "shade": "policy" },
        }));
        assert_eq!((queue.depth, queue.running), (3, 0));
        assert_eq!(queue.attributes["process"], "p");
        assert_eq!(queue.origins["shade"], "policy");
        let task: TaskRecord = sample(json!({ "id": 7, "outcome": "evaporated" }));
        assert_eq!(task.outcome.as_deref(), Some("evaporated"));
    }

    #[test]
    fn a_field_of_another_type_fails_the_command() {
        let failure = decode::<QueueView>(&json!({ "depth": "3" })).expect_err("not a number");
        assert_eq!(failure.exit, Exit::Failed);
    }
}
