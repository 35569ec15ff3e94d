//! Runs the `console` blocks of a page the way a reader would type them.
//!
//! A line that starts with `$ ` is a command, and the lines after it are its expected output. A
//! prompt such as `paris$ ` selects a terminal by name. The output must contain the expected text,
//! in which `...` matches anything and the amount of white space does not matter.
//!
//! - A command must succeed, unless `$ echo $?` follows and shows another exit code, or the
//!   expected output starts with `FAIL`.
//! - `NAME=value` and `export NAME=value` set a variable for the later commands.
//! - `cat FILE` creates the file from the expected output if it does not exist. This is how a page
//!   shows a file that the reader writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::wait::holds_within;

/// The default address of a host, which the pages use.
const PAGE_URL: &str = "http://127.0.0.1:7373";

/// Commands that only report the state. They are repeated until their output matches, because a
/// reader types more slowly than the host works.
const REPORTS: [&str; 10] = [
    "oncue alarms",
    "oncue check",
    "oncue dlq list",
    "oncue explain",
    "oncue hosts",
    "oncue message search",
    "oncue plugin show",
    "oncue queue home",
    "oncue queue list",
    "oncue workers",
];

/// How long a report is repeated before the test fails.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a shell that runs `script` with `oncue` on its path and stops at the first failure.
pub fn shell(script: &str) -> Command {
    let mut command = Command::new("bash");
    command
        .args(["-ec", &format!("PATH=$0:$PATH\n{script}")])
        .arg(Path::new(env!("CARGO_BIN_EXE_oncue")).parent().unwrap())
        .stdin(Stdio::null());
    command
}

/// Returns the language and the text of each code block of a page.
pub fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.map(|block| block.split_once('\n').unwrap())
}

/// Returns the text of all `console` blocks of a page.
pub fn transcript(page: &str) -> String {
    let console = blocks(page).filter(|(language, _)| *language == "console");
    console.map(|(_, text)| text).collect()
}

/// One command of a transcript, with its expected result.
pub struct Step {
    prompt: String,
    pub command: String,
    pub expected: String,
    exit_code: i32,
}

impl Step {
    fn accepts(&self, exit_code: Option<i32>, output: &str) -> bool {
        let output = single_spaced(output);
        let mut parts = self.expected.split("...").map(single_spaced);
        let rest = parts.try_fold(output.as_str(), |rest, part| {
            rest.split_once(&part).map(|(_, after)| after)
        });
        rest.is_some() && exit_code == Some(self.exit_code)
    }
}

/// Splits a transcript into its steps, of which there must be at least one.
pub fn steps(transcript: &str) -> Vec<Step> {
    let is_prompt = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = transcript.lines();
    while let Some(line) = lines.next() {
        match line.split_once("$ ").filter(|(it, _)| is_prompt(it)) {
            Some((_, "echo $?")) => {
                steps.last_mut().unwrap().exit_code = lines.next().unwrap().parse().unwrap();
            }
            Some((prompt, command)) => steps.push(Step {
                prompt: prompt.to_owned(),
                command: command.to_owned(),
                expected: String::new(),
                exit_code: 0,
            }),
            None => {
                let step = steps.last_mut().unwrap();
                if step.expected.is_empty() && line.starts_with("FAIL") {
                    step.exit_code = 1;
                }
                step.expected.extend([line, "\n"]);
            }
        }
    }
    assert!(!steps.is_empty(), "the page has no example");
    steps
}

/// Runs each step of a transcript in the terminal that its prompt names.
pub fn follow(transcript: &str, terminals: &mut [(&str, Terminal)]) {
    for step in steps(transcript) {
        let found = terminals.iter_mut().find(|(name, _)| *name == step.prompt);
        let (_, terminal) = found.unwrap_or_else(|| panic!("no terminal {:?}", step.prompt));
        terminal.run(&step);
    }
}

/// A reader's terminal, whose commands go to one host.
pub struct Terminal {
    pub directory: PathBuf,
    url: String,
    variables: Vec<(String, String)>,
}

impl Terminal {
    pub fn new(directory: &Path, url: &str) -> Self {
        let terminal = Self {
            directory: directory.to_owned(),
            url: url.to_owned(),
            variables: Vec::new(),
        };
        let cache = directory.to_str().unwrap();
        terminal
            .with("ONCUE_URL", url)
            .with("XDG_CACHE_HOME", cache)
    }

    /// Sets an environment variable for all commands.
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs a step, and panics unless it has the expected output and exit code.
    pub fn run(&mut self, step: &Step) {
        let command = step.command.replace(PAGE_URL, &self.url);
        if let Some(name) = assigned_variable(&command) {
            let (exit_code, value) = self.execute(&format!("{command}\nprintf %s \"${name}\""));
            assert!(exit_code == Some(0) && !value.is_empty(), "{command}");
            self.variables.push((name.to_owned(), value));
            return;
        }
        if let Some(name) = command.strip_prefix("cat ") {
            let file = self.directory.join(name);
            if !file.exists() {
                return fs::write(file, &step.expected).unwrap();
            }
        }
        let is_report = REPORTS.iter().any(|it| command.starts_with(it));
        let (mut exit_code, mut output) = (None, String::new());
        holds_within(REPORT_TIMEOUT, || {
            (exit_code, output) = self.execute(&format!("exec 2>&1\n{command}"));
            !is_report || step.accepts(exit_code, &output)
        });
        assert!(
            step.accepts(exit_code, &output),
            "$ {command}\nexpected exit code {} and\n{}\ngot {exit_code:?} and\n{output}",
            step.exit_code,
            step.expected
        );
    }

    /// Returns the exit code and the standard output of a script.
    fn execute(&self, script: &str) -> (Option<i32>, String) {
        let output = shell(script)
            .current_dir(&self.directory)
            .envs(self.variables.iter().cloned())
            .env_remove("CARGO_TARGET_DIR")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), text)
    }
}

/// Returns the name of the variable that a command sets, if it is an assignment.
fn assigned_variable(command: &str) -> Option<&str> {
    let (name, _) = command.trim_start_matches("export ").split_once('=')?;
    let is_name = name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    is_name.then_some(name)
}

fn single_spaced(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_step_accepts_only_its_text_in_order_and_its_exit_code() {
    let steps = steps("paris$ oncue check\none  two ... four\nparis$ echo $?\n3\n");
    assert_eq!(steps.len(), 1);
    let step = &steps[0];
    assert_eq!(step.prompt, "paris");
    assert!(step.accepts(Some(3), "one two\nthree four"));
    assert!(!step.accepts(Some(0), "one two three four"));
    assert!(!step.accepts(Some(3), "four one two"));
    assert!(!step.accepts(Some(3), "one three two four"));
}
