//! Settles messages in doubt from their inbox rows.
//!
//! A complete row means that the transaction committed, so the store may no longer refuse its puts.
//! A missing row means that it did not, but only while the row would have been kept, and only in
//! the inbox that the transaction used. If nothing can be proved, the message becomes a dead
//! letter.

use std::sync::Arc;

use bytes::Bytes;
use oncue_core::canary::canary;
use oncue_core::message::{DeadLetter, DeadLetterReason, Message};
use oncue_core::names::{DatabaseName, QueueName};
use oncue_core::quantity::format_duration;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::{Disposition, Settle, StateRead, Unit};
use oncue_store::fail_point::{self, SQL_RESOLVE_ABORT};
use oncue_store::{CommitError, StoreError};

use super::committed_puts::{InboxUsers, accepted, reapplied};
use super::shared_puts::{Loaded, SharedPuts, marker};
use crate::contract::database::{DatabaseError, Lookup};
use crate::observe::metrics::By;
use crate::queues::databases::advice::{self, InboxRow};
use crate::queues::databases::effects::{Cipher, Effects};
use crate::queues::databases::intent::{Doubt, Intent, NAMESPACE, deletion, record_name};
use crate::queues::databases::{last_commits, unsettled};
use crate::queues::{ManagerState, Settler};

/// The reason why a message stays in doubt if its transaction used another inbox table. Retries do
/// not help until an operator acts.
pub(super) const INBOX_REPLACED: &str = "the host cannot check whether the transaction committed. \
    The database's inbox table (oncue_inbox, which records commits) was truncated, dropped or \
    replaced, or is a copy. If you changed the database's url attribute, set it back. Otherwise \
    delete the database's definition with --force, wait for the messages to become dead letters, \
    and define it again. Then follow the steps in each dead letter. The host cannot recreate the \
    output messages of a transaction that did commit, so you must put those by hand";

/// The work that remains after one attempt to resolve a batch of in-doubt database transactions.
#[derive(Default)]
pub(super) struct Round {
    /// The messages whose in-doubt transaction has yet to be looked up in the database.
    pub(super) unasked: Vec<Doubt>,
    /// The messages whose in-doubt transaction was looked up but could not be resolved, each with
    /// the reason.
    pub(super) stuck: Vec<(Doubt, String)>,
    /// The reason why the database did not answer.
    pub(super) failure: Option<DatabaseError>,
}

enum Verdict {
    /// The transaction committed.
    ///
    /// `Effects` holds the handler's puts, read back from the database. `Intent` identifies the
    /// commit, so that the host can later detect if the database loses it.
    Committed(Effects, Box<Intent>),
    RolledBack,
    /// It can never be determined whether the transaction committed.
    ///
    /// The string gives the reason. `InboxRow` says whether the database's record of the commit is
    /// missing or unusable, which determines the advice shown to the operator.
    Unknowable(String, InboxRow),
}

/// The store changes that resolve one message's in-doubt database transaction.
struct Settlement {
    unit: Unit,
    message: Option<Message>,
    disposition: Option<Disposition>,
    is_recovered: bool,
    /// The details of the handler's transaction, if it committed. The commit may predate a restore
    /// of the store, or come from another copy of the store.
    commit: Option<Box<Intent>>,
}

/// Asks the database whether the in-doubt transactions in `doubts` committed, and updates each
/// transaction's message in the store accordingly. Returns the messages that remain in doubt.
pub(super) async fn resolve(
    shared: Arc<ManagerState>,
    name: DatabaseName,
    mut doubts: Vec<Doubt>,
    inbox_users: InboxUsers,
) -> Round {
    let mut round = Round::default();
    let is_defined = shared.database_definitions.get(&name).is_some();
    let mut verdicts = Vec::new();
    if is_defined {
        let keys = doubts.iter().map(|it| it.intent.key.clone()).collect();
        let lookup = match &shared.databases.pools {
            Some(pools) => pools.look_up(&name, keys).await,
            None => Err(DatabaseError::unavailable(format!(
                "database \"{name}\" cannot be used, because this queue manager was started \
                 without database support. Run the queue manager with \"oncue serve\", which \
                 includes that support"
            ))),
        };
        let lookup = match lookup {
            Ok(lookup) => lookup,
            Err(error) => {
                (round.unasked, round.failure) = (doubts, Some(error));
                return round;
            }
        };
        fail_point::abort_at(SQL_RESOLVE_ABORT);
        round.unasked = doubts.split_off(lookup.values.len().min(doubts.len()));
        let rows = lookup.values.iter().zip(&lookup.kept_for);
        for (doubt, (value, kept_for)) in doubts.iter().zip(rows) {
            verdicts.push(judge(&shared, doubt, &lookup, value.clone(), *kept_for));
        }
    } else {
        let why = "its definition was deleted";
        let deleted = || Ok(Verdict::Unknowable(why.to_owned(), InboxRow::Unchecked));
        verdicts.resize_with(doubts.len(), deleted);
    }
    let judged = load_shared_puts(&shared, doubts, verdicts, &mut round).await;
    // All units are submitted before any is awaited, so that they share a sync.
    let mut submitted = Vec::new();
    for (doubt, verdict) in judged {
        let plan = |verdict| {
            settlement(&shared, &doubt, verdict, &inbox_users).map_err(|it| it.to_string())
        };
        match verdict.and_then(plan) {
            Ok(mut settlement) => {
                let commit = shared.store.commit(std::mem::take(&mut settlement.unit));
                submitted.push((doubt, settlement, commit));
            }
            Err(why) => round.stuck.push((doubt, why)),
        }
    }
    for (mut doubt, settlement, commit) in submitted {
        match commit.await {
            Ok(_) => settled(&shared, &doubt, &settlement),
            Err(error) => {
                if matches!(error, CommitError::UnknownQueue(_)) {
                    // The backout queue that was chosen for the message may have been deleted.
                    doubt.if_absent = None;
                }
                round.stuck.push((doubt, error.to_string()));
            }
        }
    }
    round
}

