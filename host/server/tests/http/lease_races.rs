//! Requests that meet, or leave, while a lease is being written.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use oncue_server::ServerOptions;
use oncue_store::faulty::Faulty;
use oncue_store::memory::MemoryStore;

use crate::harness::Server;

async fn with_a_message() -> (Server, Arc<Faulty>) {
    let store = Arc::new(Faulty::new(Arc::new(MemoryStore::new(1, 1 << 20))));
    let server = Server::over(store.clone(), ServerOptions::default()).await;
    server.queue("q").await;
    server.put("q", &[], "a").await;
    (server, store)
}

/// Runs a request until it waits.
#[track_caller]
fn begin<F: Future>(request: F) -> Pin<Box<F>> {
    let mut request = Box::pin(request);
    let polled = request
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending(), "it was answered at once");
    request
}

#[tokio::test]
async fn an_ack_waits_for_an_extend_that_is_being_written() {
    for extender_stays in [true, false] {
        let (server, store) = with_a_message().await;
        let got = server.post("/v1/queues/q/get").await;
        let lease = got.header("oncue-lease");
        let [extend, ack] = ["extend", "ack"].map(|verb| format!("/v1/leases/{lease}/{verb}"));
        store.stall();
        let extend = extender_stays.then_some(begin(server.post(&extend)));
        let ack = begin(server.post(&ack));
        store.resume();
        if let Some(extend) = extend {
            extend.await.is(200);
        }
        ack.await.is(204);
        assert!(server.ids("q").await.is_empty());
    }
}

#[tokio::test]
async fn a_lease_whose_client_left_during_the_write_is_released_after_it() {
    let (server, store) = with_a_message().await;
    store.stall();
    drop(begin(server.post("/v1/queues/q/get?lease=1h")));
    let page = server.get("/v1/queues/q/messages").await.json();
    assert_eq!(page["messages"][0]["state"], "in-unit");
    store.resume();
    let got = server.post("/v1/queues/q/get?wait=30s").await.is(200);
    assert_eq!(got.header("oncue-backout-count"), "0");
}
