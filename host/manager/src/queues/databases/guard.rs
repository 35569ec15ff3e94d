//! Decides whether the precautions against a second commit of restored messages apply.
//!
//! They apply if a database is defined, or if a process has had `grants.database`. The grant is
//! enough, because the database may have been defined after the backup. It is remembered until the
//! database is deleted, because a removed plugin may be deployed again.

use std::sync::atomic::{AtomicBool, Ordering};

use oncue_core::message::Message;
use oncue_core::names::DatabaseName;
use parking_lot::Mutex;

use super::identity::own_origin;
use crate::queues::ManagerState;

/// The evidence that this store's messages can lead to a database commit.
#[derive(Default)]
pub(crate) struct RestoreGuard {
    is_active: AtomicBool,
    /// The database that was last named in a `grants.database`.
    granted: Mutex<Option<DatabaseName>>,
}

impl ManagerState {
    /// Returns whether a database is defined or has been granted.
    #[inline]
    pub(crate) fn guards_restores(&self) -> bool {
        self.databases.guard.is_active.load(Ordering::Acquire)
    }

    /// Returns whether a database may have committed a message before a restore or a repair.
    #[inline]
    pub(crate) fn is_restored(&self, message: &Message) -> bool {
        self.guards_restores() && message.header.id.origin != own_origin(self)
    }

    /// Replaces the remembered grant.
    pub(crate) fn set_granted_database(&self, name: Option<DatabaseName>) {
        *self.databases.guard.granted.lock() = name;
        self.refresh_restore_guard();
    }

    /// Updates [`Self::guards_restores`] after a database was defined or deleted.
    pub(crate) fn refresh_restore_guard(&self) {
        let guard = &self.databases.guard;
        let is_active = !self.database_definitions.is_empty() || guard.granted.lock().is_some();
        guard.is_active.store(is_active, Ordering::Release);
    }

    /// Returns a database whose `accept-restore` does not name this store. If no database is
    /// defined, returns the granted one.
    pub(crate) fn unaccepted_database(&self) -> Option<DatabaseName> {
        let databases = self.database_definitions.all();
        if databases.is_empty() {
            return self.databases.guard.granted.lock().clone();
        }
        let store = format!("{:08x}", own_origin(self));
        let mut databases = databases.into_iter();
        databases.find_map(|(name, it)| (it.accept_restore != store).then_some(name))
    }
}
