//! Follows `host/docs/tutorial.md` step by step, and checks the output that the page shows.

use std::fs;
use std::path::{Path, PathBuf};

use super::project::require;
use crate::host::{Dirs, Host};
use crate::manual::shell;
use crate::wait::until;

const PAGE: &str = include_str!("../../../host/docs/tutorial.md");

/// The failed task's id on the page.
const TASK_ID: &str = "1000000002";

/// A reader's second terminal.
struct Terminal<'a> {
    home: &'a Dirs,
    host: Host,
    directory: PathBuf,
}

impl Terminal<'_> {
    fn run(&mut self, command: &str, expected: &str) {
        if let Some(name) = command.strip_prefix("cd ") {
            self.directory.push(name);
            // The samples' target directory has the project's dependencies compiled already.
            let guests = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("guests");
            return std::os::unix::fs::symlink(guests, self.directory.join("target")).unwrap();
        }
        if command == "oncue dlq list" {
            // A reader types more slowly than the handler fails.
            until("the failure", || self.failed_task().is_some());
        }
        let task = self.failed_task().unwrap_or_else(|| TASK_ID.to_owned());
        let output = shell(&format!("exec 2>&1\n{}", command.replace(TASK_ID, &task)))
            .current_dir(&self.directory)
            .env("ONCUE_URL", &self.host.url)
            .env("XDG_CACHE_HOME", self.home.path())
            .env_remove("CARGO_TARGET_DIR")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let should_succeed = !expected.starts_with("FAIL");
        assert_eq!(output.status.success(), should_succeed, "{command}\n{text}");
        let text = single_spaced(&text);
        let mut rest = text.as_str();
        let expected = expected.replace(TASK_ID, &task);
        for part in expected.split("...").map(single_spaced) {
            let found = rest.split_once(&part);
            rest = found
                .unwrap_or_else(|| panic!("{command}: no {part:?} in\n{text}"))
                .1;
        }
    }

    fn failed_task(&self) -> Option<String> {
        let tasks = self.host.get("/v1/tasks").expect(200).json();
        let mut tasks = tasks.as_array()?.iter();
        let failed = tasks.find(|task| task["outcome"] == "trapped")?;
        Some(failed["id"].to_string())
    }

    fn apply(&self, diff: &str) {
        let (old, new) = diff.trim_end().split_once('\n').unwrap();
        let file = self.directory.join("src/lib.rs");
        let source = fs::read_to_string(&file).unwrap();
        assert_eq!(source.lines().nth(9), Some(&old[1..]), "line 10");
        fs::write(file, source.replace(&old[1..], &new[1..])).unwrap();
    }
}

fn single_spaced(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_tutorial_works_as_written() {
    require(&["cargo"]);
    let fenced = PAGE.split("```").skip(1).step_by(2);
    let mut blocks = fenced.map(|block| block.split_once('\n').unwrap());
    let home = Dirs::new();
    fs::remove_dir(home.plugins()).unwrap();
    let (_, start) = blocks.next().unwrap();
    let mut serve = shell(&start.replace("oncue serve", "exec oncue serve"));
    serve.current_dir(home.path());
    serve.env("ONCUE_LISTEN", "127.0.0.1:0");
    let mut terminal = Terminal {
        home: &home,
        host: Host::of(serve).unwrap(),
        directory: home.path().to_owned(),
    };
    for (language, text) in blocks {
        match language {
            "rust" => fs::write(terminal.directory.join("src/lib.rs"), text).unwrap(),
            "diff" => terminal.apply(text),
            "console" => {
                for step in text.split("$ ").skip(1) {
                    let (command, expected) = step.split_once('\n').unwrap();
                    terminal.run(command, expected);
                }
            }
            other => panic!("a block of {other} is not run"),
        }
    }
    assert_eq!(terminal.host.depth("oncue.dead-letter"), 0);
}
