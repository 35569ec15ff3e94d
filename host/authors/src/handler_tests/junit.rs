//! Writes test results as JUnit XML. Each case becomes a test suite, and each trial a test.

use std::path::Path;

use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::text::escape_text;
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use super::report::trial_name;
use super::trial::{CaseReport, Trial, shown};

/// Writes the results of a plugin's test cases to `path` as JUnit XML.
///
/// # Errors
/// Fails if the file cannot be written.
pub(super) fn write(path: &Path, plugin: &str, reports: &[CaseReport]) -> Result<(), Failure> {
    let mut report = Report::new(format!("oncue test {plugin}"));
    for case in reports {
        let mut suite = TestSuite::new(format!("{plugin}/{}", case.name));
        suite.set_time(case.time);
        for trial in &case.trials {
            suite.add_test_case(test_case(plugin, case, trial));
        }
        report.add_test_suite(suite);
    }
    save(path, &report)
}

/// Writes a report whose only test is the error that prevented the cases from being run.
///
/// # Errors
/// Fails if the file cannot be written.
pub(super) fn write_failure(path: &Path, failure: &Failure) -> Result<(), Failure> {
    let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
    status.set_message(escape_text(&failure.message));
    status.set_description(escape_text(&failure.faults.join("\n")));
    let mut suite = TestSuite::new("oncue test");
    suite.add_test_case(TestCase::new("setup", status));
    let mut report = Report::new("oncue test");
    report.add_test_suite(suite);
    save(path, &report)
}

fn save(path: &Path, report: &Report) -> Result<(), Failure> {
    let xml = report.to_string();
    let xml = xml.map_err(|error| unwritable(path, &error))?;
    std::fs::write(path, xml).map_err(|error| unwritable(path, &error))
}

fn test_case(plugin: &str, case: &CaseReport, trial: &Trial) -> TestCase {
    let status = match trial.wrong.split_first() {
        None => TestCaseStatus::success(),
        Some((first, _)) => {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
            status.set_message(escape_text(first));
            status.set_description(escape_text(&trial.wrong.join("\n")));
            status
        }
    };
    let mut test = TestCase::new(trial_name(trial), status);
    test.set_classname(format!("{plugin}.{}", case.name));
    test
}

fn unwritable(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    let message = format!("\"{}\" cannot be written: {error}", shown(path));
    Failure::new(Exit::Failed, message)
}
