//! An operator who uses breakers, schedules, rollouts, pauses and redrives.

use oncue_core::definition::QueuePatch;
use oncue_core::names::QueueName;
use oncue_core::rollout::Tally;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::rollout::NextVersion;

use super::Spread;
use super::definitions::{announce, plugin};
use super::guest::BAD_VERSION;
use crate::auditor::Promise;
use crate::host::patch;
use crate::plan::{Address, DEAD_LETTERS, HANDLED, HOMED, OUT, PROTECTED, TICKS, name};
use crate::run::Checked;

const BREAKER: &str = "target.breaker=on target.failures=2 target.pause=20ms \
                       target.max-pause=200ms target.grace=1s";

impl Spread {
    pub(super) fn configure(&mut self) {
        self.has_breakers = true;
        for at in self.layout.managers() {
            self.visit(at, |handle, _| async move {
                for queue in PROTECTED {
                    handle.queues().alter(name(queue), patch(BREAKER)).await?;
                }
                let flags = [("trigger", "none"), ("schedule", "* * * * * *")];
                let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned()));
                let schedule = QueuePatch::parse_flags(&flags).expect("valid attributes");
                handle
                    .queues()
                    .define(name(TICKS), schedule)
                    .await
                    .map(drop)
            });
        }
    }

    pub(super) fn roll_out(&mut self, at: Address, version: usize, is_bad: bool) {
        let kind = if is_bad { BAD_VERSION } else { "good" };
        for queue in HANDLED {
            let mut update = plugin((self.layout, self.setup), (queue, at), 0);
            let current = update.state.serving().cloned().expect("a version serves");
            if current.style.works_the_queue() {
                continue;
            }
            let next = NextVersion {
                digest: format!("{queue}-{version}-{kind}"),
                style: Ok(current.style),
                tally: Tally::default(),
            };
            update.state = PluginState::RollingOut(current, Box::new(next));
            self.visit(
                at,
                |handle, _| async move { announce(&handle, update).await },
            );
        }
    }

    pub(super) fn pause(&mut self, at: Address, queue: QueueName) {
        self.paused.insert((at, queue.clone()));
        self.visit(at, |handle, ledger| async move {
            let order = ledger.lock().pause_begins(at, &queue);
            handle.queues().pause(queue.clone(), true).await?;
            let home = handle.homes().get(&queue)?;
            let is_home = home.is_here && home.moving.is_none();
            let mut ledger = ledger.lock();
            ledger.pause_is_confirmed((at, queue), order, handle.now(), is_home);
            Ok(())
        });
    }

    pub(super) fn unpause(&mut self) -> Checked {
        self.check_home_is_paused()?;
        for (at, queue) in self.paused.clone() {
            self.visit(at, |handle, ledger| async move {
                ledger.lock().resume_begins(at, &queue);
                handle.queues().pause(queue, false).await
            });
        }
        Ok(())
    }

    /// A pause at the home lasts until an operator ends it, wherever the queue has moved since.
    fn check_home_is_paused(&mut self) -> Checked {
        let Some(paused_at) = self.ledger.lock().home_paused_at() else {
            return Ok(());
        };
        for home in self.homes() {
            if !self.is_sound(home) {
                continue;
            }
            let manager = self.fleet.manager(home);
            let view = manager.ask(async |it| it.queues().get(name(HOMED)).await);
            if !self.expect(home, view)?.paused {
                let detail = format!(
                    "{HOMED} was paused at manager{paused_at}, and is not at its home manager{home}"
                );
                return self.fail(Promise::Limits, detail);
            }
            if home != paused_at {
                self.ledger.lock().reach("pause kept over a move");
            }
        }
        Ok(())
    }

    pub(super) fn redrive(&mut self, at: Address) {
        self.visit(at, |handle, ledger| async move {
            let filter = DeadLetterFilter {
                from: Some(name(OUT)),
                reason: Some("undeliverable".to_owned()),
                include_unchecked: true,
                ..DeadLetterFilter::default()
            };
            if handle
                .dead_letters()
                .redrive(&name(DEAD_LETTERS), &filter)
                .await?
                .done
                > 0
            {
                ledger.lock().reach("redriven");
            }
            Ok(())
        });
    }

    /// A circuit whose queue holds only messages that always fail stays open, as the manual says.
    /// The operator then turns the breaker off, so that they become dead letters.
    pub(super) fn turn_off_open_breakers(&mut self) {
        for at in self.layout.managers() {
            self.visit(at, |handle, ledger| async move {
                let targets = handle.targets().list().await?.targets;
                for target in targets.into_iter().filter(|it| it.is_open()) {
                    ledger.lock().reach("circuit opened");
                    for queue in target.queues {
                        let off = patch("target.breaker=off");
                        handle.queues().alter(queue, off).await?;
                    }
                }
                Ok(())
            });
        }
    }

    /// Notes whether some circuit has opened.
    pub(super) fn note_circuits(&mut self) -> Checked {
        for at in self.layout.managers() {
            let view = self
                .fleet
                .manager(at)
                .ask(async |it| it.targets().list().await);
            if self
                .expect(at, view)?
                .targets
                .iter()
                .any(|it| it.opened > 0)
            {
                self.ledger.lock().reach("circuit opened");
            }
        }
        Ok(())
    }
}
