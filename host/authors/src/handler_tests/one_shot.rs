//! `oncue run`: runs a plugin once on a few messages and prints everything that it did.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use oncue_core::definition::Raw;
use oncue_manager::{Clock as _, SystemClock};
use oncue_runtime::plugin::{EmptyCall, SinglePlugin};
use oncue_runtime::profile::Profiler;
use oncue_runtime::{Network, Sandbox, Secrets};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::fields::FieldArgs;
use oncue_terminal::properties::add_property;
use oncue_terminal::render::Screen;
use serde_json::Map;

use super::bench::Bench;
use super::body::InputBody;
use super::case::{self, CaseMessage, Fields, Input, Reply};
use super::job::Job;
use super::probe::InjectedFault;
use super::responses::{Mode, Responses, Sources};
use super::saved::secret_warnings;
use super::{live, plugin, profile, refusals, report};
use crate::args::handler_tests::RunArgs;
use crate::project::Project;

/// The maximum size of a message body that is read from a file or stdin, in bytes.
const MAX_BODY: u64 = 64 << 20;

/// The file name that means standard input.
const STDIN: &str = "-";

/// The value that stands for the expiry `never` while the message fields are parsed.
const NEVER: u64 = u64::MAX;

/// Runs a plugin on the messages given in `args`, and prints the results.
///
/// # Errors
/// Fails if the plugin is refused or the handler fails. In the second case the error has no
/// message, because the printed results explain the failure.
pub fn run(screen: &Screen, args: &RunArgs, network: Network) -> Result<(), Failure> {
    let input = input(args)?;
    let databases = args.databases.definitions()?;
    let mut bench = load(screen, args, network)?;
    if let Some(warning) = refusals::unserved(&bench.plugin, &input, "--queue") {
        screen.say(&format!("warning: {warning}"));
    }
    bench.live = live::databases(databases, &bench.plugin)?;
    bench.profiler = args.profile.then(|| bench.tasks.start_profiling());
    let now = SystemClock.now();
    let mut job = Job::new(&input, Path::new("."), &bench.plugin, now).map_err(|faults| {
        Failure::new(Exit::Usage, "the input for the run is invalid:").with_faults(faults)
    })?;
    let mode = args.save.as_ref().map_or(Mode::Live, |_| Mode::Record);
    (job.sources.http, job.sources.sql) = (mode, mode);
    let running = bench.run(&mut job, InjectedFault::None)?;
    let observed = running.observe()?;
    let profiled = bench.profiler.as_ref().map(Profiler::take);
    if screen.is_json() {
        let mut json = report::run_json(&bench.plugin, &observed);
        if let Some(profiled) = &profiled {
            json["profile"] = profile::to_json(profiled);
        }
        screen.json(&json)?;
    } else {
        report::run_text(screen, &bench.plugin, &observed)?;
        if let Some(profiled) = &profiled {
            profile::print(screen, profiled)?;
        }
    }
    let warnings = observed.hop_limit_warnings().into_iter();
    for warning in warnings.chain(observed.zero_expiry_warnings()) {
        screen.say(&format!("warning: {warning}"));
    }
    let problems = running.outside.problems();
    if !problems.is_empty() {
        let failure = Failure::new(
            Exit::Failed,
            "the run is incomplete, because of problems with its HTTP or SQL calls:",
        );
        return Err(failure.with_faults(problems));
    }
    if let Some(folder) = &args.save {
        if let Some(reason) = observed.start_failure() {
            let message = format!("the test case was not saved: {reason}");
            return Err(Failure::new(Exit::Failed, message));
        }
        let input = Input {
            queue: Some(job.queue.clone()),
            ..input
        };
        let (mut responses, mut expected) = (running.outside.responses(), observed.expected());
        drop(running);
        if responses.has_redacted_value() {
            (responses, expected) = with_redacted(screen, &bench, &mut job, responses)?;
        }
        save(screen, &bench, folder, &input, &expected, &responses)?;
    }
    if observed.is_committed() {
        Ok(())
    } else {
        // The printed results already explain the failure.
        Err(Failure::new(Exit::Failed, ""))
    }
}

