//! Backups and copies of a manager's store, and going back to them.

use oncue_manager::{ApiError, Handle};

use super::Spread;
use crate::database::Tables;
use crate::machine::Machine;
use crate::plan::{Address, End, Medium};
use crate::run::Checked;

pub(crate) enum Save {
    Backup(Vec<u8>),
    Copy(Machine),
    /// A dump of a shared store's database. Like a copy, it keeps the store's origin.
    Database(Box<Tables>),
}

pub(crate) fn back_up(handle: &Handle) -> Result<Vec<u8>, ApiError> {
    let (id, mut file) = (handle.backups().begin()?.id, Vec::new());
    loop {
        let piece = handle.backups().read(&id, file.len() as u64)?;
        if piece.is_empty() {
            return handle.backups().end(&id).map(|()| file);
        }
        file.extend_from_slice(&piece);
    }
}

impl Spread {
    pub(super) fn save(&mut self, at: Address, medium: Medium) -> Checked {
        let moves = self.ledger.lock().move_orders();
        if !self.is_sound(at) || (moves > 0 && self.may_be_moving()) {
            return Ok(());
        }
        // So that all which the ledger has seen submitted is in it.
        while self.fleet.manager(at).store().step_committer() {}
        let shared_store = self.fleet.nodes[at].shared_store.as_ref();
        let dump = shared_store.map(|store| Box::new(store.dump()));
        let save = match (dump, medium) {
            (Some(dump), _) => Ok(Save::Database(dump)),
            (None, Medium::Backup) => back_up(&self.fleet.manager(at).handle).map(Save::Backup),
            (None, Medium::Copy) => Ok(Save::Copy(self.fleet.nodes[at].machine.copy())),
        };
        let (save, waiting) = (self.expect(at, save)?, self.waiting_at(at)?);
        self.saves.insert(at, (save, moves));
        self.ledger.lock().saved(at, &waiting);
        Ok(())
    }

    fn may_be_moving(&mut self) -> bool {
        let has_open_order = self.ledger.lock().has_open_move_order();
        has_open_order
            || !self.layout.managers().all(|at| self.is_sound(at))
            || self.unfinished_move().is_some()
    }

    /// Goes back only to a save from after the last move, as the manual advises. Undoing a move
    /// would need an operator's `--force`.
    pub(super) fn restore(&mut self, at: Address) -> Checked {
        let moves = self.ledger.lock().move_orders();
        if self.saves.get(&at).is_none_or(|(_, saved)| *saved != moves) {
            return Ok(());
        }
        if moves > 0 {
            self.ledger.lock().reach("restored after a move");
        }
        self.end(at, End::Kill);
        self.ledger.lock().restored(at);
        let node = &mut self.fleet.nodes[at];
        let machine = &mut node.machine;
        match &self.saves[&at].0 {
            Save::Database(dump) => {
                let store = node.shared_store.as_mut().expect("its store is shared");
                store.restore(Tables::clone(dump), machine, &mut self.fleet.chance);
                self.start(at)
            }
            Save::Copy(copy) => {
                *machine = copy.copy();
                self.start(at)
            }
            Save::Backup(file) => {
                let restored = machine.restore(file, &self.setup, self.fleet.chance.u64(..));
                self.expect(at, restored)?;
                self.start(at)?;
                self.note_new_origin(at);
                Ok(())
            }
        }
    }

    fn note_new_origin(&mut self, at: Address) {
        for (from, to) in self
            .layout
            .peers(at)
            .flat_map(|peer| [(at, peer), (peer, at)])
        {
            if self
                .channel(from, to)
                .is_some_and(|view| view.last_batch > 0)
            {
                self.ledger.lock().origin_changes((from, to));
            }
        }
    }
}
