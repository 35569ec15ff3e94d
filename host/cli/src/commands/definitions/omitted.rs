//! Reports the queues and bindings that `export` leaves out.

use oncue_terminal::render::time::number_of;
use oncue_terminal::render::values::plain;
use serde_json::Value;

use super::Context;

/// The maximum number of queues named in the warning about queues that an export leaves out.
const NAMED: usize = 5;

/// A summary of the queues and bindings that were left out when the host's definitions were
/// exported.
#[derive(Default)]
pub(super) struct Omitted {
    /// The durable queues whose names the host generated. `apply` cannot create them, because such
    /// names are reserved.
    server_named: Vec<String>,
    non_durable_queues: u64,
    /// The number of bindings to an omitted queue.
    pub(super) dependent_bindings: u64,
    pub(super) manifest_bindings: u64,
}

impl Omitted {
    /// Records that the export leaves out this queue, which an AMQP client declared.
    pub(super) fn add_queue(&mut self, queue: &Value) {
        if queue["declaration"]["durable"] == true {
            self.server_named.push(plain(&queue["name"]));
        } else {
            self.non_durable_queues += 1;
        }
    }

    /// Prints which objects the export leaves out.
    ///
    /// Omitted durable queues cause a warning, because applying the export will not bring them
    /// back. The other objects get only a note, because clients and plugins recreate them.
    pub(super) fn report(&self, context: &Context) {
        if !self.server_named.is_empty() {
            let mut names = Vec::from_iter(self.server_named.iter().take(NAMED).cloned());
            if self.server_named.len() > NAMED {
                names.push(format!("and {} more", self.server_named.len() - NAMED));
            }
            context.screen.warn_incomplete(&format!(
                "the export leaves out durable server-named queues and their bindings: {queues}. \
                 A definitions file cannot create server-named queues. Have the client name its \
                 queues, or use \"oncue backup\"",
                queues = names.join(", ")
            ));
        }
        let counts = [
            (self.non_durable_queues, "non-durable or exclusive queue"),
            (self.dependent_bindings, "dependent binding"),
            (self.manifest_bindings, "manifest binding"),
        ];
        let present = counts.into_iter().filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(present.map(|(count, noun)| number_of(count, noun)));
        if !parts.is_empty() {
            let note = format!("not exported: {}", parts.join(", "));
            context.screen.say(&note);
        }
    }
}
