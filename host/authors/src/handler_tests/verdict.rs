//! Decides whether a handler reacted correctly to an injected fault. A handler that fails must
//! leave no effects. A handler that succeeds must have done all of its work, or deliberately done
//! something else instead.

use oncue_core::outcome::Outcome;

use super::case::{Expected, ExpectedPut};
use super::fault_kind::FaultKind;
use super::faults::{FaultRun, Injection, Rig};
use super::observed::Observed;
use super::reordering::unexplained;

/// Checks a run with an injected fault. Returns an optional note if the handler behaved correctly,
/// or the lines that describe the problem.
pub(super) fn judge(
    rig: &Rig<'_>,
    kind: FaultKind,
    fault_run: &FaultRun,
) -> Result<Option<String>, Vec<String>> {
    let Some(injection) = &fault_run.injection else {
        // This run took another path and never reached the place of the fault.
        return Ok(Some(
            "some runs ended before the fault could be injected, so those runs did not test the \
             fault"
                .to_owned(),
        ));
    };
    if injection.includes_retry {
        // The effects of the failed attempt cannot be told from those of the retry. Any that it
        // left make the final results differ.
        return same_end(rig, &fault_run.last);
    }
    if kind == FaultKind::RefusedPut {
        return refused_put(rig, fault_run, injection);
    }
    if kind == FaultKind::CutOff {
        nothing_half_done(rig, injection)?;
    }
    same_end(rig, &fault_run.last)
}

/// Checks a run in which a put was refused. The handler must fail, repeat the put, or put another
/// message. Committing as if the put had succeeded is an error.
fn refused_put(
    rig: &Rig<'_>,
    fault_run: &FaultRun,
    injection: &Injection,
) -> Result<Option<String>, Vec<String>> {
    let puts_of_step = puts_of_step(injection);
    if step_is_committed(injection)
        && rig
            .follow_ups_failed_by_fault(&injection.after)
            .next()
            .is_none()
    {
        let wanted = rig.step(injection.step);
        let (lost, new) = (
            missing(wanted, &puts_of_step),
            missing(&puts_of_step, wanted),
        );
        if lost.is_empty() {
            return Ok(Some("the handler repeated the put".to_owned()));
        }
        if !new.is_empty() {
            return Ok(Some(
                "after a put was refused, the handler put a different message in its \
                 place"
                    .to_owned(),
            ));
        }
        let mut lines = vec![
            "partial commit: a put failed because its queue was full, but the handler ignored the \
             error and returned ok"
                .to_owned(),
        ];
        lines.extend(lost.iter().map(|put| format!("lost: {}", shown(put))));
        return Err(lines);
    }
    nothing_half_done(rig, injection)?;
    let gave_up = (injection.after.messages.iter())
        .chain(rig.follow_ups_failed_by_fault(&injection.after))
        .any(|it| it.outcome == Some(Outcome::Rejected) && !was_there(injection, it.id));
    if gave_up {
        // Rejecting is the handler's choice, and loses nothing because the backout queue keeps the
        // message.
        return Ok(Some("rejected by the handler".to_owned()));
    }
    same_end(rig, &fault_run.last)
}

/// Checks that the failed unit of work left no puts and no changes of state.
fn nothing_half_done(rig: &Rig<'_>, injection: &Injection) -> Result<(), Vec<String>> {
    let puts_of_step = puts_of_step(injection);
    let all: Vec<ExpectedPut>;
    let may_be: &[ExpectedPut] = if rig.is_exact() && !works_the_queue(rig) {
        &[]
    } else {
        // Earlier units may have committed these puts before the fault.
        all = rig.golden.puts.clone();
        &all
    };
    let half = missing(&puts_of_step, may_be);
    let mut lines: Vec<String> = half
        .iter()
        .map(|put| {
            format!(
                "a put was committed although its unit of work failed: {put}",
                put = shown(put)
            )
        })
        .collect();
    let state = |seen: &Observed| seen.expected().state;
    if !works_the_queue(rig)
        && rig.is_exact()
        && state(&injection.before) != state(&injection.after)
    {
        lines.push("state was changed although the unit of work failed".to_owned());
    }
    if lines.is_empty() { Ok(()) } else { Err(lines) }
}

