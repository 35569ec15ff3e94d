//! The queue manager's interface for applications and operators. Front ends call it through a
//! [`Handle`].
//!
//! Operations on messages go straight to the store. Definitions and queries about triggering go
//! through the scheduler, which owns that state.

mod arrival_reports;
mod arrivals;
mod backups;
mod bulk;
mod carried_puts;
mod carried_records;
mod channel_sender;
mod channels;
mod consumers;
mod copies;
mod databases;
mod dead_letter_counts;
mod dead_letters;
mod declared;
mod earlier_imports;
mod exchanges;
mod failures;
mod forwarding;
mod handle;
mod homes;
mod hosts;
mod import;
mod inflows;
mod lease_commit;
mod lease_locks;
mod lease_settlement;
mod leases;
mod lineage;
mod loading;
mod messages;
mod metrics;
mod overflow;
mod pending_puts;
mod plugins;
mod processes;
mod publisher;
mod put_counts;
mod queues;
mod receive;
mod receiver;
mod recordings;
mod redactor;
mod repeatable;
mod repeats;
mod resend;
mod retry;
mod returns;
mod salvage;
mod scan;
mod search;
mod state;
mod targets;
mod tasks;
mod worker_protocol;
mod workers;

pub use consumers::unknown_consumer;
pub use dead_letters::{
    DeadLetterFilter, DeadLettersDone, Listing, MAX_DEAD_LETTERS, MAX_REDRIVE, SkipReason,
};
pub use exchanges::Impact;
pub use failures::Failure;
pub use forwarding::{ForwardKind, ForwardReporter};
pub use handle::{
    Alarms, Backups, Channels, Consumers, Databases, DeadLetters, Declared, Exchanges, Handle,
    Homes, Leases, Messages, Metrics, Plugins, Processes, Queues, State, Targets, Tasks, Workers,
};
pub use homes::SWITCH_WAIT;
pub use import::{ExportedLetter, Imported};
pub use lease_settlement::{LeaseSettlement, MAX_SETTLED};
pub use leases::{DEFAULT_LEASE, GetRequest, MAX_GET, MAX_LEASE, MIN_LEASE};
pub use lineage::{Lineage, Relative};
pub use loading::MAX_LOAD_WAIT;
pub use messages::{MAX_PAGE, MAX_UNIT_PUTS};
pub use oncue_store::{Browsed, MessageState, Page};
pub use publisher::Publisher;
pub use queues::QueueFlow;
pub use receiver::Receiver;
pub use redactor::Redactor;
pub use repeatable::Repeatable;
pub use resend::{Edit, OriginalAction, Resend, resend_target};
pub use search::{Search, SearchPage};
pub use state::NewValue;
pub use tasks::{MAX_TASKS, TaskFilter};
