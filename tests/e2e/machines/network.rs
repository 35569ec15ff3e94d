//! Machines as network namespaces, joined by virtual cables. They have no name and no route to
//! anything else, and end with their processes, so the real network is never touched.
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
    /// Keeps it until its input closes, which it also does when the test is killed.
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
        // Until it has spoken it may still be in the machine's own namespace.
        holder
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        Self { holder }
    }

    /// A program that runs in it, with arguments between blanks.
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

    /// Lays a cable that has this name at both ends.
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
