//! Reading, adapting and compiling a file apart from the host: in a child process of the same
//! binary, with bounded memory and time. A file that makes the validator or the compiler crash,
//! spin or fill memory costs the child its life and the host a line in its list.
//!
//! The child gets the bytes on stdin, so that what is compiled is what was hashed, and writes to
//! stdout, which is a file of the host's. Its exit code says how it ended, its last line on stderr
//! why. The protocol is private to one build: the child is told which engine is wanted and refuses
//! when it is another.

mod child;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use oncue_core::code::Code;
use oncue_core::quantity::{format_bytes, format_millis};

pub use self::child::compile_child;
use super::bounds::{COMPILE_LOOK, COMPILE_PATIENCE, MAX_COMPILE_WORDS};
use super::form::Form;

/// The hidden subcommand by which the binary becomes the child.
pub const SUBCOMMAND: &str = "__compile";

/// The child compiled.
const DONE: u8 = 0;
/// The component is refused, for the reason on stderr.
const REFUSED: u8 = 10;
/// The child is of another build than the host, or could not work.
const UNABLE: u8 = 11;

/// This process's own file: right even when the file was replaced since the start.
const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// How to start the child.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileCommand {
    pub program: PathBuf,
    /// What comes before the arguments of the protocol.
    pub arguments: Vec<OsString>,
}

impl CompileCommand {
    /// This very binary, with the hidden subcommand.
    ///
    /// # Errors
    /// When the system does not tell where it is.
    pub fn this_binary() -> io::Result<Self> {
        let program = if Path::new(OWN_EXECUTABLE).exists() {
            PathBuf::from(OWN_EXECUTABLE)
        } else {
            std::env::current_exe()?
        };
        Ok(Self {
            program,
            arguments: vec![SUBCOMMAND.into()],
        })
    }
}

/// Where components are compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compiler {
    /// In a child process, as a server should.
    Child(CompileCommand),
    /// In this process, unbounded: for tests and tools whose input is trusted.
    InProcess,
}

/// What one compilation may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompileBounds {
    /// A file is refused once the child has lived so long and has had as much processor time.
    pub timeout: Duration,
    /// Memory of the child, bytes.
    pub memory: u64,
}

impl CompileBounds {
    /// How long the host waits for a child, however little of the processor that gets.
    fn patience(self) -> Duration {
        self.timeout.saturating_mul(COMPILE_PATIENCE)
    }
}

/// Why nothing was compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CompileError {
    /// The component cannot be compiled, or not within the bounds: the same bytes fail again.
    #[error("{0}")]
    Refused(String),
    /// The host could not do it now.
    #[error("{0}")]
    Host(String),
    /// The host is stopping.
    #[error("the host is stopping")]
    Cancelled,
}

impl Compiler {
    /// Makes something of a file's bytes for the engine, into a file which is empty before.
    ///
    /// # Errors
    /// [`CompileError`]; its sentences begin with what follows the file's name.
    pub(crate) fn make(
        &self,
        form: Form,
        bytes: &[u8],
        engine: &str,
        output: &mut File,
        bounds: CompileBounds,
        cancelled: &AtomicBool,
    ) -> Result<(), CompileError> {
        match self {
            Self::InProcess => {
                let made = form.make(bytes).map_err(CompileError::Refused)?;
                let written = output.write_all(&made).and_then(|()| output.rewind());
                written.map_err(|error| full(form, &error))
            }
            Self::Child(command) => {
                let mut child = start(command, form, engine, output, bounds)?;
                let ended = attend(&mut child, form, bytes, bounds.patience(), cancelled);
                judge(ended?, form, output, bounds)
            }
        }
    }
}

fn full(form: Form, error: &io::Error) -> CompileError {
    unable(form, format_args!("writing it failed ({error})"))
}

/// The host's own fault.
fn unable(form: Form, why: impl std::fmt::Display) -> CompileError {
    CompileError::Host(format!("it could not be {}: {why}", form.made()))
}

fn start(
    command: &CompileCommand,
    form: Form,
    engine: &str,
    output: &File,
    bounds: CompileBounds,
) -> Result<Child, CompileError> {
    let host = |error: io::Error| {
        let program = command.program.display();
        unable(form, format_args!("\"{program}\" did not start ({error})"))
    };
    let output = output.try_clone().map_err(host)?;
    Command::new(&command.program)
        .args(&command.arguments)
        .arg(form.word())
        .arg(engine)
        .arg(bounds.memory.to_string())
        .arg(bounds.timeout.as_secs().max(1).to_string())
        // Nothing of the host's environment is a compiler's business.
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(output)
        .stderr(Stdio::piped())
        .spawn()
        .map_err(host)
}

