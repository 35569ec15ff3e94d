//! Wrong settings do no harm, and an operator can see what is wrong.

use super::database::Database;
use super::hosts::{self, join};
use crate::auth::token;
use crate::host::Dirs;

#[test]
fn a_host_of_another_store_is_refused_before_it_shares_tokens_or_plugins() {
    let Some(database) = Database::start() else {
        return;
    };
    let url = database.url();
    let ([home], [staging]) = hosts::start(&format!("{url}?schema=staging"), &[]);
    assert_eq!(staging.stop(), 0);
    token(&home, &["tester", "--role", "admin"]);
    home.write("trial.toml", "[queue.trial]\n");
    let log = home
        .try_start(&["--store", &url], &[])
        .err()
        .expect("refused");
    assert!(log.contains("a copy of another store"), "{log}");
    let shared = database.psql("SELECT count(*) FROM oncue.documents WHERE length(body) > 0");
    assert_eq!(shared.trim(), "0");
    hosts::owner([&join(&home, &url, "a", &["--accept-loss"])]);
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
