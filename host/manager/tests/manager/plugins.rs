//! What is said of plugins while they come and are replaced: to whoever asks, listens, or sends
//! messages back to them.

use oncue_manager::ManagerConfig;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::plugin::{NEXT_VERSION, PluginState, PluginUpdate};
use oncue_manager::contract::status::HostEvent;

use crate::rig::Rig;
use crate::values::{name, ready, retry, update};

/// The news that the next version of `echo` is compiled while this one serves.
fn interim(digest: &str) -> PluginUpdate {
    let fact = (NEXT_VERSION.to_owned(), "is being compiled".to_owned());
    PluginUpdate {
        facts: vec![fact],
        ..update("echo", ready("echo", digest), &[], &[("echo", &[])])
    }
}

#[test]
fn a_component_that_may_be_there_is_not_missing_before_the_directory_was_read() {
    let awaiting = || ManagerConfig {
        awaits_plugins: true,
        ..ManagerConfig::default()
    };
    let mut rig = Rig::with(awaiting());
    rig.plugin("echo", &[], &[("echo", &[])]);
    // The next start: the definitions are there, nothing has been told of the component.
    let mut rig = rig.reopen(awaiting(), Vec::new());
    rig.put("echo", "one");
    assert_eq!(
        (rig.waiting(), rig.reason("echo")),
        (0, Some("component-compiling"))
    );
    let handle = rig.handle.clone();
    rig.ask(async move { handle.plugins().mark_read().await })
        .expect("it runs");
    assert_eq!(rig.reason("echo"), Some("component-missing"));
    rig.plugin("echo", &[], &[("echo", &[])]);
    assert_eq!(rig.run_all(), ["one"]);
}

#[test]
fn a_version_is_reported_as_ready_when_it_serves_and_not_when_its_compilation_begins() {
    let mut rig = Rig::new();
    let mut events = rig.handle.events();
    for update in [
        update("echo", ready("echo", "1"), &[], &[("echo", &[])]),
        interim("1"),
        update("echo", ready("echo", "2"), &[], &[("echo", &[])]),
    ] {
        rig.update(update).expect("taken");
    }
    let mut reported = Vec::new();
    while let Ok(event) = events.try_recv() {
        if let HostEvent::Plugin { state, digest, .. } = event {
            reported.push(format!("{state} {}", digest.as_deref().unwrap_or("-")));
        }
    }
    assert_eq!(
        reported,
        ["ready echo-1", "compiling echo-1", "ready echo-2"]
    );
}

