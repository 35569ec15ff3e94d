//! A caller cannot choose routing keys that dead-lettering would deliver beyond its own rights.

use oncue_access::identity::Grants;
use oncue_core::amqp::{FieldValue, Publication};
use serde_json::json;

use crate::diversion::{SETS, definer, start, to_queue};
use crate::guarded::patterns;

#[tokio::test]
async fn importing_a_chosen_routing_key_needs_publish_on_the_dead_letter_exchange() {
    let set = json!({"declared": {"jobs": {"x-dead-letter-exchange": "amq.topic"}}});
    let importer = |publish: &str| Grants {
        put: patterns(&["jobs*"]),
        operate: patterns(&["jobs*"]),
        publish: patterns(&[publish]),
        ..Grants::default()
    };
    let (guarded, made) = start(set, ["other", "other", "amq.topic"].map(importer)).await;
    let cases = [("jobs.refund", 403), ("jobs", 200), ("jobs.refund", 200)];
    for (index, (token, (key, status))) in made.iter().zip(cases).enumerate() {
        let body = json!({"messages": [{
            "id": format!("00c0ffee000000000000004{index}"),
            "body": "x",
            "amqp": format!("%00%{:02X}{key}%00%00", key.len()),
            "dead-letter": {"reason": "rejected", "queue": "jobs"},
        }]});
        let path = "/v1/queues/jobs/import";
        guarded.json(token, "POST", path, body).await.is(status);
    }
}

#[tokio::test]
async fn importing_several_routing_keys_needs_put_everywhere() {
    let set = json!({
        "declared": {"jobs": {"x-dead-letter-exchange": "amq.topic"}},
        "queue": {"work": {"backout-queue": "jobs"}},
    });
    let importer = |put: &str| Grants {
        put: patterns(&[put]),
        operate: patterns(&["work"]),
        browse: patterns(&["work"]),
        publish: patterns(&["amq.direct"]),
        ..Grants::default()
    };
    let (guarded, made) = start(set, ["work", "work", "*"].map(importer)).await;
    let cases = [("refund", 403), ("work", 200), ("refund", 200)];
    for (index, (token, (key, status))) in made.iter().zip(cases).enumerate() {
        let copies = [("CC", Some(FieldValue::Array(vec![key.into()])))];
        let sent = Publication::routed("amq.direct", "work").expect("short names");
        let body = json!({"messages": [{
            "id": format!("00c0ffee000000000000004{index}"),
            "body": "x",
            "amqp": sent.with_headers(&copies).to_text(),
            "dead-letter": {"reason": "rejected", "queue": "work"},
        }]});
        let path = "/v1/queues/work/import";
        guarded.json(token, "POST", path, body).await.is(status);
    }

    // So does resending such a message, even unchanged.
    let path = "/v1/queues/work/messages";
    let listed = guarded.call(&made[2], "GET", path).await.json();
    let id = listed["messages"][1]["id"].as_str().expect("an id");
    for (token, status) in [(&made[0], 403), (&made[2], 201)] {
        let path = format!("{path}/{id}/resend");
        guarded
            .json(token, "POST", &path, json!({}))
            .await
            .is(status);
    }
}

#[tokio::test]
async fn binding_a_queue_that_dead_letters_by_routing_key_needs_put_everywhere() {
    let set =
        json!({"declared": {"retry": {"x-dead-letter-exchange": ""}, "fixed": to_queue("a")}});
    let binder = |put: &str| Grants {
        put: patterns(&[put]),
        publish: patterns(&["amq.fanout"]),
        ..definer(&[], &["amq.fanout"])
    };
    let (guarded, made) = start(set, ["retry", "fixed", "*"].map(binder)).await;
    let cases = [("retry", 403), ("fixed", 200), ("retry", 200)];
    for (token, (queue, status)) in made.iter().zip(cases) {
        let set = json!({"binding": [{"exchange": "amq.fanout", "queue": queue}]});
        guarded.json(token, "POST", SETS, set).await.is(status);
    }
}
