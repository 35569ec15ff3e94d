//! `oncue test`: runs each golden test case normally, and then with injected faults.

use std::path::PathBuf;
use std::time::Instant;

use oncue_runtime::{Network, Secrets};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use oncue_terminal::render::time::number_of;

use super::bench::Bench;
use super::case::{self, Case, Expected};
use super::diff::differences;
use super::fault_kind::FaultKind;
use super::job::{Job, TEST_TIME};
use super::observed::Observed;
use super::probe::InjectedFault;
use super::responses::{Mode, RESPONSES, Sources};
use super::trial::{CaseReport, Trial, describe_failure};
use super::{faults, junit, live, plugin, refusals, report, saved};
use crate::args::handler_tests::TestArgs;
use crate::project::Project;

/// The paths of the plugin, manifest and test cases that `oncue test` uses.
struct Subject {
    plugin: PathBuf,
    manifest: Option<PathBuf>,
    cases: PathBuf,
}

impl Subject {
    fn find(screen: &Screen, args: &TestArgs) -> Result<Self, Failure> {
        let project = match args.plugin.is_dir() {
            true => Some(Project::read(&args.plugin)?),
            false => None,
        };
        let cases = project.as_ref().and_then(|project| project.cases.clone());
        let Some(cases) = args.case.clone().or(cases) else {
            let message = "no test case given; use --case DIR to specify a case or a folder of \
                cases";
            return Err(Failure::new(Exit::Usage, message));
        };
        let Some(project) = project else {
            return Ok(Self {
                plugin: args.plugin.clone(),
                manifest: args.manifest.clone(),
                cases,
            });
        };
        plugin::check_built(screen, &project)?;
        Ok(Self {
            plugin: project.component,
            manifest: args.manifest.clone().or(project.manifest),
            cases,
        })
    }
}

/// Runs a plugin's test cases and prints the results.
///
/// # Errors
/// Fails if the plugin is refused, a case is invalid, or a case does not pass.
pub fn test(screen: &Screen, args: &TestArgs, network: Network) -> Result<(), Failure> {
    let (name, reports) = run_cases(screen, args, network).inspect_err(|failure| {
        // A CI system would otherwise publish the report of an earlier run.
        if let Some(path) = &args.junit
            && let Err(unwritten) = junit::write_failure(path, failure)
        {
            screen.say(&format!("warning: {}", unwritten.message));
        }
    })?;
    if let Some(path) = &args.junit {
        junit::write(path, &name, &reports)?;
    }
    let failed = reports.iter().filter(|report| !report.passed()).count();
    let of = reports.len();
    if failed == 0 {
        let cases = number_of(of as u64, "case");
        screen.say(&format!("plugin \"{name}\": {cases} passed"));
        return Ok(());
    }
    let message = format!("plugin \"{name}\": {failed} of {of} cases did not pass");
    Err(Failure::new(Exit::Failed, message))
}

/// Runs every test case and prints its result. Returns the plugin's name and the results.
fn run_cases(
    screen: &Screen,
    args: &TestArgs,
    network: Network,
) -> Result<(String, Vec<CaseReport>), Failure> {
    let subject = Subject::find(screen, args)?;
    let cases = case::find(&subject.cases)?;
    let (manifest, network) = (subject.manifest.as_deref(), network.without_sockets());
    let databases = args.databases.definitions()?;
    let is_recorded = !args.record && cases.iter().any(|case| case.responses.is_some());
    let secrets = match is_recorded {
        true => Secrets::new(None).or_placeholders(),
        false => Secrets::new(None),
    };
    let mut bench = plugin::load(screen, &subject.plugin, manifest, network, secrets)?;
    bench.live = live::databases(databases, &bench.plugin)?;
    check(&cases, &bench)?;
    warn_of_unknown_files(screen, &cases);
    let mut reports = Vec::new();
    for case in &cases {
        screen.progress(|| format!("case \"{}\" ...", case.name));
        let begun = Instant::now();
        let unserved = refusals::unserved(&bench.plugin, &case.input, "the test case");
        let mut warnings = Vec::from_iter(unserved);
        let (trials, blessed) = run_case(&bench, case, args, &mut warnings)?;
        let report = CaseReport {
            name: case.name.clone(),
            trials,
            blessed,
            time: begun.elapsed(),
        };
        screen.end_progress();
        if !screen.is_json() {
            report::case_text(screen, &report)?;
        }
        for warning in warnings {
            screen.say(&format!("warning: case \"{}\": {warning}", case.name));
        }
        reports.push(report);
    }
    let name = bench.plugin.version.plugin.as_str();
    if screen.is_json() {
        screen.json(&report::suite_json(name, &reports))?;
    }
    Ok((name.to_owned(), reports))
}

