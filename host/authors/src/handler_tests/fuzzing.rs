//! Reader and writer of golden cases without a handler between them, for `tests/fuzz`.

use std::path::Path;

use super::case::{find, write_case};

/// Reads the cases of a folder as `oncue test` does, and writes them over their files.
pub fn rewrite_cases(folder: &Path) -> Result<(), String> {
    for case in find(folder).map_err(|failure| failure.faults.join("\n"))? {
        let bodies = case.input.messages.iter().map(|message| &message.body);
        // A body's file may be any of the machine's.
        for body in bodies.filter(|body| body.file.is_none()) {
            body.bytes(folder)?;
        }
        let expected = case.expected.unwrap_or_default();
        write_case(&case.folder, &case.input, &expected).map_err(|failure| failure.message)?;
    }
    Ok(())
}
