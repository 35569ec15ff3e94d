//! The host-wide metrics page, with totals over all queues. The number of series does not depend on
//! the number of queues. Only processes, targets, channels and machines have their own series, and
//! their number is bounded.

use std::fmt;

use oncue_core::trigger::hold::ALL_NAMES;
use oncue_manager::contract::channel::ChannelsView;
use oncue_manager::contract::target::TargetView;
use oncue_manager::observe::alarm_counts::AlarmCount;
use oncue_manager::observe::snapshot::{MessageCounts, MetricsView};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::machine::Machine;
use super::{Clients, Labels, Membership, MetricsPage, seconds, unsigned};

/// The values of the `state` label of `oncue_plugins`.
const PLUGIN_STATES: [&str; 4] = ["ready", "compiling", "quarantined", "missing"];

/// The values of the `reason` label of `oncue_store_stopped`.
const STOP_REASONS: [&str; 8] = [
    "full",
    "damaged",
    "sync-failed",
    "stalled",
    "missing",
    "closed",
    "unconfirmed",
    "moved",
];

/// A message counter's name, help text and accessor.
type MetricSpec = (&'static str, &'static str, fn(&MessageCounts) -> u64);

/// A snapshot of the host's metrics.
#[derive(Debug)]
pub(crate) struct HostPage {
    pub(crate) view: MetricsView,
    /// The channels, or `None` if the store cannot be read.
    pub(crate) channels: Option<ChannelsView>,
    pub(crate) alarms: Vec<AlarmCount>,
    pub(crate) clients: Clients,
    pub(crate) membership: Membership,
    pub(crate) machine: Machine,
}

impl Collector for HostPage {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = MetricsPage(encoder);
        self.identity(&mut page)?;
        super::rollouts::encode(&mut page, &self.view.state.rollouts)?;
        self.alarms(&mut page)?;
        self.queues(&mut page)?;
        self.messages(&mut page)?;
        if let Some(channels) = &self.channels {
            super::channels::encode(&mut page, channels)?;
        }
        self.clients.encode(&mut page)?;
        self.triggers(&mut page)?;
        self.tasks(&mut page)?;
        self.processes(&mut page)?;
        self.ledger(&mut page)?;
        super::workers::encode(&mut page, &self.view.state.workers)?;
        self.targets(&mut page)?;
        super::databases::encode(&mut page, &self.view.state.databases)?;
        self.store(&mut page)?;
        self.membership.encode(&mut page)?;
        self.machine.encode(&mut page)
    }
}

impl HostPage {
    fn identity(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let status = &self.view.state.status;
        let facts: Labels<'_> = &[("version", status.version)];
        page.info("oncue_build", "Version of the running program", facts)?;
        let draining = u64::from(status.phase != "running");
        page.gauge("oncue_draining", "1 while the host is stopping", draining)?;
        let help = "1 while an operator has paused all triggering";
        page.gauge("oncue_paused", help, u64::from(status.paused))?;
        let plugins = &self.view.state.plugins;
        let states = PLUGIN_STATES.map(|state| (state, plugins.get(state).copied().unwrap_or(0)));
        page.gauges("oncue_plugins", "Plugins, by state", "state", states)?;
        let spans = &self.view.spans;
        let spans = [
            ("exported", spans.exported),
            ("lost", spans.lost),
            ("full", spans.full),
        ];
        let help = "Trace spans, by export result";
        page.counters("oncue_spans", help, "result", spans)
    }

    fn alarms(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let of = |value: fn(&AlarmCount) -> u64| {
            let all = self.alarms.iter();
            all.map(move |count| (count.alarm.as_str(), value(count)))
        };
        let help = "Number of queues, plugins or hosts with an active alarm";
        page.gauges(
            "oncue_alarm_active",
            help,
            "alarm",
            of(|count| count.active),
        )?;
        let help = "Number of times that an alarm was raised";
        page.counters(
            "oncue_alarms_raised",
            help,
            "alarm",
            of(|count| count.raised),
        )
    }

