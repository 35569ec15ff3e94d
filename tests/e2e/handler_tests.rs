//! Tests of `oncue run` and `oncue test`: running samples without a host, golden cases, and fault
//! injection.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::work::{manifest, sample};

mod cases;
mod faults;
mod responses;
mod runs;
mod slips;

/// The exit code and output of a command.
struct Said {
    code: i32,
    out: String,
    err: String,
}

impl Said {
    fn json(&self) -> Value {
        let read = serde_json::from_str(&self.out);
        read.unwrap_or_else(|error| panic!("{error}: {}{}", self.out, self.err))
    }

    /// Asserts that the command exited with `code` and printed all of `words`.
    fn is(&self, code: i32, words: &[&str]) -> &Self {
        let Self { out, err, .. } = self;
        assert_eq!(self.code, code, "{out}{err}");
        for word in words {
            let found = out.contains(word) || err.contains(word);
            assert!(found, "no {word:?} in {out}{err}");
        }
        self
    }
}

/// Runs `oncue` without a host. All tests share one cache of compiled samples.
fn oncue(arguments: &[&str]) -> Said {
    oncue_with(Path::new(env!("CARGO_TARGET_TMPDIR")), arguments)
}

fn oncue_with(cache: &Path, arguments: &[&str]) -> Said {
    oncue_in(cache, arguments, &[])
}

fn oncue_in(cache: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Said {
    let output = Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args(arguments)
        .envs(environment.iter().copied())
        // Nothing listens at this URL, so any attempt to contact a host fails.
        .env("ONCUE_URL", crate::closed_port::url())
        .env("XDG_CACHE_HOME", cache)
        .output()
        .expect("the binary runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Said {
        code: output.status.code().unwrap_or(-1),
        out: text(output.stdout),
        err: text(output.stderr),
    }
}

/// A temporary folder of golden cases.
struct Cases(tempfile::TempDir);

impl Cases {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    fn with(name: &str, input: &Value) -> Self {
        let cases = Self::new();
        cases.write(&format!("{name}/input.json"), &input.to_string());
        cases
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.path(file);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        std::fs::write(path, text).expect("written");
    }

    fn json(&self, file: &str) -> Value {
        let text = std::fs::read_to_string(self.path(file)).expect("read");
        serde_json::from_str(&text).expect("JSON")
    }

    /// Runs `oncue test` on the sample `name` with these cases.
    fn test(&self, name: &str, more: &[&str]) -> Said {
        let folder = self.0.path().to_str().expect("a path");
        let mut arguments = vec!["test", sample(name).component, "--case", folder];
        arguments.extend(more);
        oncue(&arguments)
    }
}

/// Builds a case's JSON list of messages from text bodies.
fn texts(bodies: &[&str]) -> Value {
    bodies.iter().map(|body| json!({ "text": body })).collect()
}
