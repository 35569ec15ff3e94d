//! Real servers for the jobs, each on its own port of 127.0.0.1. `.ci/tools` installs the programs.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::wait::until;

/// Runs its arguments until standard input closes, which it also does when the test is killed.
const UNTIL_INPUT_CLOSES: &str = r#"exec 3<&0; (read -r _ <&3; kill -KILL $$) & exec "$@""#;

/// A running server. Its files are in a temporary folder, which is its working directory.
pub(super) struct Server {
    pub port: u16,
    process: Child,
    folder: tempfile::TempDir,
    /// Keeps the system from giving the port to another test, in the same way as `closed_port`.
    _reserved: (TcpStream, TcpStream),
}

impl Server {
    /// Starts `command`, in which `PORT` stands for the port, after writing `files`.
    fn start(command: &str, files: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).unwrap();
        let reserved = (listener.accept().unwrap().0, client);
        drop(listener);

        let command = command.replace("PORT", &address.port().to_string());
        let mut words = command.split_whitespace();
        let log = folder.path().join("log");
        let output = File::create(&log).unwrap();
        let mut process = Command::new("/bin/sh")
            .args(["-c", UNTIL_INPUT_CLOSES, "sh"])
            .arg(program(words.next().unwrap()))
            .args(words)
            .env_clear()
            .env("HOME", folder.path())
            .current_dir(folder.path())
            .stdin(Stdio::piped())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn()
            .unwrap();
        until(&command, || {
            let exit = process.try_wait().unwrap();
            assert_eq!(exit, None, "{}", fs::read_to_string(&log).unwrap());
            TcpStream::connect(address).is_ok()
        });
        Self {
            port: address.port(),
            process,
            folder,
            _reserved: reserved,
        }
    }

    /// Serves one customer, `c-7`, over HTTP.
    pub fn customers() -> Self {
        let customer = ("root/c-7.json", r#"{"name": "Zoë", "tier": "gold"}"#);
        Self::start("rclone serve http root --addr 127.0.0.1:PORT", &[customer])
    }

    /// Serves the bucket `documents` to clients that sign their requests with the sample's key.
    pub fn s3() -> Self {
        let command = "rclone serve s3 root --addr 127.0.0.1:PORT \
            --auth-key example-access-key,example-secret-key";
        Self::start(command, &[("root/documents/first", "")])
    }

    /// Accepts mail only after STARTTLS, and stores it in `mail/new`. The server's self-signed
    /// certificate is in `cert.pem`.
    pub fn smtp() -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let command = "aiosmtpd --nosetuid --listen 127.0.0.1:PORT --tlscert cert.pem \
            --tlskey key.pem --class aiosmtpd.handlers.Mailbox mail";
        Self::start(command, &[("cert.pem", &certificate), ("key.pem", &key)])
    }

    pub fn redis() -> Self {
        Self::start("redis-server --bind 127.0.0.1 --port PORT", &[])
    }

    pub fn origin(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Waiting closes standard input, which ends the server.
        let _ = self.process.wait();
    }
}

/// Returns the path of a server's program, or of one of its clients.
pub(super) fn program(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/job-servers/bin");
    let path = folder.join(name);
    assert!(path.exists(), "{name} is missing; run .ci/tools");
    path
}