#[test]
fn a_redrive_tells_that_the_next_version_is_not_ready_yet() {
    let mut rig = Rig::new();
    rig.plugin("echo", &[], &[("echo", &[("backout-threshold", "1")])]);
    let mut redrive = |next: Option<PluginUpdate>| {
        rig.put("echo", "one");
        rig.run(|_| retry());
        if let Some(next) = next {
            rig.update(next).expect("taken");
        }
        let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
        let filter = DeadLetterFilter::default();
        let done = rig.ask(async move { handle.dead_letters().redrive(&dead, &filter).await });
        rig.run_all();
        let done = done.expect("done");
        assert_eq!((done.done, done.stayed), (1, 0));
        done.compiling
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert!(redrive(None).is_empty());
    assert_eq!(redrive(Some(interim("1"))), ["echo"]);
}

#[test]
fn who_asks_why_a_message_waits_for_its_retry_hears_how_the_last_task_failed() {
    let mut rig = Rig::new();
    rig.plugin("echo", &[], &[("echo", &[])]);
    rig.put("echo", "one");
    rig.run(|_| retry());
    let mut explained = rig.explain("echo");
    assert_eq!(explained.reason, Some("retry-delay"));
    assert!(!explained.sentence.contains("not now"), "{explained:?}");
    explained.reveal_cause();
    let task = rig.records()[0].id;
    let failed = format!("(task {task} was the last to fail, with the outcome retry: not now;");
    assert!(
        explained.sentence.contains(&failed)
            && explained
                .sentence
                .contains(&format!("\"oncue task show {task}\"")),
        "{}",
        explained.sentence
    );
}

#[test]
fn a_process_that_borrows_a_component_follows_the_plugin_named_after_the_file() {
    let mut rig = Rig::new();
    let alias = PluginUpdate {
        file: "plugins/echo.wasm".to_owned(),
        ..update("alias", ready("alias", "1"), &[], &[])
    };
    rig.update(alias).expect("taken");
    rig.plugin("echo", &[], &[]);
    rig.process("borrower", &[("component", "echo.wasm")]);
    rig.define("q", &[("process", "borrower")]);
    rig.put("q", "one");
    let task = rig.next_task();
    assert_eq!(task.spec().component.plugin.as_str(), "echo");
    rig.plugin("unrelated", &[], &[]);
    assert!(!task.should_end());
    rig.update(update("echo", ready("echo", "2"), &[], &[]))
        .expect("taken");
    assert!(task.should_end(), "its version was replaced");
}

#[test]
fn a_redrive_waits_for_the_open_unit_of_a_replaced_version() {
    let mut rig = Rig::new();
    rig.plugin("echo", &[], &[("echo", &[("backout-threshold", "1")])]);
    rig.put("echo", "failed");
    rig.run(|_| retry());
    rig.trigger_plugin("echo", &[], &[("echo", &[])]);
    rig.put("echo", "in hand");
    let old = rig.next_task();
    rig.got(&old);
    rig.update(update("echo", ready("echo", "2"), &[], &[("echo", &[])]))
        .expect("taken");
    let (handle, dead) = (rig.handle.clone(), name("oncue.dead-letter"));
    let all = DeadLetterFilter::default();
    let mut redrive = Box::pin(handle.dead_letters().redrive(&dead, &all));
    for _ in 0..10 {
        assert!(rig.poll(&mut redrive).is_none());
        rig.settle();
    }
    drop(redrive);
    assert_eq!(rig.bodies("oncue.dead-letter"), ["failed"]);
    rig.end(&old, oncue_core::outcome::CallEnd::Ok);
    assert_eq!(
        rig.ask(handle.dead_letters().redrive(&dead, &all))
            .expect("done")
            .done,
        1
    );
}

#[test]
fn an_operators_style_that_has_no_effect_is_warned_of() {
    let mut rig = Rig::new();
    rig.plugin("echo", &[], &[]);
    let handle = rig.handle.clone();
    for (style, warnings) in [("trigger", 1), ("message", 0), ("auto", 0)] {
        rig.process("echo", &[("style", style)]);
        let view = rig.ask(handle.processes().get(crate::values::process_name("echo")));
        assert_eq!(view.unwrap().warnings.len(), warnings, "{style}");
    }
}

#[test]
fn a_queue_whose_handler_consumes_its_own_output_has_a_warning() {
    for (trigger, is_warned) in [(&[][..], true), (&[("trigger", "none")][..], false)] {
        let mut rig = Rig::new();
        rig.plugin("p", &[("output", "out")], &[("in", &[]), ("out", trigger)]);
        let warnings = rig.queue("out").warnings.concat();
        assert_eq!(warnings.contains("consumes"), is_warned, "{warnings}");
        assert!(!rig.queue("in").warnings.concat().contains("consumes"));
    }
}

#[test]
fn a_served_backout_queue_or_a_sole_queue_that_is_the_output_has_a_warning() {
    let mut rig = Rig::new();
    let input = &[("backout-queue", "failed")][..];
    rig.plugin("p", &[], &[("in", input), ("failed", &[])]);
    let warnings = rig.queue("failed").warnings.concat();
    assert!(warnings.contains("consumes the failed"), "{warnings}");
    rig.plugin("q", &[("output", "sole")], &[("sole", &[])]);
    let warnings = rig.queue("sole").warnings.concat();
    assert!(warnings.contains("set output to another"), "{warnings}");
}

#[test]
fn a_sole_queue_that_a_put_grant_names_has_a_warning() {
    for (queue, grant, is_warned) in [("out", "out", true), ("p", "p", false), ("in", "*", false)] {
        let mut rig = Rig::new();
        rig.plugin("p", &[("grants.put", grant)], &[(queue, &[])]);
        let warnings = rig.queue(queue).warnings.concat();
        assert_eq!(warnings.contains("consumes"), is_warned, "{warnings}");
    }
}

#[test]
fn an_operators_trigger_none_that_overrides_the_manifest_has_a_warning() {
    let mut rig = Rig::new();
    for queue in ["first", "default", "none", "out"] {
        rig.define(queue, &[("trigger", "none")]);
    }
    let (first, none) = (&[("trigger", "first")][..], &[("trigger", "none")][..]);
    rig.plugin(
        "p",
        &[("output", "out")],
        &[
            ("first", first),
            ("default", &[]),
            ("none", none),
            ("out", &[]),
        ],
    );
    for (queue, is_warned) in [
        ("first", true),
        ("default", true),
        ("none", false),
        ("out", false),
    ] {
        let warnings = rig.queue(queue).warnings.concat();
        let fix = format!("\"oncue queue alter {queue} --reset trigger\"");
        assert_eq!(warnings.contains(&fix), is_warned, "{queue}: {warnings}");
    }
}

#[test]
fn a_run_that_was_missed_during_downtime_follows_the_present_manifest() {
    let awaiting = || ManagerConfig {
        awaits_plugins: true,
        ..ManagerConfig::default()
    };
    let hourly = [("schedule", "0 * * * *")];
    for (manifest, runs) in [(&hourly[..], 1), (&[], 0)] {
        let mut rig = Rig::new();
        rig.plugin("echo", &[], &[("echo", &hourly)]);
        let mut rig = rig.reopen(awaiting(), Vec::new());
        rig.advance(3_600_000);
        // An embedded manifest is known only once the component has loaded.
        let mut loading = update("echo", PluginState::Compiling, &[], &[]);
        loading.definitions = None;
        rig.update(loading).expect("taken");
        let handle = rig.handle.clone();
        rig.ask(handle.plugins().mark_read()).expect("it runs");
        rig.advance(1_000);
        assert!(rig.ask(handle.queues().run_schedule(name("echo"))).is_err());
        assert_eq!(rig.depth("echo"), 0);
        rig.plugin("echo", &[], &[("echo", manifest)]);
        rig.advance(1_000);
        assert_eq!(rig.depth("echo"), runs);
    }
}

#[test]
fn only_the_wait_for_a_manifest_excuses_a_late_run() {
    for (is_paused, runs) in [(false, 1), (true, 0)] {
        let mut manifest = update("echo", ready("echo", "1"), &[], &[("echo", &[])]);
        let patch = serde_json::json!({"schedule": {"cron": "0 * * * *", "missed": "skip"}});
        let definitions = manifest.definitions.as_mut().expect("a manifest");
        definitions.queues[0].1 = serde_json::from_value(patch).expect("valid");
        let mut rig = Rig::new();
        rig.update(manifest.clone()).expect("taken");
        let config = ManagerConfig {
            awaits_plugins: true,
            ..ManagerConfig::default()
        };
        let mut rig = rig.reopen(config, Vec::new());
        let handle = rig.handle.clone();
        let due = rig
            .ask(handle.queues().get(name("echo")))
            .expect("a queue")
            .next_scheduled;
        let now = rig.ask(handle.status()).expect("a status").now;
        rig.advance(due.expect("a time").since(now));
        (0..900).for_each(|_| rig.advance(100));
        rig.ask(handle.pause_host(is_paused)).expect("it runs");
        rig.update(manifest).expect("taken");
        rig.advance(if is_paused { 100_000 } else { 100 });
        rig.ask(handle.pause_host(false)).expect("it runs");
        rig.advance(1_000);
        assert_eq!(rig.depth("echo"), runs);
    }
}