/// Warns about files that may be a misnamed recording, before any request is sent.
fn warn_of_unknown_files(screen: &Screen, cases: &[Case]) {
    for case in cases {
        for file in case.unknown_files() {
            screen.say(&format!(
                "warning: case \"{}\": the file \"{file}\" is ignored; if it holds recorded \
                 responses, rename it to {RESPONSES}, or HTTP requests go to real servers",
                case.name
            ));
        }
    }
}

/// Validates the input of all test cases before any is run. The error lists every problem.
fn check(cases: &[Case], bench: &Bench) -> Result<(), Failure> {
    let of_case = |case: &Case| {
        let job = Job::new(&case.input, &case.folder, &bench.plugin, TEST_TIME);
        let whom = case.folder.join(case::INPUT).display().to_string();
        let faults = job.err().unwrap_or_default().into_iter();
        faults.map(move |fault| format!("\"{whom}\": {fault}"))
    };
    let faults: Vec<String> = cases.iter().flat_map(of_case).collect();
    if faults.is_empty() {
        return Ok(());
    }
    let message = "no case was run, because some cases are invalid:";
    Err(Failure::new(Exit::Usage, message).with_faults(faults))
}

/// Runs a test case normally and, if it passes, again with each selected kind of fault. Returns the
/// result of each of these, and whether `--bless` changed `expected.json`.
fn run_case(
    bench: &Bench,
    case: &Case,
    args: &TestArgs,
    warnings: &mut Vec<String>,
) -> Result<(Vec<Trial>, bool), Failure> {
    let mut plain = Trial {
        fault: None,
        note: String::new(),
        remarks: Vec::new(),
        wrong: Vec::new(),
    };
    let (mut job, seen) = match first_run(bench, case, args.record, warnings)? {
        Ok(run) => run,
        Err(faults) => {
            plain.wrong = faults;
            return Ok((vec![plain], false));
        }
    };
    plain.note = report::note(&seen);
    warnings.extend(seen.hop_limit_warnings());
    match check_calls(bench, case, &job, &seen) {
        Ok(problems) => warnings.extend(problems),
        Err(wrong) => {
            plain.wrong = wrong;
            return Ok((vec![plain], false));
        }
    }
    let mut blessed = false;
    let expected = match (&case.expected, args.bless) {
        (expected, true) => match bless(bench, case, &mut job, &seen)? {
            Ok(written) => {
                blessed = expected.as_ref() != Some(&written);
                plain.remarks = saved::failures(&written);
                warnings.extend(saved::secret_warnings(bench, case::EXPECTED, &written));
                written
            }
            Err(wrong) => {
                plain.wrong = wrong;
                return Ok((vec![plain], false));
            }
        },
        (Some(expected), false) => expected.clone(),
        (None, false) => {
            plain.wrong = vec![format!(
                "\"{file}\" does not exist; create it with --bless, then review it",
                file = case.folder.join(case::EXPECTED).display()
            )];
            return Ok((vec![plain], false));
        }
    };
    plain.wrong = describe_failure(&differences(&expected, &seen.expected()), &seen);
    let passed = plain.wrong.is_empty();
    let mut trials = vec![plain];
    if passed {
        let wanted = |kind: &FaultKind| {
            let of_case = case.input.faults.as_ref();
            of_case.is_none_or(|kinds| kinds.contains(kind))
        };
        let kinds: Vec<FaultKind> = args.faults().into_iter().filter(wanted).collect();
        trials.extend(faults::run_trials(bench, &job, &seen, &kinds)?);
    }
    Ok((trials, blessed))
}

/// Checks a run for refused calls and unused replies. Returns them as warnings if the case may
/// still pass, and otherwise as the description of its failure.
fn check_calls(
    bench: &Bench,
    case: &Case,
    job: &Job,
    seen: &Observed,
) -> Result<Vec<String>, Vec<String>> {
    let refused = refusals::unexpected(&bench.plugin, case, seen);
    let is_ruled_out = !refused.is_empty() && case.refused().is_some();
    let problems = [refused, unused_replies(job, seen)].concat();
    if problems.is_empty() {
        return Ok(problems);
    }
    let found = (case.expected.as_ref()).map(|it| differences(it, &seen.expected()));
    // Earlier releases passed such a case if its results matched, so it gets only a warning.
    if !is_ruled_out && found.as_ref().is_some_and(Vec::is_empty) {
        return Ok(problems);
    }
    Err([problems, describe_failure(&found.unwrap_or_default(), seen)].concat())
}