    fn queues(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let state = &self.view.state;
        let counts = &state.counts;
        page.gauge("oncue_queues", "Queues defined", state.status.queues)?;
        let ready = unsigned(counts.ready.iter().sum());
        let help = "Messages available for delivery";
        page.gauge("oncue_queue_messages_ready", help, ready)?;
        let locked = [("task", counts.in_unit), ("consumer", counts.leased)];
        let locked = locked.map(|(by, count)| (by, unsigned(count)));
        let help = "Messages in flight in tasks or leased to consumers";
        page.gauges("oncue_queue_messages_locked", help, "by", locked)?;
        let waiting = [
            ("delay", counts.delayed),
            ("retry", counts.retrying),
            ("deferred", counts.deferred),
            ("group", counts.group_held),
        ];
        let waiting = waiting.map(|(why, count)| (why, unsigned(count)));
        let help = "Messages not yet available for delivery";
        page.gauges("oncue_queue_messages_waiting", help, "reason", waiting)?;
        let help = "Failed messages that no backout or dead-letter queue could accept";
        page.gauge("oncue_queue_messages_parked", help, unsigned(counts.parked))?;
        let help = "Total size of all message bodies";
        page.gauge("oncue_queue_bytes", help, unsigned(counts.bytes))?;
        let age = self.view.oldest_age.unwrap_or(0);
        let name = "oncue_queue_oldest_message_age_seconds";
        let help = "Age of the oldest available message, or 0 if there is none";
        page.gauge(name, help, seconds(age))?;
        let age = self.view.backlog_age.unwrap_or(0);
        let help = "Age of the oldest available message across all queues, except dead-letter and \
            backout queues";
        page.gauge("oncue_queue_backlog_age_seconds", help, seconds(age))?;
        let help = "Open input handles: get requests that are waiting for any message (no filter)";
        let name = "oncue_queue_open_input_handles";
        page.gauge(name, help, state.waiting_inputs)?;
        let help = "Messages on the dead-letter queue";
        page.gauge("oncue_dead_letters", help, state.status.dead_letters)
    }

