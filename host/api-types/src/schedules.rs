//! Schedules and their next runs.

use oncue_core::names::QueueName;

api_types! {
    /// A page of the schedules.
    pub struct SchedulesPage {
        /// The schedules, by queue.
        pub schedules: Vec<QueueSchedule>,
        /// When this was true.
        pub now: u64,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// The schedule of a queue.
    pub struct QueueSchedule {
        /// Where the messages are put.
        pub queue: QueueName as String,
        /// The cron expression.
        pub cron: String,
        /// The time zone in which it is read.
        pub zone: &'static str as String,
        /// `once` or `skip`: what becomes of missed times.
        pub missed: &'static str as String,
        /// `allow` or `skip`: whether a message is put while the previous one is still on the
        /// queue.
        pub overlap: &'static str as String,
        /// The next three runs.
        pub runs: Vec<ScheduledRun>,
        /// Why a run may come to nothing.
        pub warnings: Vec<String>,
    }

    /// A time at which a message will be put.
    pub struct ScheduledRun {
        /// When.
        pub time: u64,
        /// The same on the clocks of the schedule's zone, for people.
        pub local: String,
    }

    /// A run that was started by hand.
    pub struct ManualRun {
        /// The id of its message.
        pub id: String,
    }
}