/// Loads the output messages of each committed transaction in `verdicts`, querying the database if
/// necessary.
///
/// Returns the transactions that are ready to be resolved. The others are added to `round` for a
/// later retry.
async fn load_shared_puts(
    shared: &ManagerState,
    doubts: Vec<Doubt>,
    verdicts: Vec<Result<Verdict, String>>,
    round: &mut Round,
) -> Vec<(Doubt, Result<Verdict, String>)> {
    // A handler call that consumed several messages saves its puts in only one message's database
    // row, so another row may have to be read.
    let (mut puts, mut judged) = (SharedPuts::default(), Vec::new());
    let mut postponed = Vec::new();
    for (doubt, mut verdict) in doubts.into_iter().zip(verdicts) {
        let loaded = match &mut verdict {
            Ok(Verdict::Committed(effects, _)) => puts.load(shared, &doubt, effects).await,
            _ => Ok(Loaded::Ready),
        };
        match loaded {
            Ok(Loaded::Ready) => judged.push((doubt, verdict)),
            Ok(Loaded::Postponed) => postponed.push(doubt),
            Ok(Loaded::Missing) => {
                let why = "its commit record in the table oncue_inbox was deleted or altered. That \
                           record also held the handler's output messages";
                let verdict = Verdict::Unknowable(why.to_owned(), InboxRow::Unusable);
                judged.push((doubt, Ok(verdict)));
            }
            Err(why) => round.stuck.push((doubt, why)),
        }
    }
    postponed.append(&mut round.unasked);
    round.unasked = postponed;
    judged
}

/// Determines whether an in-doubt transaction committed, based on the commit record found in the
/// database.
///
/// `value` is the commit record, or `None` if the query `lookup` found none. `kept_for` is the
/// record's remaining retention time.
///
/// Returns an error if the outcome cannot be determined yet.
fn judge(
    shared: &ManagerState,
    Doubt { intent, .. }: &Doubt,
    lookup: &Lookup,
    value: Option<Bytes>,
    kept_for: Millis,
) -> Result<Verdict, String> {
    // A committed transaction leaves a row for its message in the database's inbox table.
    if let Some(value) = value {
        let cipher = Cipher::of(shared).map_err(|error| error.to_string())?;
        let altered = "its commit record in the table oncue_inbox cannot be decrypted (the row was \
             altered, or was written by another queue manager)";
        // After a restore, the row is older than the intent, and may have had another retention.
        let commit = Intent {
            inbox: lookup.inbox.clone(),
            instance: lookup.instance.clone(),
            since: shared.now(),
            keep_for: kept_for,
            ..intent.clone()
        };
        return Ok(match cipher.open(&intent.key, &value) {
            Some(effects) => Verdict::Committed(effects, Box::new(commit)),
            None => Verdict::Unknowable(altered.to_owned(), InboxRow::Unusable),
        });
    }
    if shared.now().since(intent.since) >= intent.keep_for {
        let why = format!(
            "the record of the commit may have expired. The host could not check the record within \
             {retention} (the database's inbox-retention attribute)",
            retention = format_duration(intent.keep_for)
        );
        return Ok(Verdict::Unknowable(why, InboxRow::Missing));
    }
    let is_copy = !intent.instance.is_empty() && lookup.instance != intent.instance;
    if is_copy || lookup.inbox != intent.inbox {
        return Err(INBOX_REPLACED.to_owned());
    }
    Ok(Verdict::RolledBack)
}

