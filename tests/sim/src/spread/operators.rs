//! Applications and operators. Whoever finds a manager down gives up.

use oncue_manager::contract::channel::{ChannelView, ResetChoice};
use oncue_manager::{ApiError, Handle};

use super::Spread;
use super::definitions::{load_plugin, manager_name};
use super::label::Label;
use super::ledger::SharedLedger;
use crate::host::patch;
use crate::plan::{Address, DEEP, HANDLED, OUT, Parcel, name};

impl Spread {
    /// Has somebody use a manager, and notes a refusal.
    pub(super) fn visit<F>(&mut self, at: Address, client: impl FnOnce(Handle, SharedLedger) -> F)
    where
        F: Future<Output = Result<(), ApiError>> + Send + 'static,
    {
        let Some(manager) = self.fleet.nodes[at].manager() else {
            return;
        };
        let ledger = self.ledger.clone();
        manager.spawn(|handle| {
            let asking = client(handle, ledger.clone());
            async move {
                if let Err(error) = asking.await {
                    ledger.lock().note(at, format_args!("refuses: {error}"));
                }
            }
        });
    }

    pub(super) fn put(&mut self, mut parcels: Vec<Parcel>) {
        // A restore takes keys back too, so a repeat would be a new message.
        parcels.retain(|parcel| !self.ledger.lock().is_rewound(parcel));
        let Some(at) = parcels.first().map(|parcel| parcel.source) else {
            return;
        };
        let puts = parcels
            .iter()
            .map(|it| Label::of(it).put(it, self.layout, at))
            .collect();
        self.visit(at, |handle, ledger| async move {
            ledger.lock().put_begins(&parcels);
            let answer = handle.put(puts, None).await.map(drop);
            ledger.lock().put_ends(&parcels, &answer);
            Ok(())
        });
    }

    pub(super) fn drain(&mut self, machine: Address, on: bool) {
        let name = match self.layout.is_worker(machine) {
            true => self.layout.name(machine),
            false => "host".to_owned(),
        };
        self.visit(self.layout.owner(machine), |handle, ledger| async move {
            let order = ledger.lock().drain_begins(machine);
            handle.workers().drain(name, on).await?;
            if on {
                ledger
                    .lock()
                    .drain_is_confirmed(machine, order, handle.now());
            }
            Ok(())
        });
    }

    pub(super) fn reload(&mut self, at: Address, version: usize) {
        let settings = (self.layout, self.setup);
        for queue in HANDLED {
            self.visit(at, |handle, _| async move {
                load_plugin(&handle, settings, (queue, at), version).await
            });
        }
    }

    pub(super) fn leave_room(&mut self, at: Address, room: Option<u64>) {
        self.ledger.lock().limited.extend(room.map(|_| at));
        self.visit(at, |handle, _| async move {
            let depth = handle.queues().get(name(OUT)).await?.depth + room.unwrap_or(DEEP);
            handle
                .queues()
                .alter(name(OUT), patch(&format!("max-depth={depth}")))
                .await
                .map(drop)
        });
    }

    pub(super) fn channel(&mut self, from: Address, to: Address) -> Option<ChannelView> {
        self.fleet.nodes[from]
            .manager()?
            .handle
            .channels()
            .get(&manager_name(self.layout, to))
            .ok()
    }

    pub(super) fn stop_channel(&mut self, from: Address, to: Address) {
        let name = manager_name(self.layout, to);
        self.visit(from, |handle, _| async move {
            handle.channels().stop(name).await.map(drop)
        });
    }

    pub(super) fn resume_channels(&mut self, choice: Option<ResetChoice>) {
        for (from, to) in self.layout.channels() {
            let name = manager_name(self.layout, to);
            self.visit(from, |handle, ledger| async move {
                let view = handle.channels().get(&name)?;
                let Some(cause) = view.cause else {
                    return Ok(());
                };
                ledger.lock().check_stop((from, to), &view, cause);
                let Some(choice) = choice else {
                    return handle.channels().start(name).await.map(drop);
                };
                ledger.lock().reset_begins((from, to), choice);
                handle.channels().reset(name, choice).await.map(drop)
            });
        }
    }
}
