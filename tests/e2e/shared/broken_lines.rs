//! Breaks the database connection at each protocol message of an append, a lease claim and the
//! resolution of a commit in doubt. With `ONCUE_EVERY_BYTE=1`, breaks it at each byte.

use std::thread;
use std::time::Duration;

use oncue_store::CommitError;
use oncue_store::embedded::EmbeddedStore;

use super::database::Database;
use super::proxy::{Damage, Place, Proxy, Trap, Way};
use super::stepped::{Machine, VALUE, catch_up, commit, units};
use crate::chance::number_from;
use crate::wait::until;

/// The shortest there is: each swallowed statement is waited for.
const LEASE: Duration = Duration::from_millis(500);

/// The database has run the statement, and has not committed it.
const SYNC_LOST: Trap = Trap {
    way: Way::ToServer,
    place: Place::Before(b'S'),
    damage: Damage::Swallowed,
};

/// A store, a machine that reaches it through a proxy, and a rival with a sound line.
struct Scene<'a> {
    machine: Machine,
    rival: Machine,
    proxy: Proxy,
    database: &'a Database,
    schema: String,
    offered: u64,
    acknowledged: Vec<u64>,
}

impl<'a> Scene<'a> {
    fn new(database: &'a Database, schema: String, lease: Duration) -> Self {
        let proxy = Proxy::to(database.port);
        Self {
            machine: Machine::new(&format!("{}&schema={schema}", proxy.url()), lease),
            rival: Machine::new(&format!("{}?schema={schema}", database.url()), lease),
            proxy,
            database,
            schema,
            offered: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Commits the next unit while `meanwhile` runs, which can ask whether it is answered.
    /// True when it is acknowledged, false when it is refused. It may not stay in doubt.
    fn commit_while(
        &mut self,
        store: &EmbeddedStore,
        meanwhile: impl FnOnce(&Self, &dyn Fn() -> bool),
    ) -> bool {
        self.offered += 1;
        let answer = thread::scope(|scope| {
            let committer = scope.spawn(|| commit(store, self.offered));
            meanwhile(self, &|| committer.is_finished());
            committer.join().unwrap()
        });
        match &answer {
            Ok(()) => self.acknowledged.push(self.offered),
            Err(error) => assert_eq!(*error, CommitError::Moved),
        }
        answer.is_ok()
    }

    fn commit(&mut self, store: &EmbeddedStore) -> bool {
        self.commit_while(store, |_, _| {})
    }

    /// A machine that has only the database finds the acknowledged units, each once, and no other.
    fn judge(&self) {
        let schema = &self.schema;
        let url = format!("{}?schema={schema}", self.database.url());
        let newcomer = Machine::new(&url, LEASE);
        let store = newcomer.own();
        assert_eq!(units(&store), self.acknowledged);
        let entries = format!("SELECT count(*) FROM {schema}.log WHERE batch LIKE '%{VALUE}%'");
        assert_eq!(
            self.database.psql(&entries),
            self.acknowledged.len().to_string()
        );
        newcomer.beat(&store);
        catch_up(&mut self.machine.follow(), &store);
    }
}

/// Plays `round` with a trap at each place in turn, until it answers that the trap lay behind its
/// last statement. It may keep its store from one round to the next.
fn at_every_place(
    statements: usize,
    round: impl Fn(&mut Scene<'_>, &mut Option<EmbeddedStore>, Trap) -> bool + Sync,
) {
    let database = Database::start_with(&["fsync = off"]);
    let place_at = match number_from("ONCUE_EVERY_BYTE", 0) {
        0 => Place::AfterMessages,
        _ => Place::AfterBytes,
    };
    let sweep = &|way: Way, damage: Damage| {
        let schema = format!("{way:?}_{damage:?}").to_lowercase();
        let mut scene = Scene::new(&database, schema, LEASE);
        let (mut kept, mut places) = (None, 0);
        let trap = |place| Trap { way, place, damage };
        while round(&mut scene, &mut kept, trap(place_at(places))) {
            places += 1;
        }
        eprintln!("{damage:?} {way:?}: {places} places");
        // Bind, Execute and Sync, and no fewer in answer.
        assert!(places >= 3 * statements, "only {places} places");
        drop(kept);
        scene.judge();
    };
    thread::scope(|scope| {
        for way in [Way::ToServer, Way::ToClient] {
            for damage in [Damage::Cut, Damage::Swallowed] {
                scope.spawn(move || sweep(way, damage));
            }
        }
    });
}

/// A round in which an owner without a rival commits through these traps.
fn commit_through(scene: &mut Scene<'_>, kept: &mut Option<EmbeddedStore>, traps: &[Trap]) -> bool {
    let store = kept.get_or_insert_with(|| scene.machine.own());
    // This one also meets what the last round has delivered late.
    assert!(scene.commit(store), "before {traps:?}");
    scene.machine.beat(store);
    traps.iter().for_each(|trap| scene.proxy.set(*trap));
    assert!(scene.commit(store), "{traps:?}");
    scene.proxy.heal()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_append_that_breaks_anywhere_is_acknowledged_and_stored_once() {
    at_every_place(1, |scene, kept, trap| commit_through(scene, kept, &[trap]));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_stored_append_is_not_repeated_wherever_its_settling_breaks() {
    let answer_lost = Trap {
        way: Way::ToClient,
        place: Place::Before(b'Z'),
        damage: Damage::Cut,
    };
    at_every_place(2, |scene, kept, trap| {
        commit_through(scene, kept, &[answer_lost, trap])
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_absent_append_is_repeated_wherever_its_settling_breaks() {
    let rolled_back = Trap {
        damage: Damage::Cut,
        ..SYNC_LOST
    };
    at_every_place(3, |scene, kept, trap| {
        commit_through(scene, kept, &[rolled_back, trap])
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_owner_that_is_replaced_amid_a_broken_append_answers_what_is_true() {
    at_every_place(1, |scene, _, trap| {
        let store = scene.machine.own();
        scene.machine.beat(&store);
        scene.proxy.set(trap);
        scene.proxy.refuse_new_lines();
        let (mut successor, mut has_broken) = (None, false);
        scene.commit_while(&store, |scene, is_answered| {
            until("the break", || scene.proxy.has_refused() || is_answered());
            has_broken = scene.proxy.has_refused();
            successor = Some(scene.rival.own());
            scene.proxy.heal();
        });
        assert!(!scene.commit(&store), "{trap:?}");
        assert_eq!(units(&successor.unwrap()), scene.acknowledged, "{trap:?}");
        has_broken
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_claim_that_breaks_anywhere_ends_with_one_owner_who_has_every_unit() {
    at_every_place(4, |scene, _, trap| {
        let deposed = scene.rival.own();
        assert!(scene.commit(&deposed));
        scene.rival.beat(&deposed);
        let mut follower = scene.machine.follow();
        catch_up(&mut follower, &deposed);
        // One that is read only after the claim. A swallowed read is waited for too long.
        if trap.damage == Damage::Cut {
            assert!(scene.commit(&deposed));
        }
        scene.proxy.set(trap);
        let store = scene.machine.take_over(follower);
        let has_sprung = scene.proxy.heal();
        assert!(!scene.commit(&deposed), "{trap:?}");
        assert!(scene.commit(&store), "{trap:?}");
        assert_eq!(units(&store), scene.acknowledged, "{trap:?}");
        has_sprung
    });
}

/// Later the entry's number is taken, which would refuse it too.
#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_epoch_refuses_an_append_before_the_next_owner_has_written() {
    let database = Database::start();
    let mut scene = Scene::new(&database, "oncue".to_owned(), LEASE);
    let deposed = scene.machine.own();
    scene.machine.beat(&deposed);
    let _claimant = scene.rival.claim(scene.rival.follow());
    assert!(!scene.commit(&deposed));
    drop(deposed);
    scene.judge();
}

/// The rival claims while an append whose Sync is lost has the lease locked. True when that append
/// is acknowledged.
fn claim_against_a_lock(database: &Database, lease: Duration, meanwhile: impl Fn(&Proxy)) -> bool {
    let mut scene = Scene::new(database, "oncue".to_owned(), lease);
    let store = scene.machine.own();
    scene.machine.beat(&store);
    let last_locker = || database.psql("SELECT xmax FROM oncue.lease");
    let before = last_locker();
    scene.proxy.set(SYNC_LOST);
    scene.proxy.refuse_new_lines();
    let mut found = Vec::new();
    let is_acknowledged = scene.commit_while(&store, |scene, _| {
        until("the append's lock", || last_locker() != before);
        thread::scope(|scope| {
            scope.spawn(|| found = units(&scene.rival.own()));
            meanwhile(&scene.proxy);
        });
        scene.proxy.heal();
    });
    assert_eq!(found, scene.acknowledged);
    drop(store);
    scene.judge();
    is_acknowledged
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_append_whose_sync_is_lost_does_not_block_the_take_over() {
    let database = Database::start();
    assert!(!claim_against_a_lock(
        &database,
        Duration::from_secs(4),
        |_| {}
    ));
    assert!(database.log().contains("due to transaction timeout"));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_claim_waits_for_an_append_whose_sync_is_late_and_then_reads_it() {
    let database = Database::start();
    let waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    assert!(claim_against_a_lock(
        &database,
        Duration::from_secs(100),
        |proxy| {
            until("the claim to wait", || !database.psql(waiting).is_empty());
            proxy.heal();
        }
    ));
}
