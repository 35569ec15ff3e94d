//! Reads the project's source files for the checks in `tests/tidy.rs`, which `cargo test` runs.
//!
//! This crate does not parse Rust. Every check works on lines of text.

pub mod pages;

use std::fs;
use std::path::{Path, PathBuf};

/// A text file of the project.
#[derive(Debug)]
pub struct Source {
    /// The path relative to the repository root, with forward slashes.
    pub path: String,
    /// The file's content.
    pub text: String,
}

impl Source {
    /// Returns whether the file is inside `folder`.
    #[must_use]
    pub fn is_in(&self, folder: &str) -> bool {
        self.path.starts_with(folder)
    }
}

/// Returns the path of the repository root.
#[must_use]
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads all files whose names have one of `endings`, except build output and vendored interfaces.
#[must_use]
pub fn sources(endings: &[&str]) -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let relative = path
                .strip_prefix(&root)
                .unwrap_or(&path)
                .to_string_lossy()
                .into_owned();
            // Skip symbolic links, because their targets are visited anyway.
            if path.is_symlink() {
                continue;
            }
            if path.is_dir() {
                let skipped = [
                    "target",
                    ".git",
                    "wit/deps",
                    "wit/borrowed",
                    "data",
                    "node_modules",
                    ".venv",
                ];
                let name = entry.file_name();
                if !skipped
                    .iter()
                    .any(|skip| relative == *skip || name == *skip)
                {
                    folders.push(path);
                }
            } else if endings.iter().any(|ending| relative.ends_with(ending))
                && let Ok(text) = fs::read_to_string(&path)
            {
                found.push(Source {
                    path: relative.replace('\\', "/"),
                    text,
                });
            }
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

/// Returns the name and length of each function longer than `limit` lines in formatted Rust source.
#[must_use]
pub fn long_functions(text: &str, limit: usize) -> Vec<(String, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let trimmed = line.trim_start();
        let head = trimmed.split("fn ").next().unwrap_or_default();
        let words = [
            "pub",
            "async",
            "const",
            "unsafe",
            "pub(crate)",
            "pub(super)",
        ];
        let is_function =
            trimmed.contains("fn ") && head.split_whitespace().all(|word| words.contains(&word));
        if !is_function {
            continue;
        }
        // A declaration in a trait has no body.
        let opened = lines
            .iter()
            .skip(start)
            .find(|line| line.ends_with('{') || line.ends_with(';'));
        if opened.is_none_or(|line| line.ends_with(';')) {
            continue;
        }
        let indent = line.len() - trimmed.len();
        let closing = format!("{}}}", " ".repeat(indent));
        let body = lines.iter().skip(start).position(|line| *line == closing);
        let length = body.map_or(1, |length| length + 1);
        if length > limit {
            let after = trimmed.split("fn ").nth(1).unwrap_or_default();
            let name = after.split(['(', '<']).next().unwrap_or_default();
            found.push((name.to_owned(), length));
        }
    }
    found
}

/// Returns the names of the test functions in Rust source.
#[must_use]
pub fn test_names(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in text.lines().map(str::trim) {
        if line == "#[test]" || line.starts_with("#[tokio::test") {
            is_test = true;
        } else if let Some(rest) = line.strip_prefix("fn ").or(line.strip_prefix("async fn ")) {
            if is_test {
                names.push(rest.split(['(', '<']).next().unwrap_or_default().to_owned());
            }
            is_test = false;
        }
    }
    names
}

/// Returns each behaviour of `acceptance.txt` with the names of the tests listed below it.
#[must_use]
pub fn behaviours(text: &str) -> Vec<(&str, Vec<&str>)> {
    let mut found: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in text.lines() {
        match (line.strip_prefix("    "), found.last_mut()) {
            (Some(test), Some((_, tests))) => tests.push(test),
            _ if line.is_empty() || line.starts_with('#') => {}
            _ => found.push((line, Vec::new())),
        }
    }
    found
}
