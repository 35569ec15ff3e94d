//! Runs a project's build or test command in its own process group, so that all of its processes
//! stop with `oncue dev`. The command's output is streamed to stderr.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

/// The interval at which a child process is polled for exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time that a child process gets to exit after SIGTERM before it is killed.
const GRACE: Duration = Duration::from_secs(2);

/// A running command. Dropping it terminates the command's whole process group.
pub(super) struct RunningCommand {
    /// The child process. It becomes `None` once the process has been reaped, so that a reused pid
    /// is never signalled.
    child: Arc<Mutex<Option<Child>>>,
}

/// The exit status of a command, or the error that occurred while waiting for it.
pub(super) type Ended = Result<ExitStatus, String>;

impl RunningCommand {
    /// Starts a shell command in `folder`. See [`start`](Self::start).
    pub(super) fn shell(
        command: &str,
        folder: &Path,
        on_exit: impl FnOnce(Ended, Duration) + Send + 'static,
    ) -> io::Result<Self> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(command);
        Self::start(shell, folder, on_exit)
    }

    /// Starts a command in `folder`. When it exits, a background thread calls `on_exit` with the
    /// result and the elapsed time.
    pub(super) fn start(
        mut command: Command,
        folder: &Path,
        on_exit: impl FnOnce(Ended, Duration) + Send + 'static,
    ) -> io::Result<Self> {
        let begun = Instant::now();
        let child = command
            .current_dir(folder)
            .env("PATH", path())
            .stdin(Stdio::null())
            .stdout(Stdio::from(io::stderr()))
            .stderr(Stdio::inherit())
            .process_group(0)
            .spawn()?;
        let child = Arc::new(Mutex::new(Some(child)));
        let running = Self {
            child: Arc::clone(&child),
        };
        std::thread::Builder::new()
            .name("oncue-dev-child".to_owned())
            .spawn(move || {
                if let Some(ended) = wait(&child) {
                    on_exit(ended, begun.elapsed());
                }
            })?;
        Ok(running)
    }
}

/// Waits for the child to exit. Returns `None` if its `RunningCommand` was dropped first.
fn wait(child: &Mutex<Option<Child>>) -> Option<Ended> {
    loop {
        {
            let mut child = child.lock().unwrap_or_else(PoisonError::into_inner);
            let running = child.as_mut()?;
            let group = Pid::from_child(running);
            let ended = match running.try_wait() {
                Ok(None) => None,
                Ok(Some(status)) => Some(Ok(status)),
                Err(error) => Some(Err(error.to_string())),
            };
            if ended.is_some() {
                // Kill leftover background processes, which would otherwise accumulate with each
                // build.
                let _ = kill_process_group(group, Signal::KILL);
                *child = None;
                return ended;
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let child = self
            .child
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(mut child) = child else { return };
        let group = Pid::from_child(&child);
        // The process group may already be gone.
        let _ = kill_process_group(group, Signal::TERM);
        let begun = Instant::now();
        while begun.elapsed() < GRACE && matches!(child.try_wait(), Ok(None)) {
            std::thread::sleep(POLL_INTERVAL);
        }
        // Also kill any processes that outlived the shell.
        let _ = kill_process_group(group, Signal::KILL);
        let _ = child.wait();
    }
}

/// Returns `PATH` with the directory of this executable prepended.
fn path() -> OsString {
    let own = std::env::current_exe();
    let folder = own.ok().and_then(|own| own.parent().map(Path::to_path_buf));
    let known = std::env::var_os("PATH").unwrap_or_default();
    let all = folder.into_iter().chain(std::env::split_paths(&known));
    // Joining fails if the directory's name contains a colon.
    std::env::join_paths(all).unwrap_or(known)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Long enough for any machine; nothing waits for it when all is well.
    const WAIT_MAX: Duration = Duration::from_secs(30);

    #[test]
    fn the_end_of_a_command_is_told() {
        let folder = tempfile::tempdir().expect("a folder");
        let (say, ended_rx) = mpsc::sync_channel(1);
        let running =
            RunningCommand::shell("touch made; exit 3", folder.path(), move |ended, _| {
                let _ = say.send(ended);
            });
        let _running = running.expect("it runs");
        let ended = ended_rx.recv_timeout(WAIT_MAX).expect("an end");
        assert_eq!(ended.expect("a status").code(), Some(3));
        assert!(folder.path().join("made").exists());
    }

    #[test]
    fn what_a_command_left_in_the_background_ends_when_it_does() {
        let folder = tempfile::tempdir().expect("a folder");
        let (say, ended_rx) = mpsc::sync_channel(1);
        let line = "sleep 1000 >/dev/null 2>&1 & echo $! > pid";
        let running = RunningCommand::shell(line, folder.path(), move |ended, _| {
            let _ = say.send(ended);
        });
        let _running = running.expect("it runs");
        let ended = ended_rx.recv_timeout(WAIT_MAX).expect("an end");
        assert!(ended.expect("a status").success());
        let pid = std::fs::read_to_string(folder.path().join("pid")).expect("the number");
        let begun = Instant::now();
        while runs(pid.trim()) && begun.elapsed() < WAIT_MAX {
            std::thread::yield_now();
        }
        assert!(!runs(pid.trim()));
    }

    /// Whether a process runs; one that has ended and waits to be read by its parent does not.
    fn runs(pid: &str) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ").map(|(_, rest)| rest.to_owned());
        state.is_some_and(|state| !state.starts_with('Z'))
    }

    #[test]
    fn all_that_a_command_started_ends_with_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let (say, ended_rx) = mpsc::sync_channel(1);
        let running = RunningCommand::shell(
            "sleep 1000 & echo $! > part && mv part pid; wait",
            folder.path(),
            move |ended, _| {
                let _ = say.send(ended);
            },
        );
        let running = running.expect("it runs");
        let pid = folder.path().join("pid");
        let begun = Instant::now();
        while !pid.exists() && begun.elapsed() < WAIT_MAX {
            std::thread::yield_now();
        }
        let pid = std::fs::read_to_string(&pid).expect("the number of the inner process");
        assert!(runs(pid.trim()));
        drop(running);
        while runs(pid.trim()) && begun.elapsed() < WAIT_MAX {
            std::thread::yield_now();
        }
        assert!(!runs(pid.trim()));
        // Nobody tells of an end that was asked for.
        assert!(ended_rx.recv_timeout(WAIT_MAX).is_err());
    }
}
