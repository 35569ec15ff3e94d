//! Schedules and their next runs.

use oncue_core::names::QueueName;

api_types! {
    /// A page of schedules.
    pub struct SchedulesPage {
        /// The schedules, sorted by queue name.
        pub schedules: Vec<QueueSchedule>,
        /// The time at which this page was produced.
        pub now: u64,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// The schedule of a queue.
    pub struct QueueSchedule {
        /// The queue to which the scheduled messages are put.
        pub queue: QueueName as String,
        /// The cron expression.
        pub cron: String,
        /// The time zone in which the cron expression is evaluated.
        pub zone: &'static str as String,
        /// How missed runs are handled: `once` makes up for them with one run, and `skip` drops
        /// them.
        pub missed: &'static str as String,
        /// What the schedule does if its previous message is still on the queue: `allow` puts the
        /// next message anyway, and `skip` does not.
        pub overlap: &'static str as String,
        /// The next three runs.
        pub runs: Vec<ScheduledRun>,
        /// Warnings that scheduled messages may not be processed, for example because the queue is
        /// paused.
        pub warnings: Vec<String>,
    }

    /// A time at which a schedule will put a message.
    pub struct ScheduledRun {
        /// The time of the run, in milliseconds since the Unix epoch.
        pub time: u64,
        /// The time of the run, formatted in the schedule's time zone.
        pub local: String,
    }

    /// The result of running a schedule manually.
    pub struct ManualRun {
        /// The id of the message that was put.
        pub id: String,
    }
}
