//! However errors are worded, they do not reveal a queue to a reader who may not see it.

use oncue_core::redact;
use oncue_store::{CommitError, StoreError};

use crate::rig::Rig;
use crate::values::{name, plain};

fn assert_redactable(error: &impl ToString) {
    let text = error.to_string();
    assert!(text.contains("secret"), "{text}");
    let shown = redact::queues(&text, |_| false);
    assert!(!shown.contains("secret"), "{shown}");
}

#[test]
fn a_suggestion_is_not_part_of_the_message() {
    let mut rig = Rig::new();
    rig.define("secret", &[]);
    let error = rig.put_all(vec![plain("sekret", "m")]).unwrap_err();
    assert!(!error.message.contains("secret"), "{error}");
    let advice = error.advice.unwrap();
    assert!(!advice.render(|_| false).contains("secret"));
    assert!(advice.render(|_| true).contains("secret"));
}

#[test]
fn queues_in_the_errors_of_a_handler_can_be_redacted() {
    let mut rig = Rig::new();
    rig.define("secret.full", &[("max-depth", "1")]);
    rig.define("secret.off", &[("put", "disabled")]);
    rig.define("secret.small", &[("max-message-length", "1 KiB")]);
    rig.put("secret.full", "m");
    rig.plugin("p", &[("grants.put", "secret.*")], &[("in", &[])]);
    rig.put("in", "m");
    let task = rig.next_task();
    let body = "m".repeat(2048);
    for queue in [
        "secret.full",
        "secret.off",
        "secret.small",
        "secret.undefined",
        "ungranted.secret",
    ] {
        assert_redactable(&task.put(plain(queue, &body)).unwrap_err());
    }
}

#[test]
fn queues_in_the_errors_of_the_store_can_be_redacted() {
    let queue = || name("secret");
    assert_redactable(&StoreError::UnknownQueue(queue()));
    assert_redactable(&CommitError::UnknownQueue(queue()));
    assert_redactable(&CommitError::QueueFull {
        queue: queue(),
        depth: 1,
        max: 1,
    });
    assert_redactable(&CommitError::KeyInDoubt {
        queue: queue(),
        key: "k".to_owned(),
    });
    assert_redactable(&CommitError::KeyReused {
        queue: queue(),
        key: "k".to_owned(),
    });
}
