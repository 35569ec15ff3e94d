//! Clients that use a queue through a manager that is not the queue's home.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use serde_json::json;

use super::site::Site;
use crate::auth::{ask, token};

const MESSAGES: &str = "/v1/queues/orders/messages";

/// Paris, and Berlin, which is the home of `orders`.
pub(super) fn pair() -> (Site, Site) {
    let (paris, berlin) = (Site::start("paris"), Site::start("berlin"));
    let rights = ["--transfer", "--put", "--get", "--browse"].map(|right| [right, "orders*"]);
    for (site, other) in [(&paris, &berlin), (&berlin, &paris)] {
        site.connect_with(other, &other.url, rights.as_flattened());
        let file = "[queue.orders]\nhome = \"berlin\"\n[queue.private]\nhome = \"berlin\"\n";
        std::fs::write(site.home.path().join("all.toml"), file).unwrap();
        site.says("apply -f all.toml", 0, "");
    }
    (paris, berlin)
}

#[test]
fn an_unreachable_home_makes_the_channel_retry() {
    let (paris, berlin) = pair();
    paris.put("orders", b"one");
    drop(berlin);
    paris.post(MESSAGES, b"two").expect(503);
    crate::wait::until("the retry", || {
        paris.get("/v1/channels/berlin").json()["state"] == "retrying"
    });
}

/// Gives the store of `site` a new id.
fn accept_loss(site: &mut Site) {
    site.kill();
    site.says("repair --accept-loss --data-dir data", 0, "");
    site.restart(&[]);
}

#[test]
fn another_store_executes_no_forwarded_request_until_the_reset() {
    let (paris, mut berlin) = pair();
    paris.says("pause", 0, "");
    paris.put("orders", b"one");
    accept_loss(&mut berlin);
    for _ in 0..2 {
        let refusal = paris.post(MESSAGES, b"refused").expect(503).json();
        assert_eq!(refusal["code"], "home-unreachable");
        assert_eq!(paris.get("/v1/channels/berlin").json()["state"], "stopped");
    }
    paris.says("channel reset berlin --resend --yes", 0, "");
    paris.put("orders", b"two");
    assert_eq!(berlin.bodies("orders"), ["one", "two"]);
}

#[test]
fn another_store_cannot_confirm_that_a_move_is_done() {
    let (paris, mut berlin) = pair();
    paris.says("pause", 0, "");
    paris.put("orders", b"one");
    paris.says("queue move orders --to berlin", 0, "stored at");
    accept_loss(&mut berlin);
    paris.says("queue move orders --to berlin", 4, "another store");
}

#[test]
fn a_queue_does_not_move_to_another_store_than_the_channel_knows() {
    let (mut paris, berlin) = pair();
    paris.says("queue define orders.log", 0, "");
    berlin.put("orders.log@paris", b"first");
    crate::wait::until("the confirmation", || {
        berlin.get("/v1/channels/paris").json()["last-batch"] == 1
    });
    accept_loss(&mut paris);
    berlin.says("queue move orders --to paris", 4, "another store");
    berlin.wait_for_channel("paris", "stopped");
}

/// Makes `home` accept a loss, and asserts that the paused `sender` detects it after a restart.
fn assert_detects_loss(mut sender: Site, mut home: Site) {
    accept_loss(&mut home);
    sender.restart(&[]);
    sender.says("resume", 0, "");
    let stopped = sender.wait_for_channel(&home.name, "stopped");
    assert_eq!(stopped["cause"], "receiver-restored");
}

#[test]
fn a_paused_sender_detects_that_the_home_has_lost_a_forwarded_put() {
    let (paris, berlin) = pair();
    paris.says("pause", 0, "");
    paris.put("orders", b"one");
    assert_detects_loss(paris, berlin);
}

#[test]
fn a_paused_sender_detects_that_the_new_home_has_lost_a_moved_queue() {
    let (paris, berlin) = pair();
    berlin.says("pause", 0, "");
    paris.says("pause", 0, "");
    berlin.put("orders", b"one");
    berlin.says("queue move orders --to paris", 0, "stored at");
    assert_detects_loss(berlin, paris);
}

