//! Renders a snapshot of a host as a `top` frame: a header, alarms, queues and running tasks.

use std::cmp::Reverse;

use oncue_api_types::client::QueueView;
use oncue_terminal::cells;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{
    duration_cell, format_bytes, format_duration, format_number, number_of,
};
use oncue_terminal::render::values::plain;

use super::snapshot::{RECORDS, Rates, TopSnapshot};
use crate::args::top::Sort;
use crate::commands::failures::is_failing;
use crate::commands::queue::hold_reason;

/// The maximum number of running tasks shown.
const TASKS: usize = 10;

/// The display options of `top`, which the user can change with keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    pub(super) sort: Sort,
    pub(super) all: bool,
    /// The scroll offset, as the number of queues hidden above the list.
    pub(super) skipped: usize,
}

/// One rendered screen of `oncue top`.
///
/// `queues` is the total number of queues, including those that are off screen. The caller uses it
/// to limit scrolling.
pub(super) struct Frame {
    pub(super) text: String,
    pub(super) queues: usize,
}

/// One row of the queue table.
struct TopRow<'a> {
    queue: &'a QueueView,
    /// The queue's message rates, or `None` until there are two snapshots.
    rates: Option<Rates>,
}

/// Renders one screen of `oncue top`. The lists of alarms and queues are shortened to fit `height`
/// lines, but the result can still be taller on a small terminal.
pub(super) fn draw(
    snapshot: &TopSnapshot,
    before: Option<&TopSnapshot>,
    view: View,
    (width, height): (Option<u16>, usize),
    colour: bool,
) -> Frame {
    let most = width.map_or(usize::MAX, usize::from);
    let cut = |line: &str| format!("{}\n", line.chars().take(most).collect::<String>());
    let mut text: String = head(snapshot).lines().map(cut).collect();
    // Alarms must leave room for the queues.
    let listed = snapshot.alarms.alarms.len().min((height / 4).max(1));
    if listed > 0 {
        text.push_str(&alarms(snapshot, listed).render(width, colour));
    }
    let all = (snapshot.alarms.alarms.len() as u64).max(snapshot.alarms.active);
    let omitted = not_shown(all - listed as u64, "alarm", "oncue alarms");
    text.extend(omitted.lines().map(cut));
    let tasks = tasks(snapshot);
    let mut tasks = if tasks.is_empty() {
        String::new()
    } else {
        format!("\n{}", tasks.render(width, colour))
    };
    let omitted = not_shown(omitted_tasks(snapshot), "running task", "oncue tasks");
    tasks.extend(omitted.lines().map(cut));
    let taken = text.lines().count() + tasks.lines().count() + 3;
    let rows = rows(snapshot, before, view);
    let count = rows.len();
    let room = height.saturating_sub(taken).max(1);
    let skipped = view.skipped.min(count.saturating_sub(1));
    let shown = rows.iter().skip(skipped).take(room);
    text.push('\n');
    let table = queues(shown);
    if table.is_empty() {
        text.push_str("none of the queues visible to you has messages or running tasks\n");
    } else {
        text.push_str(&table.render(width, colour));
    }
    let rest = count.saturating_sub(skipped + room);
    if rest > 0 {
        text.push_str(&format!(
            "... and {} more queues\n",
            format_number(rest as u64)
        ));
    }
    text.push_str(&tasks);
    Frame {
        text,
        queues: count,
    }
}

/// Returns a line that counts the rows omitted from a list, or nothing if there are none.
fn not_shown(count: u64, thing: &str, command: &str) -> String {
    match count {
        0 => String::new(),
        _ => format!("{} not shown; see \"{command}\"", number_of(count, thing)),
    }
}

/// Returns how many running tasks are not shown in the task table of `oncue top`.
fn omitted_tasks(snapshot: &TopSnapshot) -> u64 {
    let running = snapshot.tasks.iter().filter(|task| task.outcome.is_none());
    let fetched = running.count() as u64;
    // The status was read at another moment, so it is used only if the records are incomplete.
    let all = match snapshot.tasks.len() < RECORDS {
        true => fetched,
        false => fetched.max(snapshot.status.running),
    };
    all - fetched.min(TASKS as u64)
}

