//! Tokens and console sessions are valid on all hosts.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::database::Database;
use super::hosts::{join, owner, start};
use super::plugins::STEADY;
use crate::auth::{run, token};
use crate::host::{Dirs, Host};
use crate::wait::until;

pub fn status(host: &Host, token: &str) -> u16 {
    let bearer = format!("Bearer {token}");
    let answer = host.request("GET", "/v1/queues", &[("authorization", &bearer)], &[]);
    answer.unwrap().status
}

pub fn revoke(home: &Dirs, name: &str) -> (i32, String, String) {
    run(home, &["token", "revoke", name, "--data-dir", "data"], &[])
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn tokens_hold_on_all_hosts_and_no_old_file_brings_a_revoked_one_back() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &STEADY);
    let [kept, gone, late] =
        ["kept", "gone", "late"].map(|name| token(&homes[1], &[name, "--role", "admin"]));
    until("the owner to know them", || {
        (status(&a, &late), status(&a, "none")) == (200, 401)
    });
    assert_eq!(b.stop(), 0);
    assert_eq!(revoke(&homes[0], "gone").0, 0);
    let old = fs::read(homes[1].data().join("tokens.toml")).unwrap();
    let (code, _, said) = revoke(&homes[1], "late");
    assert!(
        code != 0 && said.contains("have not confirmed the revocation"),
        "{said}"
    );
    a.freeze();
    fs::write(homes[0].data().join("tokens.toml"), old).unwrap();
    a.signal("CONT");
    let b = join(&homes[1], &database.url(), "b", &STEADY);
    let all = |host: &Host| [&kept, &gone, &late].map(|token| status(host, token));
    until("both revocations", || all(&a) == [200, 401, 401]);
    assert_eq!((b.stop(), a.stop()), (0, 0));

    let fresh = Dirs::new();
    let c = join(&fresh, &database.url(), "c", &["--auth", "required"]);
    owner([&c]);
    assert_eq!(all(&c), [200, 401, 401]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_first_token_of_a_name_holds_and_its_session_survives_a_handover() {
    let database = Database::start();
    let homes = [Dirs::new(), Dirs::new()];
    let [first, second] = homes
        .each_ref()
        .map(|home| token(home, &["ops", "--role", "admin"]));
    let a = join(&homes[0], &database.url(), "a", &STEADY);
    owner([&a]);
    let b = join(&homes[1], &database.url(), "b", &STEADY);
    let browser = ureq::Agent::config_builder()
        .max_redirects(0)
        .proxy(None)
        .build()
        .new_agent();
    let login = browser
        .post(format!("{}/login", b.url))
        .send_form([("token", &first)])
        .unwrap();
    let cookie = login.headers()["set-cookie"].to_str().unwrap();
    let cookie = [("cookie", cookie.split(';').next().unwrap())];
    assert_eq!(a.stop(), 0);
    owner([&b]);
    b.request("GET", "/v1/queues", &cookie, &[])
        .unwrap()
        .expect(200);
    assert_eq!(status(&b, &second), 401);
    assert!(
        b.log().contains("a different token of that name"),
        "{}",
        b.log()
    );
    let left = database.psql("SELECT length(body) FROM oncue.documents WHERE name = 'sessions'");
    assert_eq!(left.trim(), "0");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_damaged_file_stops_no_revocation_and_an_unwritable_one_is_no_wrong_setting() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &STEADY);
    let gone = token(&homes[1], &["gone", "--role", "admin"]);
    until("the owner to know it", || status(&a, "none") == 401);
    fs::write(homes[0].data().join("tokens-shared.json"), "").unwrap();
    assert_eq!(revoke(&homes[1], "gone").0, 0);
    until("the revocation", || status(&a, &gone) == 401);

    fs::create_dir(homes[1].data().join("tokens.new")).unwrap();
    token(&homes[0], &["next", "--role", "admin"]);
    until("the warning", || b.log().contains("cannot be written"));
    assert_eq!(b.stop(), 0);
    let restarted = homes[1].try_start(&["--store", &database.url()], &[]);
    let log = restarted.err().expect("refused");
    assert!(log.starts_with("exit status: 1\n"), "{log}");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_revocation_takes_effect_on_an_owner_that_cannot_write_its_tokens_file() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &STEADY);
    let [kept, gone] = ["kept", "gone"].map(|name| token(&homes[1], &[name, "--role", "admin"]));
    until("the owner to know them", || {
        [gone.as_str(), "none"].map(|token| status(&a, token)) == [200, 401]
    });
    until("the file to be blocked", || {
        fs::create_dir(homes[0].data().join("tokens.new")).is_ok()
    });
    assert_eq!(revoke(&homes[1], "gone").0, 0);
    assert_eq!([&kept, &gone].map(|token| status(&a, token)), [200, 401]);
    assert_eq!(status(&b, &gone), 401);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_revocation_fails_until_every_running_host_has_confirmed_it() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &["--store-lease", "5m"]);
    let gone = token(&homes[1], &["gone", "--role", "admin"]);
    until("the owner to know it", || status(&a, "none") == 401);
    a.freeze();
    let is_unconfirmed = || {
        revoke(&homes[1], "gone")
            .2
            .contains("have not confirmed the revocation")
    };
    assert!(is_unconfirmed() && is_unconfirmed());
    a.signal("CONT");
    until("the confirmation", || !is_unconfirmed());
    assert_eq!([&a, &b].map(|host| status(host, &gone)), [401, 401]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_was_stalled_during_a_revocation_refuses_the_token_at_once() {
    let database = Database::start();
    let (homes, [_a, b]) = start(&database.url(), &[]);
    let gone = token(&homes[1], &["gone", "--role", "admin"]);
    until("the other host to have it", || {
        homes[0].data().join("tokens.toml").exists() && status(&b, "none") == 401
    });
    b.get("/metrics").expect(401);
    b.freeze();
    let (code, _, error) = revoke(&homes[0], "gone");
    assert_eq!(code, 0, "{error}");
    let mut socket = TcpStream::connect(b.url.trim_start_matches("http://")).unwrap();
    let request =
        format!("GET /metrics HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {gone}\r\n\r\n");
    socket.write_all(request.as_bytes()).unwrap();
    b.signal("CONT");
    let mut line = [0; 12];
    socket.read_exact(&mut line).unwrap();
    assert_eq!(&line, b"HTTP/1.1 401");
}