/// Checks that the final results, after retries, match those of the run without faults.
fn same_end(rig: &Rig<'_>, last: &Observed) -> Result<Option<String>, Vec<String>> {
    let wrong = rig.differs(last);
    if wrong.is_empty() {
        return Ok(None);
    }
    if rig.is_exact() {
        return Err(with_heading(
            "the final result differs from the run without the fault:",
            wrong,
        ));
    }
    // With several messages queued, a retry changes their order, and the units after a failed one
    // are smaller. Each put must still be made exactly once.
    let got = last.expected();
    if let Some(reordered) = &rig.reordered {
        let lines = unexplained(&rig.golden, reordered, &got);
        if !lines.is_empty() {
            return Err(with_heading(
                "the final result differs, and reordering the messages does not explain it:",
                [lines, wrong].concat(),
            ));
        }
    }
    let (lost, new) = (
        missing(&rig.golden.puts, &got.puts),
        missing(&got.puts, &rig.golden.puts),
    );
    match (lost.as_slice(), new.as_slice()) {
        ([], []) if outcomes(&rig.golden) == outcomes(&got) => {
            // This state can depend on the order of the messages, so only the author can judge.
            let note = "the final state differs from the run without the fault. This is not a \
                        failure, because a retry can reorder messages. Check that message order \
                        explains the difference";
            Ok((rig.golden.state != got.state).then(|| note.to_owned()))
        }
        ([], []) => Err(with_heading("the final outcomes differ:", wrong)),
        (lost, []) => Err(lost
            .iter()
            .map(|put| format!("lost: {}", shown(put)))
            .collect()),
        ([], new) if new.iter().all(|put| rig.golden.puts.contains(put)) => Err(new
            .iter()
            .map(|put| format!("put twice: {}", shown(put)))
            .collect()),
        _ => Ok(Some(
            "the handler's result changes when the same messages are committed in smaller \
             batches. This is not a failure, but check that the difference is intended"
                .to_owned(),
        )),
    }
}

fn with_heading(what: &str, lines: Vec<String>) -> Vec<String> {
    std::iter::once(what.to_owned()).chain(lines).collect()
}

fn works_the_queue(rig: &Rig<'_>) -> bool {
    rig.bench.plugin.version.style.works_the_queue()
}

/// Returns the messages that the handler put while processing the batch of input that was hit by
/// the injected fault.
fn puts_of_step(injection: &Injection) -> Vec<ExpectedPut> {
    let known = injection.before.puts.len();
    let puts = injection.after.puts.iter().skip(known);
    puts.map(|put| injection.after.put(put)).collect()
}

fn was_there(injection: &Injection, id: oncue_core::message::MessageId) -> bool {
    injection.before.messages.iter().any(|it| it.id == id)
}

/// Returns whether the handler committed every message in the batch of input that was hit by the
/// injected fault.
fn step_is_committed(injection: &Injection) -> bool {
    let mut step = injection
        .after
        .messages
        .iter()
        .filter(|it| !was_there(injection, it.id));
    step.all(|it| it.outcome == Some(Outcome::Committed))
}

fn outcomes(of: &Expected) -> Vec<&str> {
    of.messages.iter().map(|it| it.outcome.as_str()).collect()
}

/// Returns the expected puts (`wanted`) that are missing from the actual puts (`got`). Duplicates
/// count, so a put that is expected twice must occur twice.
pub(super) fn missing(wanted: &[ExpectedPut], got: &[ExpectedPut]) -> Vec<ExpectedPut> {
    let mut left: Vec<&ExpectedPut> = got.iter().collect();
    let mut missing = Vec::new();
    for put in wanted {
        match left.iter().position(|other| *other == put) {
            Some(index) => {
                left.swap_remove(index);
            }
            None => missing.push(put.clone()),
        }
    }
    missing
}

/// Formats a put as one line of JSON, truncated for display.
pub(super) fn shown(put: &ExpectedPut) -> String {
    const SHOWN: usize = 200;
    let text = serde_json::to_string(put).expect("a put can be written");
    oncue_terminal::render::text::cut_line(&text, SHOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_counted() {
        let put = |queue: &str| ExpectedPut {
            queue: queue.to_owned(),
            ..ExpectedPut::default()
        };
        let check = |wanted: &[&str], got: &[&str], lost: &[&str]| {
            let puts = |names: &[&str]| names.iter().map(|name| put(name)).collect::<Vec<_>>();
            let found = missing(&puts(wanted), &puts(got));
            let found: Vec<&str> = found.iter().map(|put| put.queue.as_str()).collect();
            assert_eq!(found, lost);
        };
        check(&["a", "b"], &["b", "a"], &[]);
        check(&["a", "a"], &["a"], &["a"]);
        check(&["a"], &["a", "b"], &[]);
        check(&["a", "c"], &["b"], &["a", "c"]);
    }
}