fn head(snapshot: &TopSnapshot) -> String {
    let (status, ledger) = (&snapshot.status, &snapshot.ledger);
    let free = status.disk_free.map(format_bytes);
    format!(
        "{} {} {}{}, up {}   store {}{}\n\
         {}, {}, {} running, {}\n\
         task slots {} of {}, memory {} of {}, refused task starts: {}\n",
        status.name,
        status.version,
        status.phase,
        if status.paused { ", PAUSED" } else { "" },
        format_duration(snapshot.age(status.started)),
        status.store,
        free.map_or_else(String::new, |free| format!(", {free} free")),
        number_of(status.queues, "queue"),
        number_of(status.depth, "message"),
        number_of(status.running, "task"),
        number_of(
            status.dead_letters + status.backout_dead_letters,
            "dead letter"
        ),
        format_number(ledger.reserved.slots),
        format_number(ledger.capacity.slots),
        format_bytes(ledger.reserved.memory),
        format_bytes(ledger.capacity.memory),
        format_number(ledger.refused),
    )
}

fn alarms(snapshot: &TopSnapshot, most: usize) -> Table {
    let mut table = Table::new(&["", "", "", ""]);
    for it in snapshot.alarms.alarms.iter().take(most) {
        let [mark, name] = ["ALARM", &it.alarm].map(|text| Cell::new(text).tone(Tone::Bad));
        let detail = format!("{} {}", format_duration(snapshot.age(it.since)), it.detail);
        table.row(cells![mark, name, it.queue, detail]);
    }
    table
}

fn rows<'a>(
    snapshot: &'a TopSnapshot,
    before: Option<&TopSnapshot>,
    view: View,
) -> Vec<TopRow<'a>> {
    let rates = before.map(|before| snapshot.rates(before));
    let row = |queue: &'a QueueView| TopRow {
        queue,
        rates: rates.as_ref().and_then(|it| it.get(&*queue.name)).copied(),
    };
    let is_shown = |row: &TopRow<'_>| {
        view.all
            || row.queue.depth > 0
            || row.queue.running > 0
            || row.rates.is_some_and(|rates| rates != Rates::default())
            || is_failing(&row.queue.failures)
    };
    let mut rows: Vec<_> = snapshot.queues.iter().map(row).filter(is_shown).collect();
    // The host sorts by name, and the stable sort keeps that order for ties.
    match view.sort {
        Sort::Name => {}
        Sort::Depth => rows.sort_by_key(|row| Reverse(row.queue.depth)),
        Sort::Oldest => rows.sort_by_key(|row| Reverse(row.queue.oldest_age.unwrap_or(0))),
        Sort::Rate => sort_by_rate(&mut rows, Rates::growth),
        Sort::Put => sort_by_rate(&mut rows, |rates| rates.put),
        Sort::Left => sort_by_rate(&mut rows, |rates| rates.left),
    }
    rows.sort_by_key(|row| !is_failing(&row.queue.failures));
    rows
}

fn sort_by_rate(rows: &mut [TopRow<'_>], pick: fn(Rates) -> f64) {
    let rate = |row: &TopRow<'_>| pick(row.rates.unwrap_or_default());
    rows.sort_by(|one, other| rate(other).total_cmp(&rate(one)));
}

fn queues<'a>(rows: impl Iterator<Item = &'a TopRow<'a>>) -> Table {
    let mut table = Table::new(&[
        "QUEUE", ">DEPTH", ">PUT/s", ">LEFT/s", ">OLDEST", ">RUNNING", "PROCESS", "STATE",
    ]);
    for row in rows {
        let reason = hold_reason(row.queue);
        let (state, tone) = match reason.as_deref() {
            _ if is_failing(&row.queue.failures) => ("failing", Tone::Bad),
            Some(reason) if row.queue.depth > 0 => (reason, Tone::Warn),
            Some(reason) => (reason, Tone::Plain),
            None => ("fire", Tone::Good),
        };
        table.row(cells![
            row.queue.name,
            row.queue.depth,
            row.rates.map(|rates| rate(rates.put)),
            row.rates.map(|rates| rate(rates.left)),
            row.queue
                .oldest_age
                .filter(|age| *age > 0)
                .map(duration_cell),
            row.queue.running,
            plain(&row.queue.attributes["process"]),
            Cell::new(state).tone(tone)
        ]);
    }
    table
}