/// Loads the plugin from a component, a manifest or a project's folder.
fn load(screen: &Screen, args: &RunArgs, network: Network) -> Result<Bench, Failure> {
    let (manifest, secrets) = (args.manifest.as_deref(), Secrets::new(None));
    if !args.plugin.is_dir() {
        return plugin::load(screen, &args.plugin, manifest, network, secrets);
    }
    let project = Project::read(&args.plugin)?;
    plugin::check_built(screen, &project)?;
    let manifest = manifest.or(project.manifest.as_deref());
    plugin::load(screen, &project.component, manifest, network, secrets)
}

/// Runs the handler again on the redacted recording, as `oncue test` will, so that the saved
/// results contain no credential from a response. Returns the responses and the results to save.
fn with_redacted(
    screen: &Screen,
    bench: &Bench,
    job: &mut Job,
    responses: Responses,
) -> Result<(Responses, case::Expected), Failure> {
    // Traffic on sockets is not recorded, so a second run would repeat it.
    if !bench.plugin.attributes.grants.sockets.is_empty() {
        let message = "the test case was not saved, because its results may contain a credential \
            from an HTTP response. Removing it takes a second run, which could repeat socket \
            traffic, because the manifest has grants.sockets. Remove that grant if it is unused, \
            or write the case's input.json and run \"oncue test --record --bless\"";
        return Err(Failure::new(Exit::Failed, message));
    }
    job.sources = Sources::new(Some(responses), PathBuf::from("."));
    job.sources.switch(Mode::Play, Mode::Loosen);
    let running = bench.run(job, InjectedFault::None)?;
    let observed = running.observe()?;
    if !running.outside.problems().is_empty() {
        screen.say(
            "warning: the handler behaves differently with the redacted responses; replace the \
             redacted values in responses.json with dummy ones, and run \"oncue test --bless\"",
        );
    }
    for warning in running.outside.warnings() {
        screen.say(&format!("warning: {warning}"));
    }
    Ok((running.outside.responses(), observed.expected()))
}

fn save(
    screen: &Screen,
    bench: &Bench,
    folder: &Path,
    input: &Input,
    expected: &case::Expected,
    responses: &Responses,
) -> Result<(), Failure> {
    let replaces = case::is_case(folder);
    case::write_case(folder, input, expected)?;
    warn_of_secrets(screen, bench, input, expected);
    case::write_responses(folder, responses)?;
    screen.say(&format!("saved the test case in \"{}\"", folder.display()));
    if replaces {
        screen.say("warning: this replaced the test case that was already in that folder");
    }
    Ok(())
}

fn warn_of_secrets(screen: &Screen, bench: &Bench, input: &Input, expected: &case::Expected) {
    let mut warnings = secret_warnings(bench, case::INPUT, input);
    warnings.extend(secret_warnings(bench, case::EXPECTED, expected));
    for warning in warnings {
        screen.say(&format!("warning: {warning}"));
    }
}

/// Runs a loaded plugin on one empty message, and returns the outcome and the fuel used.
///
/// # Errors
/// Fails if the run cannot be set up. A failure of the handler is part of the result.
pub fn empty_call(plugin: SinglePlugin, sandbox: Sandbox) -> Result<EmptyCall, Failure> {
    let input = Input {
        messages: vec![CaseMessage::default()],
        ..Input::default()
    };
    let network = Network::default().without_sockets();
    let bench = Bench::new(plugin, sandbox, network, Secrets::new(None))?;
    let now = SystemClock.now();
    let mut job = Job::new(&input, Path::new("."), &bench.plugin, now).map_err(|faults| {
        Failure::new(
            Exit::Failed,
            "cannot set up the trial call, which runs the handler once on an empty message:",
        )
        .with_faults(faults)
    })?;
    let observed = bench.run(&mut job, InjectedFault::None)?.observe()?;
    let details = observed.messages.iter().map(|given| given.detail.clone());
    Ok(EmptyCall {
        fuel: observed.tasks.iter().map(|task| task.cost.fuel).sum(),
        outcome: observed.word().to_owned(),
        detail: details.into_iter().flatten().next(),
    })
}