    fn messages(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let (handlers, applications) = (&self.view.handlers, &self.view.applications);
        let put: [(Labels<'_>, u64); 4] = [
            (
                &[("result", "durable"), ("by", "application")],
                applications.put,
            ),
            (
                &[("result", "repeated"), ("by", "application")],
                applications.repeated,
            ),
            (
                &[("result", "refused"), ("by", "application")],
                applications.refused,
            ),
            (&[("result", "durable"), ("by", "handler")], handlers.put),
        ];
        let help = "Number of message puts, by result and by producer (application or handler)";
        page.labelled_counters("oncue_messages_put", help, put)?;
        let sides = |of: fn(&MessageCounts) -> u64| {
            [("handler", of(handlers)), ("consumer", of(applications))]
        };
        let families: [MetricSpec; 4] = [
            ("oncue_messages_got", "Messages delivered", |m| m.got),
            (
                "oncue_messages_committed",
                "Messages removed by a committed unit of work or an acknowledgement",
                |m| m.committed,
            ),
            (
                "oncue_messages_backed_out",
                "Failed attempts to process a message",
                |m| m.backed_out,
            ),
            (
                "oncue_messages_deferred",
                "Messages that a handler or the host postponed without counting a failed attempt",
                |m| m.deferred,
            ),
        ];
        for (name, help, of) in families {
            page.counters(name, help, "by", sides(of))?;
        }
        let help = "Messages that expired before they were handled";
        page.counter("oncue_messages_expired", help, self.view.expired)?;
        let help = "Messages moved to a backout or dead-letter queue";
        let reasons = self.view.dead_lettered;
        page.counters("oncue_messages_dead_lettered", help, "reason", reasons)
    }

    fn triggers(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let state = &self.view.state;
        let help = "Triggers that started a task";
        page.counters("oncue_trigger_fired", help, "type", state.fired)?;
        let help = "Number of times that a queue's conditions for starting a task were checked and \
            not met";
        let of = |name: &str| state.suppressed.iter().find(|(held, _)| *held == name);
        let counts = ALL_NAMES.map(|name| (name, of(name).map_or(0, |(_, count)| *count)));
        page.counters("oncue_trigger_suppressed", help, "reason", counts)?;
        let help = "Number of times that a queue's trigger conditions were checked";
        page.counter("oncue_trigger_evaluations", help, state.status.asked)?;
        let help = "Number of queues that have messages but for which no new handler task is being \
            started, by reason";
        let held = ALL_NAMES.map(|name| (name, state.held.get(name).copied().unwrap_or(0)));
        page.gauges("oncue_queues_held", help, "reason", held)?;
        let help = "Number of queues whose trigger has fired and whose task is still being \
            launched. Normally 0. For queues that cannot start a task, see oncue_queues_held";
        page.gauge("oncue_triggers_pending", help, state.pending)?;
        let help = "Available messages that count towards starting a task because their priority \
            is at least their queue's trigger-priority";
        page.gauge("oncue_trigger_messages_counted", help, state.counted)?;
        let help = "Available messages at or above their queue's trigger-priority for which no \
            task is starting yet";
        page.gauge("oncue_triggers_owed", help, state.owed)
    }

    fn tasks(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let state = &self.view.state;
        let help = "Running tasks";
        page.gauge("oncue_handler_inflight", help, state.status.running)?;
        let help = "Tasks that have not yet received their first message";
        page.gauge("oncue_handler_starting", help, state.starting)?;
        let help = "Number of handler calls. A per-message handler is called once per message, \
                    and a trigger-style handler once per task";
        let calls = self.view.calls.iter().copied();
        page.counters("oncue_handler_invocations", help, "outcome", calls)?;
        let outcomes = self.view.calls.iter().map(|(name, _)| {
            let ended = state.status.outcomes.get(name).copied();
            (*name, ended.unwrap_or(0))
        });
        page.counters("oncue_tasks_ended", "Tasks ended", "outcome", outcomes)?;
        let help = "Duration of a handler call, including instantiation";
        page.times(
            "oncue_handler_duration_seconds",
            help,
            &self.view.call_times,
        )?;
        let help = "Time from the commit that triggered a queue until its handler was called";
        page.times("oncue_start_latency_seconds", help, &self.view.start_times)
    }

    fn processes(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let processes = &self.view.state.processes;
        let of = |value: fn(&oncue_manager::contract::numbers::ProcessCounts) -> u64| {
            let all = processes.iter();
            all.map(move |(name, counts)| (name.as_str(), value(counts)))
        };
        let help = "Tasks ended, by process definition";
        page.counters("oncue_process_tasks", help, "process", of(|p| p.tasks))?;
        let help = "Tasks that failed, by process definition";
        page.counters(
            "oncue_process_tasks_failed",
            help,
            "process",
            of(|p| p.failed),
        )?;
        let help = "WebAssembly fuel (a measure of instructions executed) used by finished tasks, \
            by process definition";
        page.counters("oncue_process_fuel", help, "process", of(|p| p.fuel))?;
        let help = "Time spent in handler code by finished tasks, by process definition";
        let guest = of(|p| p.guest_micros / 1000);
        let guest = guest.map(|(name, millis)| (name, seconds(millis)));
        page.counters("oncue_process_guest_seconds", help, "process", guest)?;
        let help = "Peak memory use of a handler instance, by process definition";
        let name = "oncue_process_peak_memory_bytes";
        page.gauges(name, help, "process", of(|p| p.peak_memory))
    }

    fn ledger(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let (ledger, refused) = (&self.view.state.ledger, &self.view.state.refused);
        let (capacity, reserved) = (ledger.capacity, ledger.reserved);
        let rows = [
            (
                "oncue_ledger_slots",
                "Maximum number of concurrent tasks",
                capacity.slots,
            ),
            (
                "oncue_ledger_slots_reserved",
                "Task slots in use",
                reserved.slots,
            ),
            (
                "oncue_ledger_memory_bytes",
                "Total memory budget for tasks, including the part that is already reserved",
                capacity.memory,
            ),
            (
                "oncue_ledger_memory_reserved_bytes",
                "Memory reserved by tasks",
                reserved.memory,
            ),
            (
                "oncue_ledger_fuel",
                "Fuel that tasks may reserve",
                capacity.fuel,
            ),
            (
                "oncue_ledger_fuel_reserved",
                "Fuel reserved by tasks",
                reserved.fuel,
            ),
        ];
        for (name, help, value) in rows {
            page.gauge(name, help, value)?;
        }
        let help = "Queues that cannot start a task until a task slot, memory or WebAssembly fuel \
            is available";
        let waiting = ledger.waiting.len() as u64;
        page.gauge("oncue_ledger_waiting_queues", help, waiting)?;
        let help = "Number of times that a task could not start, by the resource that was lacking";
        let refused = [
            ("slots", refused.slots),
            ("memory", refused.memory),
            ("fuel", refused.fuel),
            ("host-memory", refused.headroom),
        ];
        page.counters("oncue_ledger_refused", help, "resource", refused)
    }

    fn targets(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let of = |value: fn(&TargetView) -> u64| {
            let all = self.view.state.targets.iter();
            all.map(move |target| (target.name.as_str(), value(target)))
        };
        let help = "Number of running tasks across all queues that use this target (an external \
            service that handlers call)";
        page.gauges("oncue_target_tasks", help, "target", of(|it| it.running))?;
        let (name, help) = (
            "oncue_target_waiting_queues",
            "Number of queues blocked by the limits or circuit breaker of this target (an external \
             service that handlers call)",
        );
        page.gauges(name, help, "target", of(|it| it.waiting))?;
        let (name, help) = (
            "oncue_target_circuit_open",
            "1 while the circuit breaker is open for this target (an external service that \
             handlers call)",
        );
        page.gauges(name, help, "target", of(|it| it.is_open().into()))?;
        let (name, help) = (
            "oncue_target_outages",
            "Times the circuit breaker has opened for this target (an external service that \
             handlers call)",
        );
        page.counters(name, help, "target", of(|it| it.opened))
    }

    fn store(&self, page: &mut MetricsPage<'_>) -> fmt::Result {
        let (store, word) = (&self.view.store, self.view.state.status.store);
        let stopped = STOP_REASONS.map(|reason| (reason, u64::from(reason == word)));
        let help = "1 if the store is rejecting writes; the label gives the reason";
        page.gauges("oncue_store_stopped", help, "reason", stopped)?;
        page.counter(
            "oncue_store_commits",
            "Units of work committed",
            store.commits,
        )?;
        let help = "Synced writes to the store. One write can contain many committed transactions";
        page.counter("oncue_store_syncs", help, store.syncs)?;
        let help = "Duration of a disk sync";
        page.times("oncue_log_fsync_seconds", help, &store.sync_times)?;
        let help = "Size on disk of the message store, including its log";
        page.gauge("oncue_log_bytes", help, store.disk_used)?;
        let help = "Bytes of non-persistent messages in memory";
        page.gauge("oncue_store_volatile_bytes", help, store.volatile_bytes)?;
        let free = store.disk_free;
        let help = "Free space on the store's disk; absent for an in-memory store";
        page.family("oncue_disk_free_bytes", help, MetricType::Gauge, |family| {
            free.map_or(Ok(()), |free| family.encode_gauge(&free))
        })
    }
}
