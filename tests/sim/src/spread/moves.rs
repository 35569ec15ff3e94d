//! An operator who moves a queue as the manual says.

use oncue_manager::contract::home::{HomeView, MoveOrder};

use super::Spread;
use super::definitions::manager_name;
use crate::host::patch;
use crate::plan::{Address, HOMED, name};
use crate::run::Checked;

impl Spread {
    fn home_view(&mut self, at: Address) -> Option<HomeView> {
        self.fleet.nodes[at]
            .manager()?
            .handle
            .homes()
            .get(&name(HOMED))
            .ok()
    }

    /// The managers that say that they are the home.
    pub(super) fn homes(&mut self) -> Vec<Address> {
        let managers = self.layout.managers();
        managers
            .filter(|at| self.home_view(*at).is_some_and(|view| view.is_here))
            .collect()
    }

    /// Returns whether a restored manager holds the queue until the others confirm its home.
    pub(super) fn is_home_held(&mut self) -> bool {
        self.layout.managers().any(|at| {
            let manager = self.fleet.manager(at);
            let view = manager.ask(async |it| it.queues().get(name(HOMED)).await);
            view.is_ok_and(|view| view.reason == Some("home-disputed"))
        })
    }

    /// Why the queue has not come to rest at one home.
    pub(super) fn unfinished_move(&mut self) -> Option<String> {
        let homes = self.homes();
        let mut views = self.layout.managers().filter_map(|at| self.home_view(at));
        let moving = views
            .find(|view| view.moving.is_some())
            .map(|view| view.sentence);
        moving.or_else(|| (homes.len() != 1).then(|| format!("{HOMED} has the homes {homes:?}")))
    }

    pub(super) fn move_queue(&mut self, to: Address) -> Checked {
        let Some(home) = self.homes().pop() else {
            return Ok(());
        };
        let (to, home_name) = (
            (to + usize::from(to == home)) % self.layout.managers,
            self.layout.name(home),
        );
        if self
            .home_view(to)
            .is_some_and(|view| view.home != home_name)
            && self.is_idle()?
        {
            let home = patch(&format!("home={home_name}"));
            let told = self
                .fleet
                .manager(to)
                .ask(async |it| it.queues().alter(name(HOMED), home).await);
            self.ledger
                .lock()
                .note(to, format_args!("is told the home: {:?}", told.map(drop)));
        }
        self.order_move(home, to);
        Ok(())
    }

    /// Only then may a manager be told of a newer home, or its puts would overtake.
    fn is_idle(&mut self) -> Checked<bool> {
        let homes = self.homes();
        self.come_to_rest()?;
        let mut channels = self.layout.channels();
        Ok(self.layout.managers().all(|at| self.is_sound(at))
            && self.homes() == homes
            && self.unfinished_move().is_none()
            && channels.all(|(from, to)| self.channel(from, to).is_some_and(|it| it.depth == 0)))
    }

    /// Undoes the rollouts at any manager whose move they have halted, as the move's status asks.
    /// Returns whether there was such a manager.
    pub(super) fn undo_halting_rollouts(&mut self) -> bool {
        let is_halted = |view: HomeView| view.sentence.contains("the plugin's version changed");
        let managers = self.layout.managers();
        let halted =
            Vec::from_iter(managers.filter(|at| self.home_view(*at).is_some_and(is_halted)));
        for at in &halted {
            self.reload(*at, 0);
        }
        !halted.is_empty()
    }

    pub(super) fn cancel_move(&mut self) {
        for home in self.homes() {
            self.ledger.lock().has_cancelled_a_move = true;
            self.order_move(home, home);
        }
    }

    fn order_move(&mut self, home: Address, to: Address) {
        let order = MoveOrder {
            to: manager_name(self.layout, to),
            leave_state: true,
            reuse_state: true,
            allow_reorder: true,
            force: false,
        };
        self.visit(home, |handle, ledger| async move {
            ledger.lock().move_order_begins(home);
            let view = handle.homes().move_queue(name(HOMED), order).await;
            ledger.lock().move_order_ends(home);
            let view = view?;
            let ledger = ledger.lock();
            ledger.note(home, format_args!("{}", view.sentence));
            if view.moving.is_some() {
                ledger.reach(if to == home {
                    "move cancelled"
                } else {
                    "move begun"
                });
            }
            Ok(())
        });
    }
}