#[test]
fn a_request_is_not_carried_out_by_a_manager_with_another_name() {
    let (paris, rome) = (Site::start("paris"), Site::start("rome"));
    paris.set_secret("berlin", &rome.admin);
    let channel = json!({"url": [rome.url], "token-secret": "berlin", "ca-file": rome.ca_file()});
    (paris.send_json("PUT", "/v1/channels/berlin", &channel)).expect(201);
    paris.says("queue define orders home=berlin", 0, "");
    rome.says("queue define orders", 0, "");
    rome.put("orders", b"own");
    paris.post(MESSAGES, b"stray").expect(503);
    let stopped = paris.wait_for_channel("berlin", "stopped");
    assert_eq!(stopped["cause"], "wrong-manager");
    let refusal = paris.post("/v1/queues/orders/get", b"").expect(503).json();
    assert!(
        refusal["detail"].to_string().contains("is stopped"),
        "{refusal}"
    );
    assert_eq!(rome.bodies("orders"), ["own"]);
}

#[test]
fn a_client_works_at_any_manager_within_its_own_rights() {
    let (paris, berlin) = pair();
    let headers = [
        ("idempotency-key", "k"),
        ("oncue-reply-to", "oncue.replies"),
    ];
    let id = paris.put_with("orders", &headers, b"one");
    let stored = berlin.browse("orders").remove(0);
    assert_eq!(
        [&stored["id"], &stored["reply-to"]],
        [id.as_str(), "oncue.replies@paris"]
    );
    assert_eq!(paris.bodies("orders"), ["one"]);
    paris.says(
        "explain orders",
        0,
        "at \"berlin\", queue \"orders\" is held",
    );
    paris.says("queue list", 0, "at berlin");
    paris.says(
        "check queue orders",
        3,
        "run this check against the queue manager that stores the queue",
    );
    paris.post("/v1/queues/orders/clear", b"").expect(409);
    paris.get("/queues/orders/messages").expect(409);
    let bad = paris.post("/v1/queues/orders/get?max=0", b"").expect(400);
    assert_eq!(bad.json()["faults"][0]["path"], "max");

    let got = paris.post("/v1/queues/orders/get?wait=5s", b"").expect(200);
    let lease = got.header("oncue-lease").unwrap();
    let stranger = token(
        &paris.home,
        &[
            "stranger",
            "--role",
            "application",
            "--get",
            "other",
            "--define",
            "orders",
        ],
    );
    for path in [
        MESSAGES,
        "/v1/queues/orders/move?to=paris",
        &format!("/v1/leases/{lease}/ack"),
    ] {
        ask(&paris, &stranger, "POST", path).expect(403);
    }
    paris.says(&format!("lease extend {lease}"), 0, "");
    paris.says(&format!("lease ack {lease}"), 0, "acknowledged");
    assert_eq!(berlin.depth("orders"), 0);

    let unit = json!({ "puts": [{ "queue": "orders", "body": "two" }] });
    let answer = paris.send_json("POST", "/v1/units", &unit).expect(201);
    assert_eq!(answer.json()["transmitted"], json!(["orders@berlin"]));
    berlin.wait_for_depth("orders", 1);
}

#[test]
fn the_console_puts_at_the_home_as_the_api_does() {
    let (paris, mut berlin) = pair();
    let page = String::from_utf8(paris.get("/queues/orders/put").body).unwrap();
    let csrf = page.split("name=\"csrf\" value=\"").nth(1).unwrap();
    let csrf = csrf.split('"').next().unwrap();
    let form = format!("body=one&reply-to=oncue.replies&csrf={csrf}");
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let put = || {
        paris
            .request("POST", "/queues/orders/put", &headers, form.as_bytes())
            .unwrap()
    };
    put();
    let stored = berlin.browse("orders").remove(0);
    assert_eq!(stored["reply-to"], "oncue.replies@paris");
    // A transmission queue would accept the message.
    berlin.kill();
    assert!(put().status >= 500);
}

#[test]
fn a_consumer_elsewhere_is_told_whose_queue_wants_the_reply() {
    let (paris, berlin) = pair();
    for (site, reply_to, told) in [
        (&berlin, "answers", "answers@berlin"),
        (&berlin, "private", "private"),
        (&paris, "answers", "answers"),
    ] {
        site.put_with("orders", &[("oncue-reply-to", reply_to)], b"m");
        assert_eq!(paris.browse("orders")[0]["reply-to"], told);
        let got = paris.post("/v1/queues/orders/get", b"").expect(200);
        assert_eq!(got.header("oncue-reply-to").unwrap(), told);
    }
}

