//! The typed operations, grouped by what they act on: `session.queues().pause(..)`.
//!
//! Each one fails with `not-permitted` unless the caller has the right that its
//! [`Operation`](crate::Operation) needs. Its other errors are the queue manager's, redacted.

mod backout_fallback;
mod backups;
mod channels;
mod connections;
mod consumers;
mod databases;
mod dead_letter_keys;
mod dead_letters;
mod declared;
mod definitions;
mod diversion;
mod exchange_removals;
mod exchange_requests;
mod exchanges;
mod facet;
mod health;
mod hidden_bindings;
mod host;
mod leases;
mod manifest_values;
mod messages;
mod plugins;
mod processes;
mod publishing;
mod queues;
mod state;
mod stopping;
mod tasks;
mod tokens;
mod workers;

pub use backups::Backups;
pub use channels::Channels;
pub use connections::Connections;
pub use consumers::{Consumers, Receiver};
pub use databases::Databases;
pub use dead_letters::{DeadLetterReader, DeadLetters};
pub use declared::{Declared, DeleteIf, Discarded, QueueChoice, QueueOwner, QueueSummary};
pub use definitions::Definitions;
pub use exchanges::Exchanges;
pub use health::{Check, Health};
pub use host::{Events, Host};
pub use leases::{Got, Leases};
pub use messages::{Contents, Messages};
pub use plugins::{Plugins, versions_of};
pub use processes::Processes;
pub use publishing::Publisher;
pub use queues::Queues;
pub use state::State;
pub use tasks::Tasks;
pub use tokens::Tokens;
pub use workers::Workers;