fn settlement(
    shared: &ManagerState,
    doubt: &Doubt,
    verdict: Verdict,
    inbox_users: &InboxUsers,
) -> Result<Settlement, StoreError> {
    let (key, mut unit) = (&doubt.intent.key, Unit::default());
    // The task's own unit of work may still commit. It deletes the intents, so checking their
    // revisions ensures that only one of the two units takes effect.
    for record in &doubt.records {
        if let Some((_, revision)) = shared.store.state(NAMESPACE, record)? {
            unit.reads.push(StateRead {
                namespace: NAMESPACE.to_owned(),
                key: record.clone(),
                revision: Some(revision),
            });
            unit.writes.push(deletion(record.clone()));
        }
    }
    let is_open = !unit.reads.is_empty();
    let found = match doubt.holder {
        Some(_) if is_open => shared.store.find(&key.queue, key.message)?,
        _ => None,
    };
    let message = found.map(|found| found.message);
    let (mut is_recovered, mut commit) = (false, None);
    let disposition = match verdict {
        _ if !is_open => None,
        Verdict::Committed(effects, proved) => {
            let is_own = (doubt.records).contains(&record_name(&effects.token, key.message));
            unit.writes.push(last_commits::record(&proved));
            commit = Some(proved);
            // If the message is gone and another task committed the row, that task's puts are done.
            is_recovered = is_own || message.is_some();
            if is_recovered && !canary("recovery-drops-puts") {
                if !effects.puts.is_empty() {
                    unit.writes.extend(effects.shared_row.as_ref().map(marker));
                }
                for put in effects.puts {
                    unit.puts.extend(match is_own {
                        true => accepted(shared, put.into())?,
                        false => reapplied(shared, put.into(), inbox_users)?,
                    });
                }
            }
            Some(Disposition::Remove)
        }
        Verdict::RolledBack => doubt.if_absent.clone(),
        Verdict::Unknowable(why, row) => {
            unit.writes.push(unsettled::mark(shared, &key.queue));
            Some(give_up(shared, doubt, message.as_ref(), &why, row))
        }
    };
    let disposition = disposition.filter(|_| message.is_some());
    if let Some(disposition) = disposition.clone() {
        unit.owner = doubt.holder;
        unit.settles.push(Settle {
            queue: key.queue.clone(),
            sequence: key.message.sequence,
            disposition,
        });
    }
    Ok(Settlement {
        unit,
        message,
        disposition,
        is_recovered,
        commit,
    })
}

/// Gives up on an in-doubt transaction, and returns a disposition that dead-letters its message.
/// `why` explains why the transaction's outcome is unknown.
fn give_up(
    shared: &ManagerState,
    Doubt { intent, .. }: &Doubt,
    message: Option<&Message>,
    why: &str,
    row: InboxRow,
) -> Disposition {
    let fix = match message {
        Some(_) => advice::for_dead_letter(row),
        None => format!(
            "The message no longer exists (a restart loses non-persistent messages), so there is \
             no dead letter to redrive. {steps}",
            steps = advice::without_redrive()
        ),
    };
    let detail = format!(
        "it is unknown whether database \"{database}\" committed the transaction for this message, \
         because {why}. {fix}",
        database = intent.database
    );
    let queue = intent.key.queue.clone();
    tracing::error!(%queue, message_id = %intent.key.message, "{detail}");
    let mut record = DeadLetter::of_channel(DeadLetterReason::InDoubt, queue, detail, shared.now());
    record.task = Some(intent.task.to_string());
    if let Some(earlier) = message.and_then(|it| it.dead_letter.as_deref()) {
        record.inherit(earlier);
    }
    Disposition::Move {
        to: QueueName::dead_letter(),
        record: Some(record),
        attempts: message.map(|it| it.attempts).unwrap_or_default(),
    }
}

/// Updates the in-memory state after an in-doubt transaction has been resolved. Call this after
/// committing `settlement` to the store.
///
/// If `settlement` does not decide what happens to the message, the message is released for
/// redelivery.
fn settled(shared: &ManagerState, doubt: &Doubt, settlement: &Settlement) {
    let (intent, key) = (&doubt.intent, &doubt.intent.key);
    if let Some(commit) = &settlement.commit {
        last_commits::notify_pools(shared, commit);
    }
    if let (Some(message), Some(disposition)) = (&settlement.message, &settlement.disposition) {
        let by = Settler::Task(intent.task, Default::default());
        shared.remember(&key.queue, message, disposition, by);
        shared.metrics.settled(By::Handler, disposition);
        shared.settled(&key.queue, [key.message.sequence]);
    } else if let Some(holder) = doubt.holder {
        let place = (key.queue.clone(), key.message.sequence);
        shared.store.release(holder, &[place]);
    }
    shared.databases.count(&intent.database, |counts| {
        counts.in_doubt = counts.in_doubt.saturating_sub(1);
        counts.recovered += u64::from(settlement.is_recovered);
    });
}
