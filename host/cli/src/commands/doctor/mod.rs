//! The `doctor` command, which finds problems with a host, its machine and its directories, and
//! suggests fixes.
//!
//! A running host checks itself, because its resource limits may differ from this shell's. If no
//! host is running, this process checks whether one could start here. The machine checks are in
//! [`oncue_daemon::doctor`].

mod host;

use oncue_daemon::config::Config;
use oncue_daemon::doctor::{FindingState, Line, Of, check_settings, own};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::{Cell, Table, Tone};
use serde_json::{Value, json};

use super::Context;
use crate::args::Cli;
use crate::args::serve::DoctorArgs;
use crate::client::Request;

fn tone(state: FindingState) -> Tone {
    match state {
        FindingState::Ok => Tone::Good,
        FindingState::Warn => Tone::Warn,
        FindingState::Fail => Tone::Bad,
    }
}

/// Parses the JSON result of one check that the host ran.
fn parse_finding(finding: &Value) -> Option<Line> {
    let text = |name: &str| finding.get(name).and_then(Value::as_str);
    let state = FindingState::ALL
        .into_iter()
        .find(|it| Some(it.word()) == text("state"))?;
    let cure = text("cure").unwrap_or_default();
    let line = Line::new(text("name")?.to_owned(), state, text("fact")?, cure);
    Some(Line {
        of: Of::Host,
        ..line
    })
}

/// Runs all checks and prints the findings with their fixes.
pub(super) fn run(context: &Context, cli: &Cli, args: &DoctorArgs) -> Result<(), Failure> {
    let mut flags = cli.globals.flags();
    let settings = args.settings.flags();
    let has_settings = !settings.is_empty();
    flags.extend(settings);
    let config = Config::load(flags, cli.globals.config.as_deref())?;
    let lines = if args.here {
        check_start(&config)
    } else {
        check_all(context, &config)
    };
    if has_settings && lines.iter().any(|line| line.of == Of::Host) {
        context.screen.warn_incomplete(
            "the settings that you passed were ignored, because a host is already running. This \
             command checked the running host with that host's own settings. To check instead \
             whether a host could start on this machine with your settings, add --here",
        );
    }
    let worst = lines.iter().map(|line| line.state).max();
    let worst = worst.unwrap_or(FindingState::Ok);
    let screen = &context.screen;
    if screen.is_json() {
        screen.json(
            &json!({ "worst": worst.word(), "checks": lines.iter().map(as_json)
            .collect::<Vec<_>>() }),
        )?;
    } else {
        screen.table(&table(&lines), "")?;
        for line in lines.iter().filter(|line| !line.cure.is_empty()) {
            screen.line("")?;
            let (of, state) = (line.of.word(), line.state.word());
            let name = &line.name;
            screen.headline(&format!("Advice for check \"{name}\" ({state}, {of}):"))?;
            screen.text(&format!("  {}", line.cure))?;
        }
        screen.say(
            "doctor does not open the store or check its messages for damage; to check a local \
             store, stop its host and run \"oncue verify\". Stopping a host loses its \
             non-persistent messages, or all messages if the host is volatile",
        );
    }
    if worst < FindingState::Fail {
        return Ok(());
    }
    let failed = lines.iter().filter(|line| line.state == FindingState::Fail);
    let names: Vec<_> = failed.map(|line| line.name.as_ref()).collect();
    let message = format!("failed checks: {}", names.join(", "));
    Err(Failure::new(Exit::Failed, message))
}

/// Checks whether a host could start on this machine with these settings.
fn check_start(config: &Config) -> Vec<Line> {
    let mut lines = own(config);
    lines.extend(check_settings(config));
    lines
}

fn check_all(context: &Context, config: &Config) -> Vec<Line> {
    let (mut lines, runs) = host::check(context, config);
    if !runs {
        lines.extend(check_start(config));
        return lines;
    }
    match context.client.ask(Request::get(&["doctor"])) {
        Ok(found) => {
            let checks = found.get("checks").and_then(Value::as_array);
            lines.extend(checks.into_iter().flatten().filter_map(parse_finding));
        }
        Err(failure) => {
            let fact = format!("could not be checked: {error}", error = failure.message);
            let cure = "The rows marked \"here\" describe the machine and user that ran this \
                command, which may differ from the host's. To get the host's checks, use a token \
                with the observer role. Or log in to the host's machine as the user that runs the \
                host, and run \"oncue doctor --here\".";
            lines.push(Line::warn("the host's machine", fact, cure));
            lines.extend(own(config));
        }
    }
    lines
}

fn as_json(line: &Line) -> Value {
    let mut json = json!({
        "of": line.of.word(), "name": line.name, "state": line.state.word(), "fact": line.fact,
    });
    if let (Some(fields), false) = (json.as_object_mut(), line.cure.is_empty()) {
        fields.insert("cure".to_owned(), line.cure.clone().into());
    }
    json
}

fn table(lines: &[Line]) -> Table {
    let mut table = Table::new(&["", "OF", "CHECK", "FOUND"]);
    for line in lines {
        table.row(vec![
            Cell::new(line.state.word()).tone(tone(line.state)),
            Cell::new(line.of.word()),
            Cell::new(line.name.as_ref()),
            Cell::new(&line.fact),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cure_is_said_only_where_there_is_one() {
        let lines = [
            Line::ok("open files", "1 048 576"),
            Line::fail("free space", "1.0 MiB", "make room"),
        ];
        assert_eq!(
            table(&lines).render(None, false),
            "      OF    CHECK       FOUND\n\
             ok    here  open files  1 048 576\n\
             fail  here  free space  1.0 MiB\n"
        );
        assert_eq!(
            as_json(&lines[1]),
            json!({ "of": "here", "name": "free space", "state": "fail", "fact": "1.0 MiB",
                    "cure": "make room" })
        );
        assert!(as_json(&lines[0]).get("cure").is_none());
    }

    #[test]
    fn what_a_host_found_is_read_as_it_was_told() {
        let line = Line::fail("sync", "21ms", "a quicker disk");
        let reported = serde_json::to_value(oncue_service::Finding::from(line)).expect("JSON");
        let read = parse_finding(&reported).expect("a line");
        assert_eq!(
            as_json(&read),
            json!({ "of": "host", "name": "sync", "state": "fail", "fact": "21ms",
                    "cure": "a quicker disk" })
        );
        assert!(parse_finding(&json!({ "name": "x", "state": "odd", "fact": "" })).is_none());
    }

    #[test]
    fn a_failure_is_worse_than_a_warning() {
        assert!(FindingState::Fail > FindingState::Warn && FindingState::Warn > FindingState::Ok);
    }
}
