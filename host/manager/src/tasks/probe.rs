//! Where a session calls the probe.

use super::session::TaskSession;
use crate::contract::port::PortError;
use crate::contract::probe::SessionCall;
use crate::contract::task::Delivered;

impl TaskSession {
    /// Tells the probe, if there is one.
    pub(crate) fn probe(&self, call: SessionCall<'_>) -> Result<(), PortError> {
        match &self.shared.probe {
            None => Ok(()),
            Some(probe) => probe.before(call),
        }
    }

    /// The guest is entered for a message: the probe is told, if there is one.
    pub fn entered(&self, message: &Delivered) {
        self.guest_begins();
        if let Some(probe) = &self.shared.probe {
            probe.entered(message);
        }
    }
}