/// How a child ended.
struct Ended {
    status: Option<ExitStatus>,
    /// The last words on stderr.
    words: String,
}

/// Feeds the child, and waits for its end, its time or the host's stop, whichever is first.
fn attend(
    child: &mut Child,
    form: Form,
    bytes: &[u8],
    timeout: Duration,
    cancelled: &AtomicBool,
) -> Result<Ended, CompileError> {
    let (stdin, stderr) = (child.stdin.take(), child.stderr.take());
    let started = Instant::now();
    thread::scope(|scope| {
        scope.spawn(move || {
            // A child that has ended does not read to the end; its status tells why.
            stdin.map(|mut stdin| stdin.write_all(bytes))
        });
        let (say, words) = mpsc::sync_channel(1);
        scope.spawn(move || {
            let _ = say.send(stderr.map(read_words).unwrap_or_default());
        });
        let mut last_words = None;
        loop {
            match words.recv_timeout(COMPILE_LOOK) {
                Ok(text) => last_words = Some(text),
                Err(RecvTimeoutError::Timeout) => {}
                // The words were had already: wait for the end itself.
                Err(RecvTimeoutError::Disconnected) => thread::sleep(COMPILE_LOOK),
            }
            let status = child
                .try_wait()
                .map_err(|error| unable(form, format_args!("its child is lost ({error})")));
            match status {
                Ok(None) if cancelled.load(Ordering::Relaxed) => {
                    end(child);
                    return Err(CompileError::Cancelled);
                }
                Ok(None) if started.elapsed() >= timeout => {
                    end(child);
                    return Ok(Ended {
                        status: None,
                        words: String::new(),
                    });
                }
                Ok(None) => {}
                Ok(Some(status)) => {
                    let words = last_words.or_else(|| words.recv().ok()).unwrap_or_default();
                    return Ok(Ended {
                        status: Some(status),
                        words,
                    });
                }
                Err(error) => {
                    end(child);
                    return Err(error);
                }
            }
        }
    })
}

/// Kills a child and waits for it, so that its pipes close and no zombie stays.
fn end(child: &mut Child) {
    // Both fail only when it has ended already.
    let _ = child.kill();
    let _ = child.wait();
}

fn read_words(stderr: impl Read) -> String {
    let mut words = Vec::new();
    let mut stderr = stderr;
    // What is past the bound is still read, so that the child does not block on it.
    let _ = (&mut stderr)
        .take(MAX_COMPILE_WORDS)
        .read_to_end(&mut words);
    let _ = io::copy(&mut stderr, &mut io::sink());
    String::from_utf8_lossy(&words).into_owned()
}

fn judge(
    ended: Ended,
    form: Form,
    output: &mut File,
    bounds: CompileBounds,
) -> Result<(), CompileError> {
    let done = form.made();
    let words = ended
        .words
        .lines()
        .map(str::trim)
        .rfind(|line| !line.is_empty());
    let words = words.unwrap_or_default();
    let code = Code::CompileFailed;
    let shown = |time: Duration| format_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let Some(status) = ended.status else {
        let waited = shown(bounds.patience());
        return Err(unable(
            form,
            format_args!("the machine was too busy for {waited}"),
        ));
    };
    match status.code().map(u8::try_from) {
        Some(Ok(DONE)) => {
            let length = output.metadata().map_err(|error| full(form, &error))?.len();
            if length == 0 {
                return Err(unable(form, "its child wrote nothing"));
            }
            output.rewind().map_err(|error| full(form, &error))
        }
        Some(Ok(REFUSED)) => Err(CompileError::Refused(words.to_owned())),
        Some(Ok(UNABLE)) => Err(unable(form, words)),
        _ if status.signal() == Some(libc::SIGXCPU) => Err(CompileError::Refused(format!(
            "it needs more than {} of processor time to be {done}; make it smaller [{code}]",
            shown(bounds.timeout)
        ))),
        // The allocator's last words; the process aborts after them.
        _ if ended.words.contains("memory allocation of") => {
            let memory = format_bytes(bounds.memory);
            Err(CompileError::Refused(format!(
                "it needs more than {memory} to be {done}; make it smaller [{code}]"
            )))
        }
        _ => Err(CompileError::Refused(format!(
            "it made its compiler end with {status}: {words} [{code}]"
        ))),
    }
}

/// A flag that ends compilations.
pub(crate) type Cancelled = Arc<AtomicBool>;

#[cfg(test)]
#[path = "compile_tests.rs"]
mod tests;