/// A proxy before the home may resolve dots and escapes, and the channel's token goes along.
#[test]
fn a_path_with_a_malformed_id_or_lease_is_not_forwarded() {
    let (paris, mut berlin) = pair();
    berlin.kill();
    for answer in [
        paris.get(&format!("{MESSAGES}/..%2F..%2Fprivate%2Fmessages")),
        paris.post("/v1/leases/x%2Fy.orders/ack", b""),
    ] {
        assert!((400..500).contains(&answer.status), "{}", answer.status);
    }
}

#[test]
fn a_home_that_disagrees_refuses_or_is_gone_is_named() {
    let (paris, mut berlin) = pair();
    let code = |path, status| paris.post(path, b"m").expect(status).json()["code"].clone();
    assert_eq!(code("/v1/queues/private/messages", 503), "home-unreachable");
    paris.says(
        "channel define paris --to https://localhost --token-secret none",
        0,
        "",
    );
    paris.define("typo", json!({ "home": "berln" }));
    let (_, found, _) = paris.oncue("doctor");
    assert!(
        found.contains("did you mean \"berlin\"") && !found.contains("channel paris"),
        "{found}"
    );
    for name in ["x-oncue-to", "oncue-repeat-only"] {
        let get = format!("/v1/queues/orders/get?{name}=1");
        paris.post(&get, b"").expect(400);
    }
    paris.define("orders.new", json!({ "home": "berlin" }));
    assert_eq!(code("/v1/queues/orders.new/messages", 409), "home-disputed");
    berlin.define("orders.new", json!({ "home": "paris" }));
    paris.says("explain orders.new", 0, "paris -> berlin -> paris");

    std::thread::scope(|scope| {
        let get = scope.spawn(|| paris.post("/v1/queues/orders/get?wait=20s", b""));
        crate::wait::until("the get to arrive", || {
            berlin.queue("orders")["waiting-inputs"] == 1
        });
        berlin.kill();
        assert_eq!(
            get.join().unwrap().expect(503).json()["code"],
            "commit-unknown"
        );
    });
    assert_eq!(code(MESSAGES, 503), "home-unreachable");
}

#[test]
fn a_reader_of_dead_letters_cannot_restrict_a_queue_that_a_channel_can_reach() {
    let (paris, berlin) = pair();
    berlin.says("queue define orders-b", 0, "");
    paris.put("orders-b@berlin", b"one");
    crate::wait::until("the arrival", || berlin.bodies("orders-b") == ["one"]);
    let grants = "reader --role application --operate orders-b --browse oncue.dead-letter";
    let reader = token(&berlin.home, &Vec::from_iter(grants.split(' ')));
    let response = ask(&berlin, &reader, "POST", "/v1/queues/orders-b/pause").expect(403);
    assert!(response.json().to_string().contains("dead-letter queue"));
}

#[test]
fn a_move_warns_of_an_output_queue_that_stays_behind() {
    let (paris, berlin) = pair();
    for site in [&paris, &berlin] {
        site.says("queue define results trigger=none", 0, "");
        site.says("process define billing output=results", 0, "");
        site.says("queue alter orders process=billing", 0, "");
    }
    berlin.says("queue move orders --to paris", 0, "do not move: results");
    paris.says("queue define refunds process=billing", 0, "");
    paris.says("queue move orders --to berlin", 0, "move with it: refunds");
}

