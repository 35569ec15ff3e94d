//! Database definitions: their storage, and the refusals that protect them.

use oncue_core::code::Code;
use oncue_core::definition::DatabasePatch;
use oncue_core::names::DatabaseName;
use oncue_manager::ManagerConfig;

use crate::rig::Rig;
use crate::values::owned;

fn ledger() -> DatabaseName {
    "ledger".parse().unwrap()
}

fn with_ledger() -> Rig {
    let mut rig = Rig::new();
    let attributes = [
        ("url", "postgres://app@127.0.0.1:1/ledger"),
        ("password-secret", "ledger-password"),
    ];
    let patch = DatabasePatch::parse_flags(&owned(&attributes)).unwrap();
    let handle = rig.handle.clone();
    rig.ask(handle.databases().define(ledger(), patch)).unwrap();
    rig
}

#[test]
fn a_database_survives_restarts_until_it_is_unused_and_deleted() {
    let mut rig = with_ledger();
    rig.process("p", &[("grants.databases-at-least-once", "ledger")]);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    let handle = rig.handle.clone();
    let view = rig.ask(handle.databases().get(ledger())).unwrap();
    assert_eq!(view.attributes.password_secret, "ledger-password");
    assert_eq!((view.used_by.len(), view.needs_inbox), (1, false));
    let refused = rig.ask(handle.databases().delete(ledger(), false));
    assert_eq!(refused.unwrap_err().code, Code::DatabaseInUse);
    rig.process("p", &[("grants.databases-at-least-once", "")]);
    rig.ask(handle.databases().delete(ledger(), false)).unwrap();
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    let handle = rig.handle.clone();
    let gone = rig.ask(handle.databases().get(ledger()));
    assert_eq!(gone.unwrap_err().code, Code::UnknownDatabase);
}

#[test]
fn no_task_starts_with_a_grant_for_the_password_of_a_database() {
    // The second name is read from the same environment variable as the first.
    for (secret, tasks) in [("ledger-password", 0), ("Ledger.Password", 0), ("other", 1)] {
        let mut rig = with_ledger();
        rig.plugin("p", &[("grants.secrets", secret)], &[("in", &[])]);
        rig.put("in", "x");
        assert_eq!(rig.waiting(), tasks, "{secret}");
        rig.run_all();
    }
}

#[test]
fn no_task_starts_with_a_grant_for_the_client_key_of_a_database() {
    let url = "postgres://app@127.0.0.1:1/ledger?sslcert=/s/app.pem&sslkey=%2Fs%2Fapp.key";
    for (secret, tasks) in [("app.key", 0), ("app.pem", 1), ("key", 1)] {
        let mut rig = Rig::new();
        let patch = DatabasePatch::parse_flags(&owned(&[("url", url)])).unwrap();
        let handle = rig.handle.clone();
        rig.ask(handle.databases().define(ledger(), patch)).unwrap();
        rig.plugin("p", &[("grants.secrets", secret)], &[("in", &[])]);
        rig.put("in", "x");
        assert_eq!(rig.waiting(), tasks, "{secret}");
        rig.run_all();
    }
}

#[test]
fn a_refused_delete_names_every_process_that_uses_the_database() {
    let mut rig = with_ledger();
    for process in ["p", "q"] {
        rig.process(process, &[("grants.databases-at-least-once", "ledger")]);
    }
    let handle = rig.handle.clone();
    let refused = rig.ask(handle.databases().delete(ledger(), false));
    let message = refused.unwrap_err().message;
    assert!(
        message.contains("\"p\"") && message.contains("\"q\""),
        "{message}"
    );
}
