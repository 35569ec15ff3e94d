//! The `process` commands: list, show, define, alter and delete.

use oncue_api_types::client::{ProcessView, ProcessesPage};
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::values::plain;

use super::parts::DefinitionPatch;
use super::{Context, attributes, dangling, done, short_digest};
use crate::args::definitions::{AlterProcessArgs, DefineProcessArgs, ProcessArg, ProcessCommand};
use crate::client::{Request, decode};

/// Runs a `process` subcommand.
pub(super) fn run(context: &Context, command: &ProcessCommand) -> Result<(), Failure> {
    match command {
        ProcessCommand::List => list(context),
        ProcessCommand::Show(args) => show(context, args),
        ProcessCommand::Define(args) => define(context, args),
        ProcessCommand::Alter(args) => alter(context, args),
        ProcessCommand::Delete(args) => delete(context, args),
    }
}

fn list(context: &Context) -> Result<(), Failure> {
    let answer = context.client.list("processes", &[], None)?;
    let none = "no process is defined";
    context.present(&answer, |page| context.screen.table(&table(&page), none))
}

fn table(page: &ProcessesPage) -> Table {
    let mut table = Table::new(&[
        "PROCESS",
        "COMPONENT",
        "DIGEST",
        ">RUNNING",
        "QUEUES",
        "DESCRIPTION",
    ]);
    for it in &page.processes {
        let digest = it.digest.as_deref().map(short_digest);
        let mut row = cells![it.name, component(it), digest, it.running, it.queues];
        row.push(Cell::new(plain(&it.attributes["description"])));
        table.row(row);
    }
    table
}

fn component(process: &ProcessView) -> Cell {
    let state = &process.component;
    match state.as_str() {
        _ if process.paused => Cell::new(format!("{state}, paused")).tone(Tone::Warn),
        "ready" => Cell::new(state).tone(Tone::Good),
        "quarantined" => Cell::new(state).tone(Tone::Bad),
        _ => Cell::new(state).tone(Tone::Warn),
    }
}

fn show(context: &Context, args: &ProcessArg) -> Result<(), Failure> {
    let request = Request::get(&["processes", args.process.as_str()]);
    let screen = &context.screen;
    context.show(request, |view: ProcessView| {
        let mut headline = format!("process \"{}\": component {}", view.name, view.component);
        headline.extend(view.component_reason.map(|reason| format!(": {reason}")));
        screen.headline(&headline)?;
        let mut facts = Table::new(&["", ""]);
        facts.row(cells!["digest", view.digest]);
        facts.row(cells!["running", view.running]);
        facts.row(cells!["queues", view.queues]);
        facts.row(cells!["paused", view.paused]);
        screen.table(&facts, "")?;
        warn(context, &view.warnings);
        screen.line("")?;
        screen.table(&attributes(&view.attributes, &view.origins), "")
    })
}

/// Prints the host's warnings about a definition that is valid but probably unintended.
pub(super) fn warn(context: &Context, warnings: &[String]) {
    for warning in warnings {
        context.screen.say(&format!("warning: {warning}"));
    }
}

fn define(context: &Context, args: &DefineProcessArgs) -> Result<(), Failure> {
    let name = args.process.as_str();
    let (path, whom) = (["processes", name], format!("process \"{name}\""));
    let (patch, answer) = DefinitionPatch::send(context, &path, &whom, &args.attributes, None)?;
    let what = if answer.status == 201 {
        "is defined"
    } else {
        "already existed and now has the given attributes"
    };
    let view = answer.json()?;
    patch.warn(context, &decode::<ProcessView>(&view)?.warnings);
    done(context, &view, &format!("process \"{name}\" {what}"))
}

fn alter(context: &Context, args: &AlterProcessArgs) -> Result<(), Failure> {
    let name = args.process.as_str();
    let (path, whom) = (["processes", name], format!("process \"{name}\""));
    let resets = Some(args.reset.as_slice());
    let (patch, answer) = DefinitionPatch::send(context, &path, &whom, &args.attributes, resets)?;
    let view = answer.json()?;
    patch.warn(context, &decode::<ProcessView>(&view)?.warnings);
    done(context, &view, &format!("{whom} {}", patch.outcome()))
}

fn delete(context: &Context, args: &ProcessArg) -> Result<(), Failure> {
    let name = args.process.as_str();
    let request = Request::delete(&["processes", name]);
    context.perform(request, &format!("process \"{name}\" is deleted"))?;
    dangling::warn_of_triggers(context, name);
    dangling::warn_of_return(context, "process", |plugin| plugin.process == name);
    Ok(())
}
