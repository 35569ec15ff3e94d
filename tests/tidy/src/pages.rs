//! Finds broken links and repository paths in a Markdown page.

use std::fs;
use std::path::Path;

use crate::{Source, root};

/// The prefixes that mark a word as a path from the repository root. `plugins/` is not listed,
/// because pages name files that the reader creates there.
const FOLDERS: [&str; 6] = [
    "host/",
    "tests/",
    "wit/",
    "sample-plugins/",
    ".ci/",
    ".cargo/",
];

/// Returns the page's broken link targets, followed by the nonexistent paths in its text and code.
#[must_use]
pub fn dead_references(page: &Source) -> Vec<&str> {
    let mut folder = root().join(&page.path);
    folder.pop();
    let mut pieces = page.text.split("](");
    let mut texts = Vec::from_iter(pieces.next());
    let mut dead = Vec::new();
    for piece in pieces {
        let (target, text) = piece.split_once(')').unwrap_or(("", piece));
        if !link_resolves(page, &folder, target) {
            dead.push(target);
        }
        texts.push(text);
    }
    let words = texts
        .into_iter()
        .flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c)))
        .map(|word| word.trim_end_matches('.'));
    dead.extend(words.filter(|word| is_dead_path(&folder, word)));
    dead
}

fn link_resolves(page: &Source, folder: &Path, target: &str) -> bool {
    if target.contains("://") {
        return true;
    }
    match target.split_once('#') {
        None => folder.join(target).exists(),
        Some(("", anchor)) => has_heading(&page.text, anchor),
        Some((file, anchor)) => {
            fs::read_to_string(folder.join(file)).is_ok_and(|text| has_heading(&text, anchor))
        }
    }
}

/// Returns whether a heading in `text` has this anchor, using GitHub's rules for anchors.
fn has_heading(text: &str, anchor: &str) -> bool {
    let mut fenced = false;
    text.lines().any(|line| {
        fenced ^= line.trim_start().starts_with("```");
        if fenced || !line.starts_with('#') {
            return false;
        }
        let mut title = line.trim_start_matches('#').trim().to_lowercase();
        title.retain(|c| c.is_alphanumeric() || " -_".contains(c));
        title.replace(' ', "-") == anchor
    })
}

fn is_dead_path(folder: &Path, word: &str) -> bool {
    if word.starts_with("../") {
        return !folder.join(word).exists();
    }
    // A source path that leaves out its first folders would otherwise escape the check.
    let is_path = word.contains("/src/") || FOLDERS.iter().any(|top| word.starts_with(top));
    is_path && !word.starts_with('/') && !root().join(word).exists()
}
