//! A restored store keeps requiring tokens, and the restore names the tokens to check.

use std::fs;

use crate::auth::{ask, run, token};
use crate::backup::expect;
use crate::host::Dirs;
use crate::wait::until;

const NAMES: &str = "ops (admin), shop (admin)";

#[test]
fn a_restore_names_the_tokens_and_never_opens_a_store_that_required_them() {
    let home = Dirs::new();
    let [admin, _] = ["ops", "shop"].map(|name| token(&home, &[name, "--role", "admin"]));
    let host = home.start();
    let backup = ["backup", "running", "--url", host.url.as_str()];
    let (code, _, error) = run(&home, &backup, &[("ONCUE_TOKEN", admin.as_str())]);
    assert_eq!((code, host.stop()), (0, 0), "{error}");
    expect(&home, "backup stopped --data-dir data", 0, "");

    for file in ["running", "stopped"] {
        let new = Dirs::new();
        fs::copy(home.path().join(file), new.path().join("b")).unwrap();
        expect(&new, "restore b --data-dir data --quiet", 0, NAMES);
        let host = new.start();
        assert_eq!(host.get("/v1/queues").status, 401);
        let created = token(&new, &["new", "--role", "admin"]);
        until("the new token to work", || {
            ask(&host, &created, "GET", "/v1/queues").status == 200
        });
    }

    let tokens = || fs::read(home.data().join("tokens.toml")).unwrap();
    let before = tokens();
    fs::remove_dir_all(home.data().join("store")).unwrap();
    expect(&home, "restore stopped --data-dir data", 0, NAMES);
    assert_eq!(tokens(), before);
}

#[test]
fn a_token_revoked_before_the_backup_stays_revoked_with_an_old_tokens_file() {
    let home = Dirs::new();
    let [admin, stolen] = ["ops", "shop"].map(|name| token(&home, &[name, "--role", "admin"]));
    fs::copy(home.data().join("tokens.toml"), home.path().join("old")).unwrap();
    expect(&home, "token revoke shop --data-dir data", 0, "");
    let host = home.start();
    let backup = ["backup", "running", "--url", host.url.as_str()];
    let (code, _, error) = run(&home, &backup, &[("ONCUE_TOKEN", admin.as_str())]);
    assert_eq!((code, host.stop()), (0, 0), "{error}");
    expect(&home, "backup stopped --data-dir data", 0, "");

    for file in ["running", "stopped"] {
        let new = Dirs::new();
        fs::copy(home.path().join(file), new.path().join("b")).unwrap();
        expect(&new, "restore b --data-dir data", 0, "");
        fs::copy(home.path().join("old"), new.data().join("tokens.toml")).unwrap();
        expect(&new, "token list --data-dir data", 0, "\"shop\"");
        let host = new.start();
        let status = |token: &str| ask(&host, token, "GET", "/v1/queues").status;
        assert_eq!((status(&admin), status(&stolen)), (200, 401), "{file}");
    }

    fs::write(home.data().join("tokens-revoked"), [0; 17]).unwrap();
    for line in [
        "backup damaged --data-dir data",
        "restore damaged --data-dir new",
    ] {
        expect(&home, line, 0, "may lack revocations");
    }
}

#[test]
fn a_tokens_file_that_locks_out_every_client_raises_an_alarm() {
    for is_deleted in [true, false] {
        let home = Dirs::new();
        let admin = token(&home, &["ops", "--role", "admin"]);
        let host = home.start();
        let (file, aside) = (home.data().join("tokens.toml"), home.data().join("aside"));
        fs::copy(&file, &aside).unwrap();
        if is_deleted {
            fs::remove_file(&file).unwrap();
        } else {
            fs::write(&file, "").unwrap();
        }
        until("the alarm", || host.log().contains("tokens-unusable"));
        if is_deleted {
            expect(&home, "token list --data-dir data", 0, "is missing");
        }
        host.get("/readyz")
            .expect(if is_deleted { 503 } else { 200 });
        fs::rename(&aside, &file).unwrap();
        until("the alarm to clear", || {
            ask(&host, &admin, "GET", "/v1/alarms").expect(200).json()["active"] == 0
        });
    }
}

#[test]
fn a_client_with_an_expired_token_raises_an_alarm_until_the_token_is_revoked() {
    let home = Dirs::new();
    let admin = token(&home, &["ops", "--role", "admin"]);
    let expired = token(&home, &["shop", "--role", "admin", "--expires", "1s"]);
    let host = home.start();
    let alarms = || ask(&host, &admin, "GET", "/v1/alarms").expect(200).json();
    until("the alarm", || {
        ask(&host, &expired, "GET", "/v1/queues").status == 401
            && alarms().to_string().contains("token-expiring")
    });
    expect(&home, "token revoke shop --data-dir data", 0, "");
    until("the alarm to clear", || alarms()["active"] == 0);
}

#[test]
fn a_running_host_applies_a_copied_list_of_revocations_and_reports_its_damage() {
    let (home, other) = (Dirs::new(), Dirs::new());
    let [admin, stolen] = ["ops", "shop"].map(|name| token(&home, &[name, "--role", "admin"]));
    fs::create_dir_all(other.data()).unwrap();
    let copy =
        |from: &Dirs, to: &Dirs, file| fs::copy(from.data().join(file), to.data().join(file));
    copy(&home, &other, "tokens.toml").unwrap();
    expect(&other, "token revoke shop --data-dir data", 0, "");
    let host = home.start();
    let status = || ask(&host, &stolen, "GET", "/v1/queues").status;
    let alarms = || ask(&host, &admin, "GET", "/v1/alarms").expect(200).json();
    assert_eq!(status(), 200);

    fs::write(home.data().join("tokens-revoked"), [0; 17]).unwrap();
    until("the alarm", || {
        alarms().to_string().contains("tokens-revoked")
    });
    copy(&other, &home, "tokens-revoked").unwrap();
    until("the revocation", || status() == 401);
    until("the alarm to clear", || alarms()["active"] == 0);

    let list = |home: &Dirs| fs::read(home.data().join("tokens-revoked")).ok();
    fs::remove_file(home.data().join("tokens-revoked")).unwrap();
    until("the list to return", || list(&home) == list(&other));
    assert_eq!(status(), 401);
}

#[test]
fn a_host_that_lost_its_tokens_starts_only_after_auth_was_turned_off() {
    for keeps_audit_log in [true, false] {
        let home = Dirs::new();
        token(&home, &["ops", "--role", "admin"]);
        assert_eq!(home.start().stop(), 0);
        fs::remove_file(home.data().join("tokens.toml")).unwrap();
        if keeps_audit_log {
            fs::remove_file(home.data().join("tokens-required")).unwrap();
        } else {
            fs::remove_dir_all(home.data().join("audit")).unwrap();
        }
        for _ in 0..2 {
            let log = home.try_start(&[], &[]).err().expect("refused");
            assert!(log.contains("[invalid-configuration]"), "{log}");
        }
        assert_eq!(home.start_with(&["--auth", "off"], &[]).stop(), 0);
        home.start().get("/v1/queues").expect(200);
    }
}
