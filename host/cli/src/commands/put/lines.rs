//! Reads the input of `put --lines`, in which each non-empty line is a message body.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::os::fd::AsFd as _;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use oncue_core::definition::limits::MAX_MESSAGE_LENGTH;
use oncue_core::text::utf8_start;
use oncue_terminal::exit::{Exit, Failure};

use super::body::{LONG_INPUT, open, reserve_maximum, too_long, unreadable};
use crate::args::messages::BodyArgs;

/// How long `put --lines` holds back a line read from a pipe, so that the lines that follow can be
/// put in the same batch.
const LINGER: Duration = Duration::from_millis(200);

/// Lines that were read together, or the error that ended the input.
type Chunk = Result<Vec<Vec<u8>>, Failure>;

pub(super) fn open_lines(source: &BodyArgs) -> Result<File, Failure> {
    match (&source.body, &source.file) {
        (Some(body), _) if body != "-" => {
            let message = "--lines takes its lines from --file or stdin, not from an argument";
            Err(Failure::new(Exit::Usage, message))
        }
        (_, Some(path)) => open(path),
        (None, None) if io::stdin().is_terminal() => {
            let message = "--lines has no input; use --file, or pass - to read the lines from \
                stdin";
            Err(Failure::new(Exit::Usage, message))
        }
        _ => {
            let stdin = io::stdin().as_fd().try_clone_to_owned();
            stdin
                .map(File::from)
                .map_err(|error| unreadable("stdin", &error))
        }
    }
}

/// The input of `--lines`. A thread reads it, so that a wait for the next line can time out.
pub(super) struct Lines {
    chunks: Receiver<Chunk>,
    /// Whether the input is a regular file rather than a stream such as a pipe.
    ///
    /// For a stream, a partial batch is put after a timeout ([`LINGER`]). A file has no timeout, so
    /// that it is always split into the same batches.
    is_file: bool,
}

impl Lines {
    pub(super) fn read(input: File) -> Result<Self, Failure> {
        let is_file = input.metadata().is_ok_and(|it| it.is_file());
        let (sender, chunks) = mpsc::sync_channel(0);
        let reader = std::thread::Builder::new().spawn(move || {
            if let Err(failure) = send_lines(input, &sender) {
                let _ = sender.send(Err(failure));
            }
        });
        reader.map_err(|error| unreadable("the lines", &error))?;
        Ok(Self { chunks, is_file })
    }

    /// Waits for more lines of input and returns them. Returns `None` at the end of the input.
    ///
    /// `oldest` is the arrival time of the oldest line that the caller has not yet put. If no input
    /// arrives by `oldest + LINGER`, an empty list is returned, and the caller should put its
    /// pending lines. This timeout does not apply to regular files.
    pub(super) fn next_lines(
        &self,
        oldest: Option<Instant>,
    ) -> Result<Option<Vec<Vec<u8>>>, Failure> {
        let Some(oldest) = oldest.filter(|_| !self.is_file) else {
            return self.chunks.recv().ok().transpose();
        };
        match self
            .chunks
            .recv_timeout(LINGER.saturating_sub(oldest.elapsed()))
        {
            Ok(chunk) => chunk.map(Some),
            Err(RecvTimeoutError::Timeout) => Ok(Some(Vec::new())),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
        }
    }
}

/// Sends the lines of `input` until it ends or the receiver is dropped.
fn send_lines(input: File, sender: &SyncSender<Chunk>) -> Result<(), Failure> {
    let mut reader = BufReader::new(input);
    skip_byte_order_mark(&mut reader)?;
    let mut chunk = Vec::new();
    while let Some(line) = next_line(&mut reader)? {
        chunk.push(line);
        // Unless another non-empty line is buffered, the next read may block.
        let may_block = !reader.buffer().trim_ascii_start().contains(&b'\n');
        if may_block && sender.send(Ok(std::mem::take(&mut chunk))).is_err() {
            break;
        }
    }
    Ok(())
}

/// Skips a UTF-8 byte order mark, which belongs to the file and not to its first message.
fn skip_byte_order_mark(reader: &mut dyn BufRead) -> Result<(), Failure> {
    let start = reader
        .fill_buf()
        .map_err(|error| unreadable("the lines", &error))?;
    let mark = utf8_start(start).ok_or_else(|| {
        let message = "the input is in UTF-16, and message bodies are never converted; save the \
            input as UTF-8, or pipe it through \"iconv -f UTF-16 -t UTF-8\"";
        Failure::new(Exit::Usage, message)
    })?;
    reader.consume(mark);
    Ok(())
}

/// Reads the next non-empty line, without its line ending.
fn next_line(mut reader: &mut dyn BufRead) -> Result<Option<Vec<u8>>, Failure> {
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut reader).take(LONG_INPUT);
        let mut read = limited.read_until(b'\n', &mut line);
        if read.is_ok() && limited.limit() == 0 && !line.ends_with(b"\n") {
            reserve_maximum(&mut line);
            // Read past the maximum body length, so that an overlong line is detected.
            limited.set_limit(MAX_MESSAGE_LENGTH + 2 - LONG_INPUT);
            read = limited.read_until(b'\n', &mut line);
        }
        read.map_err(|error| unreadable("the lines", &error))?;
        if line.is_empty() {
            return Ok(None);
        }
        if line.ends_with(b"\n") {
            line.pop();
        }
        if line.ends_with(b"\r") {
            line.pop();
        }
        if line.len() as u64 > MAX_MESSAGE_LENGTH {
            return Err(too_long("a line"));
        }
        if !line.is_empty() {
            return Ok(Some(line));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_without_their_ends_and_empty_ones_are_passed_over() {
        let mut reader = io::Cursor::new(b"one\r\n\n two \n\r\n\xff\nlast".to_vec());
        let mut lines = Vec::new();
        while let Some(line) = next_line(&mut reader).expect("read") {
            lines.push(line);
        }
        assert_eq!(lines, [&b"one"[..], b" two ", b"\xff", b"last"]);
    }

    #[test]
    fn a_long_line_ends_at_its_line_feed() {
        for length in [LONG_INPUT - 1, LONG_INPUT, LONG_INPUT + 1] {
            let mut reader = BufReader::new(io::repeat(b'x').take(length).chain(&b"\nnext"[..]));
            let line = next_line(&mut reader).expect("read").expect("a line");
            assert_eq!(line.len() as u64, length);
            let next = next_line(&mut reader).expect("read");
            assert_eq!(next, Some(b"next".to_vec()));
        }
    }

    #[test]
    fn lines_of_an_open_pipe_do_not_wait_for_more() {
        let (reader, mut writer) = io::pipe().expect("a pipe");
        let lines = Lines::read(std::os::fd::OwnedFd::from(reader).into()).expect("a thread");
        let next = |oldest| lines.next_lines(oldest).expect("read");
        io::Write::write_all(&mut writer, b"one\n\ntw").expect("written");
        assert_eq!(next(None), Some(vec![b"one".to_vec()]));
        assert_eq!(next(Some(Instant::now())), Some(Vec::new()));
        io::Write::write_all(&mut writer, b"o\n").expect("written");
        drop(writer);
        assert_eq!(next(None), Some(vec![b"two".to_vec()]));
        assert_eq!(next(None), None);
    }
}