/// Builds a test case's input from the arguments of `oncue run`.
fn input(args: &RunArgs) -> Result<Input, Failure> {
    let mut fields = fields(&args.fields)?;
    let never_expires = fields.expiry.take_if(|millis| *millis == NEVER).is_some();
    let from_stdin = args.message.iter().filter(|path| path.as_os_str() == STDIN);
    if from_stdin.count() > 1 {
        let message = "--message - was given more than once, but standard input holds only one \
            message body; put the other bodies in files";
        return Err(Failure::new(Exit::Usage, message));
    }
    let mut bodies = Vec::new();
    for path in &args.message {
        bodies.push(InputBody::of(&read(path)?));
    }
    let text = |text: &String| InputBody {
        text: Some(text.clone()),
        ..InputBody::default()
    };
    bodies.extend(args.text.iter().map(text));
    if bodies.is_empty() {
        bodies.push(InputBody::default());
    }
    let message = |body| CaseMessage {
        body,
        queue: None,
        fields: fields.clone(),
    };
    let mut table = Vec::new();
    if let Some(trigger) = &args.trigger {
        table.push(("trigger".to_owned(), Raw::text(trigger.word.clone())));
        if let Some(depth) = trigger.depth {
            let depth = i64::try_from(depth).unwrap_or(i64::MAX);
            table.push(("trigger-depth".to_owned(), Raw::Integer(depth)));
        }
    }
    // A case's message has no value for `never`, so turn off the queue's default expiry instead.
    if never_expires {
        table.push(("default-expiry".to_owned(), Raw::text("never")));
    }
    let trigger = if table.is_empty() {
        Raw::Null
    } else {
        Raw::Table(table)
    };
    Ok(Input {
        queue: args.queue.clone(),
        trigger,
        messages: bodies.into_iter().map(message).collect(),
        state: args
            .state
            .iter()
            .map(|(key, value)| (key.clone(), text(value)))
            .collect(),
        config: args.set.iter().cloned().collect::<BTreeMap<_, _>>(),
        replies: args
            .reply
            .iter()
            .map(|(queue, body)| Reply {
                queue: queue.clone(),
                body: text(body),
                content_type: None,
                properties: Map::new(),
            })
            .collect(),
        faults: None,
    })
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let cannot = |error: std::io::Error| {
        let exit = match error.kind() {
            std::io::ErrorKind::NotFound => Exit::NotFound,
            _ => Exit::Failed,
        };
        Failure::new(
            exit,
            format!("\"{}\" cannot be read: {error}", path.display()),
        )
    };
    let reader: Box<dyn Read> = match path.to_str() {
        Some(STDIN) => Box::new(std::io::stdin().lock()),
        _ => Box::new(std::fs::File::open(path).map_err(cannot)?),
    };
    let mut body = Vec::new();
    let read = reader.take(MAX_BODY + 1).read_to_end(&mut body);
    read.map_err(cannot)?;
    if body.len() as u64 > MAX_BODY {
        let message = format!(
            "\"{}\" has more than {MAX_BODY} bytes, the limit for a message body",
            path.display()
        );
        return Err(Failure::new(Exit::Usage, message));
    }
    Ok(body)
}

/// Parses the message fields given as flags or with `--header`. The error lists every invalid
/// field.
fn fields(args: &FieldArgs) -> Result<Fields, Failure> {
    let mut given: Vec<(String, String)> = Vec::new();
    for (name, value) in &args.header {
        let name = name.to_ascii_lowercase();
        let field = match name.strip_prefix("oncue-property-") {
            Some(property) => format!("property {property}"),
            None => name.strip_prefix("oncue-").unwrap_or(&name).to_owned(),
        };
        given.push((field, value.clone()));
    }
    let flags = [
        ("correlation-id", args.correlation_id.clone()),
        ("reply-to", args.reply_to.as_ref().map(ToString::to_string)),
        ("group", args.group.clone()),
        (
            "group-sequence",
            args.group_sequence.map(|it| it.to_string()),
        ),
        ("priority", args.priority.map(|it| it.to_string())),
        ("persistence", args.persistence.clone()),
        ("expiry", args.expiry.clone()),
        ("delay", args.delay.clone()),
        ("idempotency-key", args.idempotency_key.clone()),
        ("content-type", args.content_type.clone()),
    ];
    let told = |(name, value): (&str, Option<String>)| Some((name.to_owned(), value?));
    given.extend(flags.into_iter().filter_map(told));
    let property = |(name, value): &(String, String)| (format!("property {name}"), value.clone());
    given.extend(args.property.iter().map(property));
    let (mut fields, mut faults) = (Fields::default(), Vec::new());
    for (name, value) in given {
        if let Err(fault) = set(&mut fields, &name, value) {
            faults.push(format!("field \"{name}\" {fault}"));
        }
    }
    if faults.is_empty() {
        return Ok(fields);
    }
    let message = "the message's fields are not valid:";
    Err(Failure::new(Exit::Usage, message).with_faults(faults))
}

