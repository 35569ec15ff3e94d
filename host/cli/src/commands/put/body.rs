//! Reads one message body from an argument, a file or stdin.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_terminal::exit::{Exit, Failure};

use crate::args::messages::BodyArgs;

/// The length in bytes from which a body's buffer is allocated once instead of being doubled.
pub(super) const LONG_INPUT: u64 = 16 << 20;

/// Reads the message body from the argument, a file or stdin.
pub(in crate::commands) fn read_body(source: &BodyArgs) -> Result<Vec<u8>, Failure> {
    match (source.body.as_deref(), source.file.as_deref()) {
        (Some(body), _) if body != "-" => Ok(body.as_bytes().to_vec()),
        (Some(_), _) => read_whole("stdin", io::stdin().lock()),
        (None, Some(path)) => read_whole(&path.display().to_string(), open(path)?),
        (None, None) => {
            let message = "no message body was given; pass it as an argument, use --file, or \
                 pass - to read stdin";
            Err(Failure::new(Exit::Usage, message))
        }
    }
}

fn read_whole(name: &str, reader: impl Read) -> Result<Vec<u8>, Failure> {
    let mut body = Vec::new();
    let mut reader = reader.take(LONG_INPUT);
    let mut read = reader.read_to_end(&mut body);
    if read.is_ok() && reader.limit() == 0 {
        reserve_maximum(&mut body);
        reader.set_limit(MAX_MESSAGE_LENGTH + 1 - LONG_INPUT);
        read = reader.read_to_end(&mut body);
    }
    read.map_err(|error| unreadable(name, &error))?;
    if body.len() as u64 > MAX_MESSAGE_LENGTH {
        return Err(too_long(name));
    }
    Ok(body)
}

/// Reserves room for the longest body and a line ending, so that `buffer` is never copied again.
/// Pages that are not written use no memory.
pub(super) fn reserve_maximum(buffer: &mut Vec<u8>) {
    let capacity = usize::try_from(MAX_MESSAGE_LENGTH + 2).unwrap_or(usize::MAX);
    // If the address space is limited, the buffer grows in steps instead.
    let _ = buffer.try_reserve_exact(capacity.saturating_sub(buffer.len()));
}

pub(super) fn open(path: &Path) -> Result<File, Failure> {
    File::open(path).map_err(|error| unreadable(&path.display().to_string(), &error))
}

pub(super) fn unreadable(path: &str, error: &io::Error) -> Failure {
    let exit = match error.kind() {
        io::ErrorKind::NotFound => Exit::NotFound,
        _ => Exit::Failed,
    };
    Failure::new(exit, format!("\"{path}\" cannot be read: {error}"))
}

pub(super) fn too_long(name: &str) -> Failure {
    let message = format!("{name} exceeds the maximum body length of {MAX_MESSAGE_LENGTH} bytes");
    Failure::coded(oncue_core::code::Code::TooLarge, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_body_is_read_into_a_buffer_that_never_grows_again() {
        let input = io::repeat(b'x').take(LONG_INPUT + 1);
        let body = read_whole("stdin", input).expect("read");
        assert_eq!(body.len() as u64, LONG_INPUT + 1);
        assert!(body.capacity() as u64 > MAX_MESSAGE_LENGTH);
    }
}
