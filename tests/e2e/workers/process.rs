//! Runs `oncue worker` as a child process with its own directory.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::host::Dirs;
use crate::wait::until;

/// A running worker. Dropping it kills it.
pub struct Worker {
    child: Child,
    home: Dirs,
}

impl Worker {
    /// Builds the command for a worker of the hosts in the comma-separated list `urls`.
    pub fn command(urls: &str, name: &str, flags: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_oncue"));
        command.args(["worker", "--of", urls, "--name", name]);
        // Setting the fuel skips its calibration at start-up.
        command.args(flags).env("ONCUE_FUEL", "1000 G");
        command
    }

    /// Starts a worker with `command`, without waiting for it to join.
    pub fn spawn(command: &mut Command) -> Self {
        let home = Dirs::new();
        let file = |name: &str| File::create(home.path().join(name)).unwrap();
        let child = command
            .env("XDG_CACHE_HOME", home.path())
            .current_dir(home.path())
            .stdin(Stdio::null())
            .stdout(file("out"))
            .stderr(file("log"))
            .spawn()
            .expect("the binary runs");
        Self { child, home }
    }

    /// Starts a worker and waits until it has joined.
    pub fn start(urls: &str, name: &str, flags: &[&str]) -> Self {
        Self::spawn(&mut Self::command(urls, name, flags)).ready()
    }

    /// Waits until the worker has joined a host.
    pub fn ready(mut self) -> Self {
        until("the worker to join", || {
            assert!(self.is_running(), "the worker has ended");
            self.read("out").starts_with("oncue worker ready")
        });
        self
    }

    /// Returns the directory with the worker's output and, unless `--cache` was given, its cache.
    pub fn path(&self) -> &Path {
        self.home.path()
    }

    fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path().join(name)).unwrap()).into_owned()
    }

    pub fn log(&self) -> String {
        self.read("log")
    }

    pub fn wait_for_log(&self, part: &str) {
        until(&format!("the worker to log {part:?}"), || {
            self.log().contains(part)
        });
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal by name.
    pub fn signal(&self, name: &str) {
        let line = [format!("-{name}"), self.id().to_string()];
        assert!(Command::new("kill").args(line).status().unwrap().success());
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Waits for the worker to exit, and returns the exit code and the log.
    pub fn wait(mut self) -> (i32, String) {
        until("the worker to end", || !self.is_running());
        (self.child.wait().unwrap().code().unwrap_or(-1), self.log())
    }

    /// Stops the worker with `SIGTERM`, and returns the exit code.
    pub fn stop(self) -> i32 {
        self.signal("TERM");
        self.wait().0
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("log of a worker:\n{}", self.log());
        }
    }
}
