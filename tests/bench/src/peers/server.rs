//! Runs third-party servers, each in its own directory and on a free port, and stops them on drop.

use std::ffi::OsStr;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::server::{Process, START_TIME, processor_seconds};

/// The interval at which a starting server is polled.
const LOOK: Duration = Duration::from_millis(20);

/// Returns the directory into which `install-peers` installs the servers.
pub(super) fn prefix() -> PathBuf {
    let usual = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/peers");
    std::env::var_os("ONCUE_BENCH_PEERS").map_or_else(|| usual.into(), PathBuf::from)
}

/// Returns the search path for programs, which the servers' scripts also use.
fn places() -> Vec<PathBuf> {
    let mut places = vec![prefix().join("lib/rabbitmq/sbin"), prefix().join("bin")];
    places.extend(std::env::split_paths(
        &std::env::var_os("PATH").unwrap_or_default(),
    ));
    places
}

/// Returns the path of `program`, or `None` if it is not installed.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    places()
        .iter()
        .map(|place| place.join(program))
        .find(|file| file.is_file())
}

/// Runs `program` with `arguments`, and returns the first line of its output.
pub(super) fn version(program: &Path, arguments: &[&str]) -> String {
    let answer = Command::new(program).args(arguments).output();
    let text = answer.map(|answer| answer.stdout).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.lines().next().unwrap_or("unknown").trim().to_owned()
}

/// Returns a free TCP port on the loopback interface.
pub(super) fn free_port() -> anyhow::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok(listener.local_addr()?.port())
}

/// Builds a command that runs in its own process group and is killed when the benchmark exits.
pub(super) fn command(program: &Path, user: Option<&str>) -> Command {
    let mut command = match find("setpriv") {
        Some(setpriv) => {
            let mut command = Command::new(setpriv);
            command.args(["--pdeathsig", "TERM"]);
            if let Some(user) = user {
                command.args(["--reuid", user, "--regid", user, "--clear-groups"]);
            }
            command.arg("--").arg(program);
            command
        }
        None => Command::new(program),
    };
    command.env("PATH", std::env::join_paths(places()).unwrap_or_default());
    command.stdin(Stdio::null()).process_group(0);
    command
}

/// A running third-party server, which is stopped on drop.
pub(super) struct Server {
    process: Process,
    end: &'static str,
}

impl Server {
    /// Starts `command`, with its output in the file `server.log` in `home`.
    ///
    /// `end` is the signal that makes this server exit immediately.
    pub(super) fn spawn(
        mut command: Command,
        home: &Path,
        end: &'static str,
    ) -> anyhow::Result<Self> {
        let file = File::create(home.join("server.log"))?;
        command.stdout(file.try_clone()?).stderr(file);
        let child = command.spawn();
        let process = Process(child.with_context(|| format!("start {command:?}"))?);
        Ok(Self { process, end })
    }

    /// Returns the CPU time that the running processes of the server's group have used, in seconds.
    pub(super) fn spent(&self) -> anyhow::Result<f64> {
        let (group, mut seconds) = (self.process.id().to_string(), 0.0);
        for entry in std::fs::read_dir("/proc")?.flatten() {
            let Ok(process) = entry.file_name().to_string_lossy().parse::<u32>() else {
                continue;
            };
            let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
            // Skip the process name, which is in parentheses and may contain any character.
            let fields = stat.rsplit(')').next().unwrap_or_default();
            if fields.split_whitespace().nth(2) == Some(group.as_str()) {
                seconds += processor_seconds(process);
            }
        }
        Ok(seconds)
    }

    /// Starts `command` like [`Self::spawn`], and waits until its port accepts connections.
    pub(super) fn start(
        command: Command,
        home: &Path,
        port: u16,
        end: &'static str,
    ) -> anyhow::Result<Self> {
        let log = home.join("server.log");
        let name = format!("{command:?}");
        let mut server = Self::spawn(command, home, end)?;
        let begun = Instant::now();
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            let ended = server.process.0.try_wait()?;
            if ended.is_some() || begun.elapsed() > START_TIME {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                anyhow::bail!("{name} did not start ({ended:?}): {log}");
            }
            std::thread::sleep(LOOK);
        }
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let group = format!("-{}", self.process.id());
        // Signal the whole process group, because the server may have child processes.
        signal(self.end, &group);
        self.process.wait();
        signal("-KILL", &group);
    }
}

/// Sends a signal to the remaining processes of a process group.
fn signal(signal: &str, group: &str) {
    let kill = Command::new("kill")
        .args([signal, "--", group])
        .stderr(Stdio::null())
        .status();
    // This fails if all processes have already exited.
    drop(kill);
}

/// Returns whether the benchmark runs as root, and can therefore switch users.
pub(super) fn is_root() -> bool {
    version(Path::new("/usr/bin/id"), &["-u"]) == "0"
}

/// Makes `user` the owner of `folder` and its contents.
pub(super) fn give(folder: &Path, user: &str) -> anyhow::Result<()> {
    run(
        Path::new("/usr/bin/chown"),
        &["-R".as_ref(), user.as_ref(), folder.as_ref()],
    )?;
    // The parent belongs to the benchmark, and the user only needs to traverse it.
    let parent = folder.parent().context("a folder in a folder")?;
    run(
        Path::new("/usr/bin/chmod"),
        &["711".as_ref(), parent.as_ref()],
    )
}

/// Runs a command to completion, and fails if the command fails.
pub(super) fn run(program: &Path, arguments: &[&OsStr]) -> anyhow::Result<()> {
    let answer = Command::new(program).args(arguments).output();
    done(program, answer)
}

/// Converts a failed command's result into an error that includes the command's output.
pub(super) fn done(
    program: &Path,
    answer: std::io::Result<std::process::Output>,
) -> anyhow::Result<()> {
    let answer = answer.with_context(|| format!("run {}", program.display()))?;
    let text = String::from_utf8_lossy(&answer.stderr);
    anyhow::ensure!(
        answer.status.success(),
        "{} failed: {text}",
        program.display()
    );
    Ok(())
}