#[test]
fn a_client_that_puts_notices_no_move_by_command_or_console() {
    let (paris, berlin) = pair();
    let mut count = 0;
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            berlin.says(
                "queue move orders --to paris",
                0,
                "stored at queue manager \"paris\"",
            );
            berlin.says("apply -f all.toml", 2, "would be left behind");
            let page = String::from_utf8(paris.get("/queues/orders").body).unwrap();
            assert!(page.contains("<option>berlin</option>"));
            let csrf = page.split("name=\"csrf\" value=\"").nth(1).unwrap();
            let form = format!("to=berlin&csrf={}", csrf.split('"').next().unwrap());
            let headers = [("content-type", "application/x-www-form-urlencoded")];
            paris
                .request("POST", "/queues/orders/move", &headers, form.as_bytes())
                .unwrap();
            crate::wait::until("the move back", || {
                paris.reason("orders") == "home-elsewhere"
            });
        });
        while !operator.is_finished() {
            [&paris, &berlin][count % 2].put("orders", count.to_string().as_bytes());
            count += 1;
        }
    });
    assert_eq!(
        berlin.bodies("orders"),
        Vec::from_iter((0..count).map(|it| it.to_string()))
    );
    berlin.says("queue home orders", 0, "stored on this queue manager");
    berlin.says("audit", 0, "orders@paris");
}

#[test]
fn a_brake_away_from_the_home_holds_for_clients_or_says_that_it_does_not() {
    let (paris, berlin) = pair();
    berlin.put("orders", b"m");
    let got = berlin.post("/v1/queues/orders/get", b"").expect(200);
    paris.says(
        "pause --queue orders",
        0,
        "affects only the local queue manager",
    );
    paris.says(
        "trigger off orders",
        0,
        "affects only the local queue manager",
    );
    paris.says("queue alter orders put=disabled get=disabled", 0, "");
    paris.says("put orders m", 4, "[put-disabled]");
    paris.says("get orders", 4, "[get-disabled]");
    let lease = got.header("oncue-lease").unwrap();
    paris.says(&format!("lease ack {lease}"), 0, "acknowledged");
    paris.says("queue delete orders", 0, "only the local queue manager");
}

#[test]
fn a_response_from_a_home_is_sandboxed_and_keeps_only_known_headers() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let lines = BufReader::new(&connection).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let _ = connection.write_all(
                b"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 3\r\n\
                  connection: close\r\noncue-request-id: x\r\noncue-group: g\r\n\
                  content-security-policy: default-src *\r\nrefresh: 0\r\n\
                  access-control-allow-origin: *\r\ncache-control: max-age=999\r\n\
                  location: //elsewhere.invalid\r\n\r\n<p>",
            );
        }
    });
    let paris = Site::start("paris");
    let channel = json!({ "url": [url] });
    paris
        .send_json("PUT", "/v1/channels/other", &channel)
        .expect(201);
    paris.define("far", json!({ "home": "other" }));
    let answer = paris.get("/v1/queues/far/messages").expect(200);
    for (name, value) in [
        ("content-security-policy", "sandbox"),
        ("x-content-type-options", "nosniff"),
        ("cache-control", "no-store"),
        ("oncue-group", "g"),
    ] {
        assert_eq!(answer.header(name).unwrap(), value);
    }
    for name in ["refresh", "access-control-allow-origin", "location"] {
        assert!(answer.header(name).is_none(), "{name}");
    }
}

#[test]
fn a_retry_gets_its_first_result_through_a_manager_where_put_is_disabled() {
    let (paris, berlin) = pair();
    let put = |key, body: &[u8]| {
        let answer = paris.request("POST", MESSAGES, &[("idempotency-key", key)], body);
        answer.unwrap()
    };
    let unit = json!({"puts": [{"queue": "orders", "body": "two", "idempotency-key": "u"}]});
    let put_unit = || paris.send_json("POST", "/v1/units", &unit);
    let id = put("k", b"one").expect(201).json()["id"].clone();
    put_unit().expect(201);
    berlin.wait_for_depth("orders", 2);
    paris.says("queue alter orders put=disabled", 0, "");

    assert_eq!(put("k", b"one").expect(200).json()["id"], id);
    assert!(put_unit().status < 300);
    assert_eq!(put("k", b"other").json()["code"], "duplicate-key");
    assert_eq!(put("new", b"one").json()["code"], "put-disabled");
    assert_eq!(berlin.bodies("orders"), ["one", "two"]);
}

