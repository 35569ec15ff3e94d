//! The routes that workers call.

use std::pin::pin;
use std::sync::Arc;

use oncue_access::identity::{Grants, Role};
use oncue_access::tokens;
use oncue_access::tokens::Tokens;
use oncue_core::names::WorkerName;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::worker::{MAX_WORKERS, Offer};
use oncue_manager::contract::worker_protocol::{Join, PROTOCOL, Poll, Request, Response, Segment};
use oncue_server::ServerOptions;
use oncue_service::WorkerAssets;

use crate::guarded::{Guarded, patterns};
use crate::harness::Answered;

/// Tokens for the queue of a plugin and for another, on a host with no room for other reads.
async fn start() -> (Guarded, Vec<String>) {
    let works = |name, queue| {
        let grants = Grants {
            work: patterns(&[queue]),
            ..Grants::default()
        };
        (name, Role::Application, grants)
    };
    let options = ServerOptions {
        supplies: Some(WorkerAssets {
            piece: Arc::new(|version, offset, _| {
                Ok(format!("{} at {offset}", version.plugin).into())
            }),
            signatures: Arc::new(|_| Vec::new()),
            secret: Arc::new(|name| Err(name.to_owned())),
        }),
        max_requests: 0,
        ..ServerOptions::default()
    };
    let tokens = [works("farm", "wor*"), works("other", "a")];
    let (host, _, made) = Guarded::bounded(&tokens, options).await;
    crate::tasks::plugin(&host.server).await;
    (host, made)
}

async fn exchange(host: &Guarded, token: &str, request: Request) -> Answered {
    let (bearer, body) = (format!("Bearer {token}"), encode(&request).expect("bytes"));
    host.server
        .call(
            "POST",
            "/v1/workers/exchange",
            &[("authorization", &bearer)],
            body,
        )
        .await
}

#[tokio::test]
async fn a_component_is_only_for_tokens_that_may_work_its_queue() {
    let (host, made) = start().await;
    let [serving, earlier] = ["d", "e"].map(|it| format!("/v1/components/{}", it.repeat(64)));
    let piece = host
        .call(&made[0], "GET", &format!("{serving}?offset=7"))
        .await;
    assert_eq!(piece.is(200).body, "p at 7");
    for (token, path) in [
        (&made[1], &serving),
        (&made[1], &format!("{serving}/signatures")),
        (&made[0], &earlier),
    ] {
        host.call(token, "GET", path)
            .await
            .problem(404, "unknown-plugin");
    }
}

#[tokio::test]
async fn a_waiting_exchange_is_held_to_its_token_as_that_changes() {
    let (host, made) = start().await;
    let name = WorkerName::new("w").expect("a name");
    let offer = Offer::new(name, ManagerConfig::default().capacity, 1);
    let join = Request::Join(Join {
        protocol: PROTOCOL,
        incarnation: 1,
        term: 0,
        offer,
    });
    let Ok(Response::Joined { seat, .. }) = decode(&exchange(&host, &made[0], join).await.body)
    else {
        panic!("no seat");
    };
    let poll = |number, received| {
        let segment = Segment {
            received,
            ..Segment::default()
        };
        exchange(
            &host,
            &made[0],
            Request::Poll(Poll {
                seat,
                number,
                may_wait: true,
                max_bytes: None,
                segment,
            }),
        )
    };
    let sent = |answer: Answered| match decode(&answer.is(200).body) {
        Ok(Response::Segment(segment)) => segment.bytes,
        other => panic!("{other:?}"),
    };
    let orders_it = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains("dddd");
    let mut orders = sent(poll(1, 0).await).to_vec();
    if !orders_it(&orders) {
        orders.extend(sent(poll(2, orders.len() as u64).await));
    }
    assert!(orders_it(&orders));
    let during = async |number, received: usize, change: &dyn Fn()| {
        let mut waiting = pin!(poll(number, received as u64));
        tokio::select! {
            biased;
            early = &mut waiting => panic!("{early:?}"),
            () = std::future::ready(()) => change(),
        }
        // Any request has the file read again.
        host.server.get("/livez").await;
        waiting.await
    };
    let file = Tokens::path(host.folder.path());
    let narrow = || {
        let text = std::fs::read_to_string(&file).expect("tokens");
        std::fs::write(&file, text.replace("wor*", "b")).expect("written");
    };
    let fewer = sent(during(3, orders.len(), &narrow).await);
    assert!(!fewer.is_empty() && !orders_it(&fewer));
    let revoke = || assert!(tokens::revoke(&file, "farm").is_ok());
    during(4, orders.len() + fewer.len(), &revoke)
        .await
        .problem(401, "not-authorized");
}

async fn join(host: &Guarded, token: &str, name: &str, term: u64) -> Answered {
    let name = WorkerName::new(name).expect("a name");
    let join = Join {
        protocol: PROTOCOL,
        incarnation: 1,
        term,
        offer: Offer::new(name, ManagerConfig::default().capacity, 1),
    };
    exchange(host, token, Request::Join(join)).await
}

#[tokio::test]
async fn the_workers_of_one_token_leave_room_for_those_of_another() {
    let (host, made) = start().await;
    for number in 0..MAX_WORKERS / 4 * 3 {
        join(&host, &made[0], &format!("w{number}"), 0)
            .await
            .is(200);
    }
    let refused = join(&host, &made[0], "extra", 0).await;
    assert_eq!(refused.json()["code"], "too-many-workers");
    // A worker that reconnects replaces itself.
    join(&host, &made[0], "w0", 1).await.is(200);
    join(&host, &made[1], "other", 0).await.is(200);
}

#[tokio::test]
async fn a_token_whose_workers_join_without_end_is_rate_limited() {
    let (host, made) = start().await;
    for term in 0..8 * MAX_WORKERS as u64 {
        let answer = join(&host, &made[0], "w", term).await;
        if answer.status == 429 {
            answer.problem(429, "rate-limited");
            join(&host, &made[1], "other", 0).await.is(200);
            return;
        }
    }
    panic!("every join was accepted");
}
