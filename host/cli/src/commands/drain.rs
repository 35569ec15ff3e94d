//! The `drain` command, which takes a machine out of service and waits until it is safe to stop.

use std::time::{Duration, Instant};

use oncue_api_types::client::{HostView, HostsView, WorkersView};
use oncue_core::placement::HOST;
use oncue_terminal::exit::{Exit, Failure};

use super::{Context, done, workers};
use crate::args::drain::DrainArgs;
use crate::client::Request;

pub(super) fn run(context: &Context, args: &DrainArgs) -> Result<(), Failure> {
    let name = args.machine.as_str();
    let path = ["machines", name, "drain"];
    if args.undo {
        let answer = context.client.ask(Request::delete(&path))?;
        return done(context, &answer, &describe_undo(name));
    }
    let answer = context.client.ask(Request::post(&path))?;
    let view = wait(context, name, Duration::from_millis(args.wait)).map_err(|mut failure| {
        // A failed poll has an error code, unlike a timeout or a cancellation.
        if failure.code.is_some() {
            let note =
                "the drain has started, but its progress cannot be read; see \"oncue workers\"";
            failure.faults.push(note.to_owned());
        }
        failure
    })?;
    if !view.workers.iter().any(|machine| machine.state == "ready") {
        context.screen.say(
            "no machine is left to run tasks, so messages for handlers will wait on their queues; \
             connect a worker, or put a drained machine back into service with \"oncue drain NAME \
             --undo\"",
        );
    }
    let sentence = match name {
        HOST => "the host is drained and no longer runs tasks; clients can still put and get \
            messages"
            .to_owned(),
        _ => format!("\"{name}\" is drained and can be stopped"),
    };
    done(context, &answer, &sentence)
}

/// Returns the success message for `oncue drain --undo`, which puts the machine `name` back in
/// service.
fn describe_undo(name: &str) -> String {
    // The command succeeds even if a remote machine is switched off, so the message must not claim
    // that the machine is running.
    match name {
        HOST => format!("\"{name}\" is back in service"),
        _ => format!(
            "\"{name}\" is no longer drained; it is back in service if it is running and connected"
        ),
    }
}

/// Polls until machine `name` is drained, and returns the final state of all machines.
fn wait(context: &Context, name: &str, limit: Duration) -> Result<WorkersView, Failure> {
    let (begun, mut said) = (Instant::now(), String::new());
    loop {
        // The order matters, because only a serving owner responds to the second request.
        let hosts: HostsView = context.client.read(Request::get(&["hosts"]))?;
        let view: WorkersView = context.client.read(Request::get(&["workers"]))?;
        let Some(obstacle) = obstacle(name, &view, &hosts)? else {
            return Ok(view);
        };
        if begun.elapsed() >= limit {
            let fact = format!(
                "\"{name}\" is not drained yet: {obstacle}. The drain continues. Run this command \
                 again to keep waiting, or cancel the drain with --undo"
            );
            return Err(Failure::new(Exit::Failed, fact));
        }
        if obstacle != said {
            context.screen.say(&format!("waiting: {obstacle}"));
            said = obstacle;
        }
        std::thread::sleep(workers::POLL_INTERVAL);
    }
}

/// Returns the reason why machine `name` is not drained yet, or `None` if it is drained. Checks
/// both workers and hosts, because a worker and a host may share a name.
fn obstacle(name: &str, view: &WorkersView, hosts: &HostsView) -> Result<Option<String>, Failure> {
    let is_host = view.drained_hosts.iter().any(|host| host == name);
    let worker = view.workers.iter().find(|it| it.name == name);
    if let Some(worker) = worker.filter(|it| it.state == "draining") {
        return Ok(Some(format!(
            "it is still running tasks (count per process): {}",
            workers::tasks(worker)
        )));
    }
    if !is_host && worker.is_none_or(|it| it.state != "drained") {
        let fact = format!(
            "the drain of \"{name}\" was cancelled while this command waited; \"oncue audit\" \
             shows who cancelled it"
        );
        return Err(Failure::new(Exit::Failed, fact));
    }
    if !is_host || hosts.owner.as_ref().is_some_and(|owner| owner != name) {
        return Ok(None);
    }
    let can_succeed = |it: &HostView| it.can_take_over && !view.drained_hosts.contains(&it.name);
    let obstacle = match hosts.owner.is_none() || hosts.hosts.iter().any(can_succeed) {
        true => "the host has not yet handed the store over to another host",
        false => {
            "another host must take over the shared store first, but every other host is drained \
             or unable to take over (see \"oncue hosts\")"
        }
    };
    Ok(Some(obstacle.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undo_does_not_claim_that_a_worker_is_running() {
        assert!(describe_undo("w1").contains("if it is running"));
        assert_eq!(describe_undo(HOST), "\"host\" is back in service");
    }
}