fn set(fields: &mut Fields, name: &str, value: String) -> Result<(), String> {
    let number = |text: &str| {
        text.parse()
            .map_err(|_| format!("has the value \"{text}\", which is not a number; use a number"))
    };
    let time = |text: &str| oncue_core::quantity::parse_millis(text).map_err(|error| error.fact());
    match name {
        "correlation-id" => fields.correlation_id = Some(value),
        "reply-to" => fields.reply_to = Some(value),
        "group" => fields.group = Some(value),
        "group-sequence" => fields.group_sequence = Some(number(&value)?),
        "priority" => {
            let priority = number(&value)?;
            let small = u8::try_from(priority).ok();
            fields.priority = Some(small.ok_or("must be from 0 to 9")?);
        }
        "content-type" => fields.content_type = Some(value),
        "expiry" if value == "never" => fields.expiry = Some(NEVER),
        "expiry" => fields.expiry = Some(time(&value)?),
        "delay" => fields.delay = Some(time(&value)?),
        "persistence" | "idempotency-key" => {
            return Err("has no effect in a local run; leave it out".to_owned());
        }
        name => {
            let Some(property) = name.strip_prefix("property ") else {
                return Err(
                    "is not a known field; use the message fields that \"oncue put\" accepts"
                        .to_owned(),
                );
            };
            add_property(&mut fields.properties, property, value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};
    use serde_json::Value;

    use super::*;

    #[test]
    fn headers_and_flags_are_the_same_fields() {
        let args = FieldArgs {
            header: [
                ("oncue-priority", "7"),
                ("Content-Type", "text/plain"),
                ("oncue-property-region", "eu"),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec(),
            delay: Some("5s".to_owned()),
            property: vec![("region".to_owned(), "us".to_owned())],
            ..FieldArgs::default()
        };
        let fields = fields(&args).expect("fields");
        assert_eq!((fields.priority, fields.delay), (Some(7), Some(5_000)));
        assert_eq!(fields.content_type.as_deref(), Some("text/plain"));
        assert_eq!(
            Value::Object(fields.properties),
            serde_json::json!({ "region": ["eu", "us"] })
        );
    }

    #[test]
    fn the_expiry_never_overrides_the_default_of_the_queue() {
        let command = RunArgs::augment_args(Command::new("run"));
        let matches = command.get_matches_from(["run", "a.wasm", "--expiry", "never"]);
        let args = RunArgs::from_arg_matches(&matches).expect("valid arguments");
        let input = input(&args).expect("valid input");
        let never = ("default-expiry".to_owned(), Raw::text("never"));
        assert_eq!(input.trigger, Raw::Table(vec![never]));
        assert_eq!(input.messages[0].fields.expiry, None);
    }

    #[test]
    fn standard_input_cannot_be_named_twice() {
        let command = RunArgs::augment_args(Command::new("run"));
        let matches = command.get_matches_from(["run", "a.wasm", "-m", "-", "-m", "-"]);
        let args = RunArgs::from_arg_matches(&matches).expect("valid arguments");
        assert_eq!(input(&args).expect_err("a failure").exit, Exit::Usage);
    }

    #[test]
    fn every_bad_field_is_named() {
        let args = FieldArgs {
            header: vec![("oncue-colour".to_owned(), "red".to_owned())],
            delay: Some("soon".to_owned()),
            idempotency_key: Some("k".to_owned()),
            ..FieldArgs::default()
        };
        let failure = fields(&args).expect_err("faults");
        assert_eq!((failure.exit, failure.faults.len()), (Exit::Usage, 3));
    }
}
