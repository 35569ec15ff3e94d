//! Exposes the reader and writer of test cases to `tests/fuzz`, without running a handler.

use std::path::Path;

use super::case::{find, write_case};

/// Reads the test cases in `folder` as `oncue test` does, and writes them back to their files.
pub fn rewrite_cases(folder: &Path) -> Result<(), String> {
    for case in find(folder).map_err(|failure| failure.faults.join("\n"))? {
        let bodies = case.input.messages.iter().map(|message| &message.body);
        // Skip bodies that name a file, because a fuzzed path could be any file on the machine.
        for body in bodies.filter(|body| body.file.is_none()) {
            body.bytes(folder)?;
        }
        let expected = case.expected.unwrap_or_default();
        write_case(&case.folder, &case.input, &expected).map_err(|failure| failure.message)?;
    }
    Ok(())
}