fn rate(rate: f64) -> String {
    if rate < 0.05 {
        "0".to_owned()
    } else if rate < 10.0 {
        format!("{rate:.1}")
    } else {
        format!("{rate:.0}")
    }
}

fn tasks(snapshot: &TopSnapshot) -> Table {
    let mut table = Table::new(&[">TASK", "QUEUE", "PROCESS", ">FOR", ">OK", ">FAILED"]);
    let running = snapshot.tasks.iter().filter(|task| task.outcome.is_none());
    for it in running.take(TASKS) {
        let (id, age) = (it.id.to_string(), duration_cell(snapshot.age(it.started)));
        table.row(cells![
            id,
            it.queue,
            it.process,
            age,
            it.committed,
            it.failed
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::snapshot::Flow;
    use super::*;

    fn snapshot(now: u64, depth: u64, puts: u64) -> TopSnapshot {
        let queue = |name: &str, depth: u64, puts: u64, age: Value| {
            json!({ "name": name, "depth": depth, "puts": puts, "running": 0, "oldest-age": age,
                    "reason": "paused", "reason-text": "the host is paused",
                    "attributes": { "process": "p" } })
        };
        let responses = [
            json!({ "name": "oncue", "version": "1", "phase": "running", "paused": true,
                            "started": 0, "now": now, "store": "ok", "queues": 3, "depth": 9,
                            "running": 1, "dead-letters": 2, "disk-free": 1_024 }),
            json!({ "capacity": { "slots": 4, "memory": 2_048 },
                            "reserved": { "slots": 1, "memory": 1_024 }, "refused": 7 }),
            json!({ "queues": [
                queue("a", 1, 100 + puts, json!(9_000)),
                queue("b", depth, depth, json!(1_000)),
                queue("idle", 0, 7, Value::Null),
            ]}),
            json!([{ "id": 5, "queue": "a", "process": "p", "outcome": null,
                            "started": 500, "committed": 3, "failed": 0 },
                          { "id": 4, "outcome": "trapped" }]),
            json!({ "alarms": [{ "alarm": "parked-message", "queue": "a", "since": 0,
                             "detail": "x" }]}),
        ];
        TopSnapshot::new(responses).expect("responses")
    }

    fn drawn(sort: Sort, all: bool, height: usize) -> Frame {
        let (before, now) = (snapshot(1_000, 5, 0), snapshot(2_000, 25, 60));
        let view = View {
            sort,
            all,
            skipped: 0,
        };
        draw(&now, Some(&before), view, (None, height), false)
    }

    fn order(text: &str) -> Vec<&str> {
        let names = text
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        names
            .filter(|name| ["a", "b", "idle"].contains(name))
            .collect()
    }

    #[test]
    fn a_frame_shows_the_pause_of_a_queue_without_a_trigger() {
        let mut now = snapshot(1_000, 5, 0);
        now.queues[0].paused = true;
        now.queues[0].reason = Some("trigger-type-none".into());
        let rows = [TopRow {
            queue: &now.queues[0],
            rates: None,
        }];
        let text = queues(rows.iter()).render(None, false);
        assert!(text.contains("paused, trigger-type-none"), "{text}");
    }

    #[test]
    fn a_frame_tells_what_waits_and_why() {
        let frame = drawn(Sort::Depth, false, 40);
        for wanted in [
            "oncue 1 running, PAUSED, up 2.0s",
            "task slots 1 of 4, memory 1.0 KiB of 2.0 KiB, refused task starts: 7",
            "ALARM  parked-message  a  2.0s x",
            "a          1     60      60",
            "b         25     20       0",
            "0  p        paused",
            "   5  a      p        1.5s   3       0",
        ] {
            assert!(frame.text.contains(wanted), "{wanted} in\n{}", frame.text);
        }
        assert_eq!(frame.queues, 2);
    }

    #[test]
    fn queues_are_sorted_as_asked() {
        assert_eq!(
            order(&drawn(Sort::Depth, true, 40).text),
            ["b", "a", "idle"]
        );
        assert_eq!(order(&drawn(Sort::Name, true, 40).text), ["a", "b", "idle"]);
        assert_eq!(order(&drawn(Sort::Oldest, false, 40).text), ["a", "b"]);
        assert_eq!(order(&drawn(Sort::Rate, false, 40).text), ["b", "a"]);
        assert_eq!(order(&drawn(Sort::Put, false, 40).text), ["a", "b"]);
        assert_eq!(order(&drawn(Sort::Left, false, 40).text), ["a", "b"]);
    }

    #[test]
    fn what_came_and_what_left_are_told_apart() {
        let check = |before: (u64, u64), now: (u64, u64), wanted: (f64, f64)| {
            let flow = |(puts, depth): (u64, u64)| Flow { puts, depth };
            let rates = Rates::between(&flow(before), &flow(now), 2.0);
            assert_eq!((rates.put, rates.left), wanted, "{before:?} {now:?}");
        };
        check((10, 5), (30, 25), (10.0, 0.0));
        check((10, 5), (30, 5), (10.0, 10.0));
        check((10, 5), (10, 1), (0.0, 2.0));
        // Dead letters come without a put.
        check((0, 0), (0, 8), (4.0, 0.0));
        check((9, 3), (9, 3), (0.0, 0.0));
    }

    #[test]
    fn rates_are_told_to_programs_and_not_over_a_restart() {
        let (before, mut now) = (snapshot(1_000, 5, 0), snapshot(3_000, 25, 60));
        let rates = now.as_json(Some(&before))["rates"].clone();
        assert_eq!(rates["a"], json!({ "put": 30.0, "left": 30.0 }));
        assert_eq!(rates["b"], json!({ "put": 10.0, "left": 0.0 }));
        now.status.started = 2_500;
        assert_eq!(now.as_json(Some(&before))["rates"], json!({}));
        assert!(now.as_json(None).get("rates").is_none());
    }

    #[test]
    fn a_frame_counts_what_it_omits_and_invents_no_free_space() {
        let view = View {
            sort: Sort::Depth,
            all: false,
            skipped: 0,
        };
        let text = |it: &TopSnapshot| draw(it, None, view, (None, 24), false).text;
        let mut now = snapshot(1_000, 5, 0);
        assert!(text(&now).contains("1.0 KiB free") && !text(&now).contains("not shown"));
        let (running, ended) = (now.tasks[0].clone(), now.tasks[1].clone());
        now.status.disk_free = None;
        now.alarms.alarms = vec![now.alarms.alarms[0].clone(); 30];
        now.tasks = vec![running; TASKS + 2];
        let shown = text(&now);
        assert!(shown.contains("24 alarms not shown"), "{shown}");
        assert!(shown.contains("2 running tasks not shown"), "{shown}");
        assert!(!shown.contains("free"), "{shown}");
        now.tasks = vec![ended; RECORDS];
        assert!(text(&now).contains("1 running task not shown"));
    }

    #[test]
    fn a_low_terminal_shows_what_there_is_room_for() {
        let frame = drawn(Sort::Depth, true, 1);
        assert_eq!(order(&frame.text), ["b"]);
        assert!(
            frame.text.contains("... and 2 more queues"),
            "{}",
            frame.text
        );
    }
}
