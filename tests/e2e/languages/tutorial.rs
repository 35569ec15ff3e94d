//! Follows `host/docs/tutorial.md` step by step, and checks the output that the page shows.

use std::fs;
use std::path::{Path, PathBuf};

use super::project::require;
use crate::host::{Dirs, Host};
use crate::manual::terminal::{Step, Terminal, blocks, shell, steps};
use crate::wait::until;

const PAGE: &str = include_str!("../../../host/docs/tutorial.md");

/// The failed task's id on the page.
const TASK_ID: &str = "1000000002";

/// The reader's host and second terminal.
struct Reader {
    host: Host,
    terminal: Terminal,
}

impl Reader {
    fn run(&mut self, mut step: Step) {
        if let Some(name) = step.command.strip_prefix("cd ") {
            let directory = &mut self.terminal.directory;
            directory.push(name);
            // The samples' target directory has the project's dependencies compiled already.
            let guests = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("guests");
            return std::os::unix::fs::symlink(guests, directory.join("target")).unwrap();
        }
        if step.command == "oncue dlq list" {
            // The later steps need the id of the failed task.
            until("the failure", || self.failed_task().is_some());
        }
        if let Some(task) = self.failed_task() {
            step.command = step.command.replace(TASK_ID, &task);
            step.expected = step.expected.replace(TASK_ID, &task);
        }
        self.terminal.run(&step);
    }

    fn source_file(&self) -> PathBuf {
        self.terminal.directory.join("src/lib.rs")
    }

    fn failed_task(&self) -> Option<String> {
        let tasks = self.host.get("/v1/tasks").expect(200).json();
        let mut tasks = tasks.as_array()?.iter();
        let failed = tasks.find(|task| task["outcome"] == "trapped")?;
        Some(failed["id"].to_string())
    }

    fn apply(&self, diff: &str) {
        let (old, new) = diff.trim_end().split_once('\n').unwrap();
        let file = self.source_file();
        let source = fs::read_to_string(&file).unwrap();
        assert_eq!(source.lines().nth(9), Some(&old[1..]), "line 10");
        fs::write(file, source.replace(&old[1..], &new[1..])).unwrap();
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_tutorial_works_as_written() {
    require(&["cargo"]);
    let mut blocks = blocks(PAGE);
    let home = Dirs::new();
    fs::remove_dir(home.plugins()).unwrap();
    let (_, start) = blocks.next().unwrap();
    let mut serve = shell(&start.replace("oncue serve", "exec oncue serve"));
    serve.current_dir(home.path());
    serve.env("ONCUE_LISTEN", "127.0.0.1:0");
    let host = Host::of(serve).unwrap();
    let terminal = Terminal::new(home.path(), &host.url);
    let mut reader = Reader { host, terminal };
    for (language, text) in blocks {
        match language {
            "rust" => fs::write(reader.source_file(), text).unwrap(),
            "diff" => reader.apply(text),
            "console" => {
                for step in steps(text) {
                    reader.run(step);
                }
            }
            other => panic!("a block of {other} is not run"),
        }
    }
    assert_eq!(reader.host.depth("oncue.dead-letter"), 0);
}