#[test]
fn a_token_that_may_only_put_gets_three_guesses_at_a_body_and_a_new_token_can_retry() {
    let (paris, berlin) = pair();
    berlin.put_with("orders", &[("idempotency-key", "k")], b"secret");
    for site in [&berlin, &paris] {
        let put_as = |name: &str| {
            let rights = [name, "--role", "application", "--put", "orders"];
            let bearer = format!("Bearer {}", token(&site.home, &rights));
            move |body: &str| {
                let headers = [("authorization", &*bearer), ("idempotency-key", "k")];
                let answer = site.request("POST", MESSAGES, &headers, body.as_bytes());
                answer.unwrap().status
            }
        };
        let guess = put_as("guesser");
        let bodies = ["a", "b", "c", "d", "secret"];
        assert_eq!(bodies.map(guess), [409, 409, 409, 403, 403]);
        assert_eq!(["secret"; 5].map(put_as("rotated")), [200; 5]);
    }
    assert_eq!(berlin.depth("orders"), 1);
}

#[test]
fn a_forwarded_reply_to_is_checked_and_qualified_even_if_it_is_percent_encoded() {
    let (paris, berlin) = pair();
    let rights = [
        "reader",
        "--role",
        "application",
        "--put",
        "orders",
        "--browse",
        "orders",
    ];
    let bearer = format!("Bearer {}", token(&paris.home, &rights));
    let put = |reply_to: &str| {
        let headers = [("authorization", &*bearer), ("oncue-reply-to", reply_to)];
        paris.request("POST", MESSAGES, &headers, b"m").unwrap()
    };
    for reply_to in ["amq.gen-x@berlin", "amq.gen-x%40berlin"] {
        assert_eq!(put(reply_to).expect(403).json()["code"], "not-permitted");
    }
    put("my%2Eanswers").expect(201);
    assert_eq!(berlin.browse("orders")[0]["reply-to"], "my.answers@paris");
}

#[test]
fn a_forwarded_response_that_stalls_after_its_headers_ends_with_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let lines = BufReader::new(&connection).lines().map_while(Result::ok);
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                let _ = connection.write_all(
                    b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\noncue-request-id: x\r\n\r\n{",
                );
                // Keeps the connection open until the forwarding manager closes it.
                let _ = connection.read_to_end(&mut Vec::new());
            });
        }
    });
    let paris = Site::start("paris");
    let channel = json!({ "url": [url], "timeout": "1s" });
    paris
        .send_json("PUT", "/v1/channels/other", &channel)
        .expect(201);
    paris.define("far", json!({ "home": "other" }));
    match paris.request("GET", "/v1/queues/far/messages", &[], b"") {
        Ok(answer) => assert!(answer.status >= 500, "{}", answer.status),
        Err(error) => assert!(!matches!(error, ureq::Error::Timeout(_)), "{error}"),
    }
}

#[test]
fn a_forced_move_warns_that_it_can_repeat_a_request() {
    let (paris, _berlin) = pair();
    let warning = "warning: a forced move can repeat a handler's request";
    let line = "queue move orders --to paris --force";
    paris.says(line, 2, warning);
    paris.says(&format!("{line} --yes --quiet"), 0, warning);
}

#[test]
fn a_repaired_copy_from_before_a_move_holds_the_moved_queue() {
    let (paris, mut berlin) = pair();
    berlin.put("orders", b"moved");
    berlin.kill();
    let (data, copy) = (berlin.home.data(), berlin.home.path().join("copy"));
    let mut cp = std::process::Command::new("cp");
    assert!(
        cp.arg("-a")
            .arg(&data)
            .arg(&copy)
            .status()
            .unwrap()
            .success()
    );
    berlin.restart(&[]);
    berlin.says("queue move orders --to paris --force --yes", 0, "");
    paris.says("queue move orders --to paris --force --yes", 0, "");
    berlin.kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&copy, &data).unwrap();
    // Without this file, the host cannot tell that the directory is a copy.
    let _ = std::fs::remove_file(data.join("store-place"));
    berlin.says("repair --accept-loss --data-dir data", 0, "");
    berlin.restart(&[]);
    let refusal = berlin.post("/v1/queues/orders/get", b"").expect(409);
    assert_eq!(refusal.json()["code"], "home-disputed");
}

#[test]
fn a_host_pause_warns_of_a_moving_queue() {
    let (_paris, berlin) = pair();
    berlin.put("orders", b"one");
    // The move waits for this lease.
    berlin.says("get orders --keep --lease 10m", 0, "one");
    berlin.says("queue move orders --to paris --no-wait", 0, "");
    berlin.says("pause", 0, "\"orders\" is held by a queue move");
}
