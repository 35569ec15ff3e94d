//! How many backups are held, and for how long.

use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::time::Timestamp;
use oncue_manager::{ManagerConfig, ManualClock};
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::memory::MemoryStore;

use crate::rig::Rig;

#[test]
fn two_backups_are_held_until_they_end_or_nobody_reads_them() {
    let home = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        ..EmbeddedOptions::default()
    };
    let store = Arc::new(EmbeddedStore::open(home.path(), options).unwrap());
    let clock = Arc::new(ManualClock::new(Timestamp(1_000_000)));
    let unused = Arc::new(MemoryStore::new(1, 0));
    let mut rig = Rig::over(ManagerConfig::default(), store, unused, clock);
    let handle = rig.handle.clone();
    let begin = || {
        handle
            .backups()
            .begin()
            .map(|it| it.id)
            .map_err(|it| it.code)
    };
    let (read, idle) = (begin().unwrap(), begin().unwrap());
    for _ in 0..2 {
        assert_eq!(begin(), Err(Code::TooManyBackups));
        rig.advance(6 * 60_000);
        handle.backups().read(&read, 0).unwrap();
    }
    assert_eq!(
        handle.backups().read(&idle, 0).unwrap_err().code,
        Code::UnknownBackup
    );
    handle.backups().end(&read).unwrap();
    assert!(begin().is_ok() && begin().is_ok());
}

#[test]
fn a_volatile_host_says_that_it_has_nothing_to_back_up() {
    assert_eq!(
        Rig::new().handle.backups().begin().unwrap_err().code,
        Code::NotSupported
    );
}
