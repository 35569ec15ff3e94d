//! Tests that a backup shows its incoming channels, so that a restore can warn about them.

use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_store::backup::{Backup, Reader};
use oncue_store::doubt_rows::{CHANNEL_PROGRESS, INCOMING_CHANNELS};
use oncue_store::random::Random;

use super::{Embedded, options};
use crate::rig::NOW;

#[test]
fn a_backup_counts_incoming_channels_but_not_outgoing_ones() {
    let (rig, _home) = Embedded::rig(options());
    let mut unit = Unit::default();
    for namespace in [INCOMING_CHANNELS, CHANNEL_PROGRESS] {
        unit.writes.push(StateWrite {
            namespace: namespace.to_owned(),
            key: "paris".to_owned(),
            value: Some(b"{}".to_vec().into()),
        });
    }
    rig.commit(unit).unwrap();
    let snapshot = rig.store().snapshot().unwrap().unwrap();
    let (mut backup, mut file) = (Backup::new(snapshot, NOW, &Random::default()), Vec::new());
    loop {
        let piece = backup.read_at(file.len() as u64).unwrap().unwrap();
        if piece.is_empty() {
            break;
        }
        file.extend_from_slice(&piece);
    }

    let mut reader = Reader::open(file.as_slice()).unwrap();
    while reader.read().unwrap().is_some() {}
    assert_eq!(reader.incoming_channels(), 1);
}
