//! Wrong settings do no harm, and an operator can see what is wrong.

use std::net::TcpListener;

use super::database::Database;
use super::hosts::{self, join};
use crate::auth::token;
use crate::host::{Dirs, oncue};
use crate::wait::until;

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_of_another_store_is_refused_before_it_shares_tokens_or_plugins() {
    let database = Database::start();
    let url = database.url();
    let ([home], [staging]) = hosts::start(&format!("{url}?schema=staging"), &[]);
    assert_eq!(staging.stop(), 0);
    token(&home, &["tester", "--role", "admin"]);
    home.write("trial.toml", "[queue.trial]\n");
    let log = home
        .try_start(&["--store", &url], &[])
        .err()
        .expect("refused");
    assert!(log.contains("a copy of a different store"), "{log}");
    let shared = database.psql("SELECT count(*) FROM oncue.documents WHERE length(body) > 0");
    assert_eq!(shared.trim(), "0");
    hosts::owner([&join(&home, &url, "a", &["--accept-loss"])]);
    assert!(log.contains("oncue backup rescue.backup"), "{log}");
    assert!(home.data().join("previous/copy/lock").exists());
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_new_host_with_another_name_is_refused_and_a_member_is_warned() {
    let database = Database::start();
    let url = database.url();
    let ([home], [production]) = hosts::start(&url, &["--name", "production"]);
    let stranger = Dirs::new();
    token(&stranger, &["tester", "--role", "admin"]);
    let joins = |name| stranger.try_start(&["--store", &url, "--name", name], &[]);
    let log = joins("staging").err().expect("refused");
    assert!(log.contains("--name production"), "{log}");
    let tokens = database.psql("SELECT length(body) FROM oncue.documents WHERE name = 'tokens'");
    assert!(tokens.parse::<u32>().unwrap() < 64, "no token was shared");

    assert_eq!(production.stop(), 0);
    let renamed = join(&home, &url, "a", &["--name", "staging"]);
    hosts::owner([&renamed]);
    until("the warning", || renamed.log().contains("the same name"));
    assert!(joins("staging").is_ok(), "the owner has renamed the store");
}

#[test]
fn an_empty_store_flag_starts_no_host_of_its_own() {
    let home = Dirs::new();
    let log = home
        .try_start(&["--store", ""], &[])
        .err()
        .expect("refused");
    assert!(log.contains("--store is empty"), "{log}");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_follower_at_a_wrong_address_is_shown_before_it_takes_over() {
    let database = Database::start();
    let (_homes, [a]) = hosts::start(&database.url(), &["--store-lease", "3s"]);
    let (home, wrong) = (Dirs::new(), ["--advertise", a.url.as_str()]);
    let b = join(&home, &database.url(), "b", &wrong);
    let page = |path: &str| String::from_utf8_lossy(&a.get(path).body).into_owned();
    let cure = "correct the advertise setting";
    for path in ["/v1/hosts", "/hosts", "/v1/doctor", "/v1/alarms"] {
        until(path, || page(path).contains(cure));
    }
    until("the command to say so", || {
        oncue(&b, &["hosts"]).1.contains(cure)
    });
    assert_eq!(b.stop(), 0);
    until("the alarm's end", || {
        !page("/v1/alarms").contains("host-unreachable")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_doctor_fails_a_follower_that_does_not_reach_the_owner() {
    let database = Database::start();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let wrong = format!("http://{}", silent.local_addr().unwrap());
    let flags = ["--store-lease", "60s", "--advertise", &wrong];
    let (_homes, [_a]) = hosts::start(&database.url(), &flags);
    let home = Dirs::new();
    let b = join(&home, &database.url(), "b", &flags[..2]);
    let (code, out, _) = oncue(&b, &["doctor"]);
    assert!(code == 1 && out.contains("cannot reach the store"), "{out}");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_doctor_fails_store_settings_that_a_start_would_refuse() {
    let database = Database::start();
    let (home, url) = (Dirs::new(), database.url());
    let plugins = format!("--plugins-dir={}", home.plugins().display());
    let fails = |flags: &[&str], cure: &str| {
        let (code, text) = home.offline(&[&["doctor", "--here", plugins.as_str()], flags].concat());
        assert!(code == 1 && text.contains(cure), "{text}");
    };
    fails(&["--store", &url, "--listen", "0.0.0.0:0"], "--advertise");
    database.psql("CREATE USER app");
    fails(
        &["--store", &url.replace("postgres@", "app@")],
        "CREATE SCHEMA",
    );
    std::fs::create_dir_all(home.data().join("copy")).unwrap();
    fails(&[], "with --store");
    std::fs::create_dir_all(home.data().join("store")).unwrap();
    fails(&["--store", &url], "holds a local store");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn without_a_database_a_browser_gets_a_page_and_only_a_token_gets_the_address() {
    let database = Database::start();
    let (homes, url) = ([Dirs::new(), Dirs::new()], database.url());
    let bearer = format!("Bearer {}", token(&homes[0], &["ops", "--role", "admin"]));
    let a = join(&homes[0], &url, "a", &[]);
    hosts::owner([&a]);
    let b = join(&homes[1], &url, "b", &[]);
    database.crash();
    until("no owner", || !hosts::is_owner(&a) && !hosts::is_owner(&b));
    let refusal = |path: &str, header: (&str, &str)| {
        let answer = b.request("GET", path, &[header], &[]).unwrap().expect(503);
        String::from_utf8_lossy(&answer.body).into_owned()
    };
    let address = format!("127.0.0.1:{}", database.port);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let text = refusal("/v1/queues", ("authorization", bearer.as_str()));
            assert!(text.contains(&address), "{text}");
        });
        let page = refusal("/", ("accept", "text/html"));
        assert!(
            page.contains("<p>this host cannot reach the database"),
            "{page}"
        );
        assert!(!page.contains(&address), "{page}");
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_without_its_copy_creates_another_store_only_with_accept_loss() {
    let database = Database::start();
    let ([home], [host]) = hosts::start(&database.url(), &[]);
    assert_eq!(host.stop(), 0);
    std::fs::remove_dir_all(home.data().join("copy")).unwrap();
    let typo = format!("{}?schema=typo", database.url());
    for _ in 0..2 {
        let refused = home.try_start(&["--store", &typo], &[]);
        let log = refused.err().expect("refused");
        assert!(log.contains("used with a store before"), "{log}");
    }
    hosts::owner([&join(&home, &typo, "a", &["--accept-loss"])]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_without_its_copy_joins_another_store_only_with_accept_loss() {
    let database = Database::start();
    let ([home], [host]) = hosts::start(&database.url(), &[]);
    assert_eq!(host.stop(), 0);
    std::fs::remove_dir_all(home.data().join("copy")).unwrap();
    let other = format!("{}?schema=other", database.url());
    let ([_other_home], [first]) = hosts::start(&other, &[]);
    assert_eq!(first.stop(), 0);
    let refused = home.try_start(&["--store", &other], &[]);
    let log = refused.err().expect("refused");
    assert!(log.contains("there is a different store"), "{log}");
    hosts::owner([&join(&home, &other, "b", &["--accept-loss"])]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_clean_stop_records_the_last_log_entry_so_that_its_loss_is_noticed() {
    let database = Database::start();
    let ([_home], [host]) = hosts::start(&database.url(), &[]);
    host.define_plain("q");
    host.put("q", b"last");
    assert_eq!(host.stop(), 0);
    let sql = "SELECT (SELECT max(number) FROM oncue.log) - acknowledged FROM oncue.lease";
    assert_eq!(database.psql(sql).trim(), "0");
}
