//! Damage to the shared tokens and plugin files in the database is repaired, and never turns
//! authentication off.

use std::fs;

use super::database::Database;
use super::hosts::{join, owner, start};
use super::plugins::STEADY;
use super::tokens::{revoke, status};
use crate::auth::token;
use crate::host::Dirs;
use crate::plugins::{MANIFEST, serves, version};
use crate::wait::until;

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_running_host_repairs_the_token_list_and_an_emptied_list_admits_nobody() {
    let database = Database::start();
    let ([home], [a]) = start(&database.url(), &STEADY);
    let admin = token(&home, &["admin", "--role", "admin"]);
    until("the token to be shared", || {
        database.psql("SELECT count(*) FROM oncue.documents WHERE name = 'tokens-required'") == "1"
    });
    let body = || database.psql("SELECT body FROM oncue.documents WHERE name = 'tokens'");
    let damage = |body: &str| {
        database.psql(&format!(
            "UPDATE oncue.documents SET body = {body} WHERE name = 'tokens'"
        ));
    };
    let whole = body();
    for damaged in ["substr(body, 1, 30)", "''"] {
        damage(damaged);
        until("the repair", || body() == whole);
    }

    assert_eq!(a.stop(), 0);
    damage("''");
    let fresh = Dirs::new();
    let b = join(&fresh, &database.url(), "b", &STEADY);
    owner([&b]);
    assert_eq!(status(&b, "none"), 401);
    let _a = join(&home, &database.url(), "a", &STEADY);
    until("the token to return", || status(&b, &admin) == 200);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_running_host_repairs_a_token_list_that_keeps_its_length_and_still_parses() {
    let database = Database::start();
    let ([home], [_a]) = start(&database.url(), &STEADY);
    token(&home, &["watcher", "--role", "observer"]);
    until("the token to be shared", || {
        database.psql("SELECT count(*) FROM oncue.documents WHERE name = 'tokens-required'") == "1"
    });
    let body = || database.psql("SELECT body FROM oncue.documents WHERE name = 'tokens'");
    let whole = body();
    let damaged = database.psql(
        "UPDATE oncue.documents
         SET body = convert_to(replace(convert_from(body, 'UTF8'), 'observer', 'operator'), 'UTF8')
         WHERE name = 'tokens' RETURNING convert_from(body, 'UTF8')",
    );
    assert!(damaged.contains("operator"), "{damaged}");
    until("the repair", || body() == whole);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_outdated_host_does_not_restore_a_revoked_token_to_an_emptied_list() {
    let database = Database::start();
    let (homes, [a, b]) = start(&database.url(), &STEADY);
    let [kept, gone] = ["kept", "gone"].map(|name| token(&homes[1], &[name, "--role", "admin"]));
    until("the owner to know them", || {
        [gone.as_str(), "none"].map(|token| status(&a, token)) == [200, 401]
    });
    assert_eq!(b.stop(), 0);
    assert_eq!(revoke(&homes[0], "gone").0, 0);
    assert_eq!(a.stop(), 0);
    database.psql("UPDATE oncue.documents SET body = '' WHERE name = 'tokens'");

    let b = join(&homes[1], &database.url(), "b", &STEADY);
    owner([&b]);
    assert_eq!([&kept, &gone].map(|token| status(&b, token)), [200, 401]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_damaged_copy_of_the_revocations_is_written_again() {
    let database = Database::start();
    let ([home], [a]) = start(&database.url(), &STEADY);
    let [_, _, gone] = ["kept", "old", "gone"].map(|name| token(&home, &[name, "--role", "admin"]));
    assert_eq!(revoke(&home, "old").0, 0);
    let row = "name = 'tokens-required'";
    let length = || {
        database.psql(&format!(
            "SELECT length(body) FROM oncue.documents WHERE {row}"
        ))
    };
    until("the copy", || length() == "16");
    database.psql(&format!(
        "UPDATE oncue.documents SET body = set_bit(body, 7, 1) WHERE {row}"
    ));
    assert_eq!(revoke(&home, "gone").0, 0);
    assert_eq!(status(&a, &gone), 401);
    until("both revocations to be copied", || length() == "33");
    let fresh = Dirs::new();
    let _b = join(&fresh, &database.url(), "b", &STEADY);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_running_host_repairs_a_plugin_list_that_keeps_its_length() {
    let database = Database::start();
    let ([home], [a]) = start(&database.url(), &STEADY);
    a.define_plain("echo.out");
    home.write("p.toml", MANIFEST);
    home.write("p.wasm", version(1));
    serves(&a, "p", &version(1));
    let text = "convert_from(body, 'UTF8')";
    let damaged = database.psql(&format!(
        "UPDATE oncue.documents SET body = convert_to(replace({text}, 'p.wasm', 'q.wasm'), 'UTF8')
         WHERE name = 'plugins' RETURNING {text}"
    ));
    assert!(damaged.contains("q.wasm"), "{damaged}");
    let query = format!("SELECT {text} FROM oncue.documents WHERE name = 'plugins'");
    until("the repair", || !database.psql(&query).contains("q.wasm"));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_new_host_receives_plugin_files_whose_rows_were_deleted() {
    let database = Database::start();
    let ([home], [a]) = start(&database.url(), &STEADY);
    a.define_plain("echo.out");
    home.write("p.toml", MANIFEST);
    home.write("p.wasm", version(1));
    serves(&a, "p", &version(1));
    database.psql("DELETE FROM oncue.contents");

    let fresh = Dirs::new();
    let _b = join(&fresh, &database.url(), "b", &STEADY);
    until("the component to arrive", || {
        fs::read(fresh.plugins().join("p.wasm")).ok() == Some(version(1))
    });
}
