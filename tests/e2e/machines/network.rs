//! Simulates machines as network namespaces that are joined by veth pairs. The namespaces are
//! unnamed, have no outside route and end with their processes, so the real network is not touched.
//!
//! This needs root.

use std::io::Read as _;
use std::process::{Child, Command, Stdio};

/// Fails the test unless namespaces and virtual interfaces can be created here.
pub fn require() {
    let mut trial = Command::new("unshare");
    trial.args("--net ip link add one type veth peer name other".split(' '));
    let ended = trial.output();
    let works = ended.as_ref().is_ok_and(|it| it.status.success());
    assert!(
        works,
        "network namespaces need root and iproute2: {ended:?}"
    );
}

pub struct Namespace {
    /// The process that keeps the namespace alive. It exits when its input closes, including when
    /// the test is killed.
    holder: Child,
}

impl Namespace {
    pub fn new() -> Self {
        let mut holder = Command::new("unshare")
            .args(["--net", "sh", "-ec", "ip link set lo up; echo; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // Until the process has printed something, it may still be in the original namespace.
        holder
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        Self { holder }
    }

    /// Builds a command that runs `program` in this namespace. `line` is split at spaces.
    pub fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.holder.id()));
        command.arg(program).args(line.split(' '));
        command
    }

    pub fn ip(&self, line: &str) {
        let output = self.command("ip", line).output().unwrap();
        assert!(output.status.success(), "ip {line}: {output:?}");
    }

    /// Connects this namespace to `other` with a veth pair that is named `cable` at both ends.
    pub fn connect(&self, cable: &str, other: &Self, [own, theirs]: [&str; 2]) {
        let there = other.holder.id();
        self.ip(&format!(
            "link add name {cable} type veth peer name {cable} netns {there}"
        ));
        for (end, near, far) in [(self, own, theirs), (other, theirs, own)] {
            end.ip(&format!("address add {near} peer {far} dev {cable}"));
            end.ip(&format!("link set dev {cable} up"));
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}
