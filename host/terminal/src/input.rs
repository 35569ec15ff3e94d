//! Reads the input files of commands, with a size limit and with error messages that stay short.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::exit::{Exit, Failure};
use oncue_core::definition::Raw;
use oncue_core::text::{position, read_bytes};

/// The file name that stands for standard input.
pub const STDIN: &str = "-";

/// Reads at most `limit` bytes from a file, or from stdin if `path` is `-`. Fails if there are
/// more.
pub fn read(path: &Path, limit: u64) -> Result<Vec<u8>, Failure> {
    let read = if path == Path::new(STDIN) {
        read_bytes(io::stdin().lock(), limit)
    } else {
        File::open(path).and_then(|file| read_bytes(file, limit))
    };
    read.map_err(|error| unreadable(path, error))
}

/// Returns the failure for an input file that cannot be read or decoded.
pub fn unreadable(path: &Path, error: impl Into<io::Error>) -> Failure {
    let error = error.into();
    let exit = match error.kind() {
        io::ErrorKind::NotFound => Exit::NotFound,
        io::ErrorKind::FileTooLarge | io::ErrorKind::InvalidData => Exit::Usage,
        _ => Exit::Failed,
    };
    let source = if path == Path::new(STDIN) {
        "stdin".to_owned()
    } else {
        format!("file \"{}\"", path.display())
    };
    Failure::new(exit, format!("{source} cannot be read: {error}"))
}

/// Parses TOML. An error gives the line and column but does not quote the line, which may be
/// megabytes long or contain a password.
pub fn parse_toml(text: &str) -> Result<Raw, String> {
    toml::from_str(text).map_err(|error| {
        let (line, column) = position(text, error.span().map_or(0, |span| span.start));
        format!("line {line}, column {column}: {}", error.message())
    })
}
