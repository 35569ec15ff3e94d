//! Checks random sequences of uncommitted takes against a model.

use std::collections::BTreeMap;

use super::*;

/// The expected final state of a message in the randomised test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Ready,
    Taken,
    Retried,
}

/// Runs random sequences of puts, takes, commits and releases, pausing and resuming commits in
/// between.
#[test]
fn any_order_of_uncommitted_takes_leaves_what_it_should() {
    for seed in 0..40 {
        let mut case = Case::new();
        let mut random = fastrand::Rng::with_seed(seed);
        let mut fates: BTreeMap<MessageId, Fate> = BTreeMap::new();
        let mut commits = Vec::new();
        for _ in 0..120 {
            let taken: Vec<_> = fates
                .iter()
                .filter_map(|(id, fate)| (*fate == Fate::Taken).then_some(*id))
                .collect();
            let chosen = random.choice(&taken).copied();
            match (random.u8(0..10), chosen) {
                (0..=3, _) => {
                    let (id, commit) = case.put();
                    fates.insert(id, Fate::Ready);
                    commits.push(commit);
                }
                (4, _) => {
                    let keyed = case
                        .rig
                        .draft(&case.q)
                        .key(&random.u64(..).to_string(), None, END);
                    let (id, commit) = case.submit(keyed);
                    fates.insert(id, Fate::Ready);
                    commits.push(commit);
                }
                (5..=6, _) => {
                    for id in case.take(random.usize(1..4)) {
                        let before = fates.insert(id, Fate::Taken);
                        assert_eq!(before, Some(Fate::Ready), "{id} was taken twice");
                    }
                }
                (7, Some(id)) => {
                    fates.insert(id, Fate::Ready);
                    case.rig.release(case.owner, &case.q, id);
                }
                (8, Some(id)) => match random.bool() {
                    true => {
                        fates.remove(&id);
                        commits.push(case.passes_on(id));
                    }
                    false => {
                        fates.insert(id, Fate::Retried);
                        let unit = case.unit(id, later(Wait::Retry, END));
                        commits.push(case.rig.store().commit(unit));
                    }
                },
                (9, _) => {
                    case.pause(false);
                    for commit in commits.drain(..) {
                        commit.wait().expect("nothing is refused");
                    }
                    case.rig.check();
                    case.pause(random.u8(0..4) > 0);
                }
                _ => {}
            }
        }
        case.pause(false);
        for commit in commits {
            commit.wait().expect("nothing is refused");
        }
        case.rig.check();
        let ending = random.choice([Ending::Kill, Ending::Close]).expect("two");
        case.rig.reopen(ending);
        let found: Vec<_> = case.rig.everything(&case.q);
        assert_eq!(found.len(), fates.len(), "seed {seed}");
        for browsed in found {
            let wanted = match fates.get(&browsed.message.header.id) {
                Some(Fate::Retried) => MessageState::Waiting(Wait::Retry, END),
                Some(_) => MessageState::Ready,
                None => panic!("seed {seed}: a message came back"),
            };
            assert_eq!(browsed.state, wanted, "seed {seed}");
        }
    }
}
