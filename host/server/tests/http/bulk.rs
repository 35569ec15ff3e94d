//! Work on a whole queue does not depend on the client that asked for it.

use std::task::{Context, Waker};
use std::time::Duration;

use oncue_core::names::QueueName;
use oncue_manager::contract::port::{PutOptions, PutRequest};

use crate::guarded::Guarded;

const MANY: usize = 1_200;

#[tokio::test]
async fn work_on_a_whole_queue_is_finished_and_audited_after_its_client_has_left() {
    for (method, path, removed) in [
        ("POST", "/v1/queues/a/clear", MANY),
        ("DELETE", "/v1/queues/a?force=true", MANY),
        // These walk the queue and find no dead letter.
        ("POST", "/v1/queues/a/redrive", 0),
        ("POST", "/v1/queues/a/discard", 0),
    ] {
        let (guarded, admin, _) = Guarded::with(&[]).await;
        let put = |_| PutRequest {
            queue: QueueName::new("a").expect("a name"),
            body: "x".into(),
            options: PutOptions::default(),
        };
        let puts = (0..MANY).map(put).collect();
        guarded.server.handle.put(puts, None).await.expect("put");

        let mut asked = Box::pin(guarded.call(&admin, method, path));
        let polled = asked.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending(), "{path}");
        drop(asked);

        let audited = tokio::time::timeout(Duration::from_secs(60), async {
            loop {
                let mut entries = guarded.audited(&admin).await.into_iter();
                match entries.find(|entry| entry["messages"].is_number()) {
                    Some(entry) => break entry,
                    None => tokio::task::yield_now().await,
                }
            }
        });
        let entry = audited.await.expect(path);
        assert!(
            entry["result"] == "done" && entry["messages"] == removed,
            "{entry}"
        );
    }
}
