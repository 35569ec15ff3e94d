//! What goes to the log, and how often.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use oncue_core::declared::ArgumentValue::{Boolean, Integer};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::consumer::Subscribe;
use oncue_manager::contract::declared::DeleteIf;
use oncue_manager::contract::plugin::PluginState;
use oncue_store::Store;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::rig::Rig;
use crate::values::{name, on_disk, ready, trapped, update};

/// Keeps the messages of all events, in order.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Subscriber for Lines {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        struct Line(String);
        impl Visit for Line {
            fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
                match field.name() {
                    "message" => self.0.insert_str(0, &format!("{value:?}")),
                    "reason" | "error" => self.0.push_str(&format!(": {value:?}")),
                    "count" => self.0.push_str(&format!(" count={value:?}")),
                    _ => {}
                }
            }
        }
        let mut line = Line(String::new());
        event.record(&mut line);
        self.0.lock().expect("no panic").push(line.0);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[test]
fn a_held_start_is_logged_when_its_reason_is_new_and_not_each_time_it_is_tried() {
    let lines = Lines::default();
    let held = || {
        let lines = lines.0.lock().expect("no panic");
        let held = lines
            .iter()
            .filter(|line| line.starts_with("a task cannot start yet"));
        held.cloned().collect::<Vec<_>>()
    };
    // With one subscriber alone, a thread without one decides for every event it meets first that
    // nobody wants it. With two, both are asked, whichever thread meets it.
    let _second = tracing::Dispatch::new(Lines::default());
    tracing::subscriber::with_default(lines.clone(), || {
        let mut rig = Rig::new();
        let missing = || update("echo", PluginState::Missing, &[], &[("echo", &[])]);
        rig.update(missing()).expect("taken");
        rig.put("echo", "one");
        assert_eq!(held().len(), 1, "{:?}", held());
        for _ in 0..10 {
            rig.advance(1_000);
        }
        assert_eq!(rig.reason("echo"), Some("component-missing"));
        assert_eq!(held().len(), 1, "{:?}", held());
        let bad = PluginState::Quarantined {
            reason: "echo.wasm is truncated".to_owned(),
            serving: None,
        };
        rig.update(update("echo", bad, &[], &[("echo", &[])]))
            .expect("taken");
        rig.advance(5_000);
        assert_eq!(held().len(), 2, "{:?}", held());
        assert!(held()[1].contains("quarantined"), "{:?}", held());
    });
}

/// The lines with `word` that are logged during `act`.
pub(crate) fn logged(word: &str, act: impl FnOnce()) -> Vec<String> {
    let lines = Lines::default();
    let _second = tracing::Dispatch::new(Lines::default());
    tracing::subscriber::with_default(lines.clone(), act);
    let mut lines = lines.0.lock().expect("no panic").clone();
    lines.retain(|line| line.contains(word));
    lines
}

#[test]
fn the_first_run_after_an_upgrade_names_changed_schedules_and_state_that_was_shared() {
    let lines = logged("0.1.0", || {
        let mut rig = Rig::new();
        rig.define("narrowed", &[("schedule", "0 9 1 * */2")]);
        rig.define("same", &[("schedule", "0 9 */2 * *")]);
        let without_checkpoint = rig.memory.commit(Unit {
            records: vec![RecordChange {
                kind: RecordKind::Host,
                name: "checkpoint".to_owned(),
                value: None,
            }],
            ..Unit::default()
        });
        rig.drive(without_checkpoint).unwrap();
        for _ in 0..2 {
            rig = rig.reopen(ManagerConfig::default(), Vec::new());
            for (plugin, digest) in [("total", "1"), ("other", "2"), ("copy", "1"), ("copy", "1")] {
                rig.update(update(plugin, ready("bytes", digest), &[], &[]))
                    .unwrap();
            }
        }
    });
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].contains("narrowed") && lines[1].contains("copy, total"));
}

#[test]
fn scheduled_puts_that_a_step_of_years_drops_are_named() {
    let lines = logged("puts scheduled since 1970-02-01", || {
        let mut rig = Rig::new();
        rig.define("q", &[("schedule", "@monthly")]);
        rig.clock.set(rig.handle.now().after(1_000 * 86_400_000));
        rig.settle();
    });
    assert_eq!(lines.len(), 1);
}

/// A second field named `message` would replace the text in a JSON log.
#[test]
fn the_text_is_the_only_message_field_of_a_failed_task() {
    let lines = logged("a task failed", || {
        let mut rig = Rig::new();
        rig.plugin("echo", &[], &[("echo", &[])]);
        rig.put("echo", "one");
        let task = rig.next_task();
        rig.run_session(&task, |_, _| trapped());
    });
    assert_eq!(lines, ["a task failed"]);
}

#[test]
fn a_plugin_whose_retries_can_reorder_a_single_active_consumer_queue_gets_a_warning() {
    for (is_single, threshold, expected) in [(true, "5", 1), (true, "1", 0), (false, "5", 0)] {
        let lines = logged("oncue-group", || {
            let mut rig = Rig::new();
            let argument = ("x-single-active-consumer", Boolean(is_single));
            crate::declared::declare(&mut rig, "q", &[argument]);
            rig.plugin("p", &[], &[("q", &[("backout-threshold", threshold)])]);
        });
        assert_eq!(lines.len(), expected, "{lines:?}");
    }
}

#[test]
fn a_deletion_that_discards_an_unsent_large_message_counts_and_logs_it() {
    for (size, discarded) in [(2_000_000, 1_u8), (10, 0)] {
        let lines = logged("waiting to be sent", || {
            let ((_home, store), Rig { memory, clock, .. }) = (on_disk(), Rig::new());
            let mut rig = Rig::over(ManagerConfig::default(), store, memory, clock);
            crate::declared::declare(&mut rig, "q", &[]);
            rig.put("q", &"x".repeat(size));
            let mut stalled = crate::subscriptions::open(&mut rig);
            stalled.subscribe(Subscribe::new(name("q"), 0)).unwrap();
            let deleted = crate::declared::delete(&mut rig, "q", DeleteIf::default());
            assert_eq!(deleted, Ok(u64::from(discarded)));
        });
        assert_eq!(lines.len(), usize::from(discarded), "{lines:?}");
    }
}

#[test]
fn a_deletion_with_if_empty_logs_the_unacknowledged_messages_that_it_discards() {
    for unacked in [1, 0] {
        let lines = logged("had not acknowledged", || {
            let mut rig = Rig::new();
            crate::declared::declare(&mut rig, "q", &[]);
            let mut consumer = crate::subscriptions::open(&mut rig);
            consumer.subscribe(Subscribe::new(name("q"), 0)).unwrap();
            if unacked == 1 {
                rig.put("q", "a");
                assert_eq!(crate::subscriptions::received(&mut rig, &mut consumer), "a");
            }
            let if_empty = DeleteIf {
                empty: true,
                ..DeleteIf::default()
            };
            assert_eq!(crate::declared::delete(&mut rig, "q", if_empty), Ok(0));
        });
        assert_eq!(lines.len(), unacked, "{lines:?}");
    }
}

#[test]
fn the_expiry_of_an_empty_queue_is_logged_only_if_it_has_bindings() {
    let lines = logged("x-expires", || {
        let mut rig = Rig::new();
        for queue in ["bound", "unbound"] {
            crate::declared::declare(&mut rig, queue, &[("x-expires", Integer(1_000))]);
        }
        crate::exchanges::bind(&mut rig, "amq.direct", "bound", "key");
        rig.advance(1_000);
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].contains("its bindings"), "{lines:?}");
}