/// Runs a case without faults. The inner error describes invalid input, a handler that cannot
/// start, or requests that differ from the recorded ones.
///
/// If real servers are to be used, one run records their responses first. All later runs use that
/// recording, so that injected faults never reach a real database.
fn first_run(
    bench: &Bench,
    case: &Case,
    record: bool,
    warnings: &mut Vec<String>,
) -> Result<Result<(Job, Observed), Vec<String>>, Failure> {
    let mut job = match Job::new(&case.input, &case.folder, &bench.plugin, TEST_TIME) {
        Ok(job) => job,
        Err(faults) => return Ok(Err(faults)),
    };
    job.sources = Sources::new(case.responses.clone(), case.folder.clone());
    if record {
        job.sources.http = Mode::Record;
    }
    if bench.live.is_some() {
        job.sources.sql = Mode::Record;
    }
    let mut live = None;
    loop {
        let running = bench.run(&mut job, InjectedFault::None)?;
        let (seen, problems) = (running.observe()?, running.outside.problems());
        if let Some(reason) = seen.start_failure() {
            return Ok(Err(vec![format!("the handler did not run: {reason}")]));
        }
        if !problems.is_empty() {
            return Ok(Err([problems, report::diagnostic_lines(&seen)].concat()));
        }
        job.sources.recorded = running.outside.responses();
        // A second run finds the parameters that vary between runs, such as random ids.
        job.sources.switch(Mode::Loosen, Mode::Play);
        job.sources.switch(Mode::Record, Mode::Loosen);
        if ![job.sources.http, job.sources.sql].contains(&Mode::Loosen) {
            if record {
                case::write_responses(&case.folder, &job.sources.recorded)?;
                warnings.extend(running.outside.warnings());
            }
            if live.is_some_and(|live| !differences(&live, &seen.expected()).is_empty()) {
                warnings.push(
                    "the results with the recorded responses differ from the live results. A \
                     recording has no delays and no credentials, so a race or a redacted value can \
                     cause this, as can random output; review expected.json"
                        .to_owned(),
                );
            }
            return Ok(Ok((job, seen)));
        }
        live = record.then(|| seen.expected());
    }
}

/// Describes each queue for which the case has more replies than the handler made requests.
fn unused_replies(job: &Job, seen: &Observed) -> Vec<String> {
    let unused = job.replies.iter().filter_map(|(queue, replies)| {
        let requests = seen.requests.iter().filter(|put| put.queue == *queue);
        let (used, listed) = (requests.count(), replies.len());
        (used < listed).then(|| {
            format!(
                "the handler used only {used} of the {listed} replies for queue \"{queue}\"; if \
                 that is correct, remove the others from {file}",
                file = case::INPUT
            )
        })
    });
    unused.collect()
}

fn observe(bench: &Bench, job: &mut Job) -> Result<Observed, Failure> {
    bench.run(job, InjectedFault::None)?.observe()
}

/// Saves a test case's actual results to `expected.json`. The case is first run a second time to
/// check that its results are repeatable. If they are not, nothing is saved and the inner error
/// lists the differences.
fn bless(
    bench: &Bench,
    case: &Case,
    job: &mut Job,
    seen: &Observed,
) -> Result<Result<Expected, Vec<String>>, Failure> {
    let like = |got: Expected| match &case.expected {
        Some(before) => got.like(before),
        None => got,
    };
    let (mut first, again) = (like(seen.expected()), like(observe(bench, job)?.expected()));
    let changing = differences(&first, &again);
    if !changing.is_empty() {
        let mut wrong = vec![
            "the result changes from run to run and was not saved; keep times and random numbers \
             out of the handler's output. These values differ:"
                .to_owned(),
        ];
        wrong.extend(describe_failure(&changing, seen));
        return Ok(Err(wrong));
    }
    if case.expected.as_ref() != Some(&first) {
        if refusals::unexpected(&bench.plugin, case, seen).is_empty() {
            first.refused.get_or_insert_default();
        }
        case.bless(&first)?;
    }
    Ok(Ok(first))
}
