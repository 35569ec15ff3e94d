//! A private PostgreSQL server for one test, on a free port of 127.0.0.1.
//!
//! The programs are looked up in `ONCUE_POSTGRES`, `target/postgres/bin` and the `PATH`. A test
//! fails without them. If the tests run as root, other users must be able to run the programs,
//! which `.ci/tools` arranges.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, Mutex};

use crate::wait::until;

/// The oldest supported PostgreSQL version, which is the first with `transaction_timeout`.
const OLDEST: u32 = 17;

/// The user id that runs the server if the tests run as root, because PostgreSQL refuses root.
const NOBODY: u32 = 65534;

const SETTINGS: &str = "listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 16MB
dynamic_shared_memory_type = mmap
include 'starting.conf'
wal_keep_size = 256MB
wal_retrieve_retry_interval = 100ms
";

/// Runs its arguments until standard input closes, which it also does when the test is killed.
const UNTIL_INPUT_CLOSES: &str = r#"exec 3<&0; (read -r _ <&3; kill -QUIT $$) & exec "$@""#;

/// The folder of the PostgreSQL programs and their major version, if they are installed.
static INSTALLED: LazyLock<Option<(PathBuf, u32)>> = LazyLock::new(|| {
    let named = std::env::var_os("ONCUE_POSTGRES").map(PathBuf::from);
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/postgres/bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = named.into_iter().chain([own]);
    let mut folders = folders.chain(std::env::split_paths(&path));
    folders.find_map(|folder| {
        let server = folder.join("postgres").canonicalize().ok()?;
        let said = run(as_server(&server).arg("--version")).ok()?;
        let mut numbers = said.split(|c: char| !c.is_ascii_digit());
        let version: u32 = numbers.find_map(|digits| digits.parse().ok())?;
        (version >= OLDEST).then(|| (server.parent().unwrap().to_owned(), version))
    })
});

/// Returns the folder with `postgres`, `psql` and the rest.
pub fn programs() -> &'static Path {
    let Some((folder, _)) = INSTALLED.as_ref() else {
        panic!("no PostgreSQL {OLDEST} or later can be run: .ci/tools installs one");
    };
    folder
}

/// A server whose superuser `postgres` needs no password.
pub struct Database {
    pub port: u16,
    server: Mutex<Option<Child>>,
    programs: &'static Path,
    directory: tempfile::TempDir,
    /// Reserves the port while the server is down, in the same way as `closed_port`.
    _reserved: (TcpStream, TcpStream),
}

impl Database {
    /// Starts an empty server, and waits until it accepts connections.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts an empty server with `settings` added to `postgresql.conf`.
    pub fn start_with(settings: &[&str]) -> Self {
        let database = Self::without_data(programs());
        database.initialise();
        let settings = format!("{SETTINGS}{}\n", settings.join("\n"));
        database.write("postgresql.conf", &settings);
        database.restart();
        database
    }

    fn without_data(programs: &'static Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        give_to_server(directory.path());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).unwrap();
        Self {
            port: address.port(),
            server: Mutex::new(None),
            programs,
            directory,
            _reserved: (listener.accept().unwrap().0, client),
        }
    }

    /// Creates the data directory. `initdb` takes a second, so its result is cached under
    /// `target/`.
    fn initialise(&self) {
        let version = INSTALLED.as_ref().unwrap().1;
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("postgres-{version}"));
        fs::create_dir_all(&kept).unwrap();
        let turn = File::open(&kept).unwrap();
        rustix::fs::flock(&turn, rustix::fs::FlockOperation::LockExclusive).unwrap();
        let (template, partial) = (kept.join("template"), kept.join("partial"));
        if template.exists() {
            copy(&template, &self.data()).unwrap();
            return give_to_server(&self.data());
        }
        run(as_server(&self.programs.join("initdb"))
            .args(["--username=postgres", "--auth=trust", "--encoding=UTF8"])
            .args(["--no-locale", "--no-sync", "--wal-segsize=1"])
            .arg(self.data()))
        .unwrap();
        copy(&self.data(), &partial).unwrap();
        fs::rename(partial, template).unwrap();
    }

    /// Returns the URL for `--store`, without a query string.
    pub fn url(&self) -> String {
        url_of(&[self.port])
    }

    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub fn log(&self) -> String {
        let log = fs::read(self.directory.path().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Writes a file such as `pg_hba.conf` into the data directory, readable only by the server.
    pub fn write(&self, name: &str, text: &str) {
        let path = self.data().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        give_to_server(&path);
    }

    /// Builds a command that runs the PostgreSQL client program `name` against this server.
    fn client(&self, name: &str) -> Command {
        let mut command = Command::new(programs().join(name));
        command.env_clear().args(["-w", "--dbname", &self.url()]);
        command
    }

    /// Runs SQL and returns one line per row, with `|` between the columns.
    pub fn psql(&self, sql: &str) -> String {
        let rows = run(self.client("psql").args(["-XAtq", "-c", sql]));
        rows.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Changes a setting that needs no restart. `value` must be written as `SHOW` prints it.
    pub fn set(&self, name: &str, value: &str) {
        self.psql(&format!("ALTER SYSTEM SET {name} = '{value}'"));
        self.psql("SELECT pg_reload_conf()");
        until(name, || self.psql(&format!("SHOW {name}")) == value);
    }

    /// Kills the server and all its sessions, without a checkpoint and without notifying clients.
    pub fn crash(&self) {
        let Some(mut server) = self.server.lock().unwrap().take() else {
            return;
        };
        // The main process exits by itself, so that it frees the shared memory.
        let script = "kill -STOP $0; kill -KILL $(ps -o pid= --ppid $0)
                      kill -QUIT $0; kill -CONT $0";
        let _ = run(Command::new("sh").args(["-c", script, &server.id().to_string()]));
        let _ = server.wait();
    }

    /// Starts the server with the same port and data, after crashing it if it is running, and waits
    /// until it is ready.
    pub fn restart(&self) {
        self.crash();
        let path = self.directory.path().join("log");
        let log = File::options().create(true).append(true).open(path);
        let from = self.log().len();
        // Recovery would spend seconds syncing files, which only matters if the machine crashes.
        self.write("starting.conf", "fsync = off");
        let mut server = as_server(Path::new("/bin/sh"))
            .args(["-c", UNTIL_INPUT_CLOSES, "sh"])
            .arg(self.programs.join("postgres"))
            .args(["-p", &self.port.to_string(), "-D"])
            .arg(self.data())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log.unwrap())
            .spawn()
            .unwrap();
        until("PostgreSQL to start", || {
            assert_eq!(server.try_wait().unwrap(), None, "PostgreSQL has ended");
            self.log()[from..].contains("is ready to accept")
        });
        self.write("starting.conf", "");
        run(Command::new("kill").args(["-HUP", &server.id().to_string()])).unwrap();
        *self.server.lock().unwrap() = Some(server);
    }

    /// Starts an asynchronous standby of this server.
    pub fn standby(&self) -> Self {
        let standby = Self::without_data(programs());
        run(self
            .client("pg_basebackup")
            .args(["--checkpoint=fast", "--no-sync", "--no-manifest", "-D"])
            .arg(standby.data()))
        .unwrap();
        give_to_server(&standby.data());
        let source = format!("primary_conninfo = '{}'\n", self.url());
        standby.write("postgresql.auto.conf", &source);
        standby.write("standby.signal", "");
        standby.restart();
        self.wait_for_standby("state = 'streaming'");
        standby
    }

    /// Starts a synchronous standby of this server, which every commit waits for.
    pub fn synchronous_standby(&self) -> Self {
        let standby = self.standby();
        self.set("synchronous_standby_names", "*");
        self.wait_for_standby("sync_state = 'sync'");
        standby
    }

    /// Waits until a row of `pg_stat_replication` satisfies the SQL `condition`.
    pub fn wait_for_standby(&self, condition: &str) {
        let sql = format!("SELECT 1 FROM pg_stat_replication WHERE {condition}");
        until(condition, || !self.psql(&sql).is_empty());
    }

    /// Promotes this standby to a primary without synchronous standbys.
    pub fn promote(&self) {
        assert_eq!(self.psql("SELECT pg_promote(true, 120)"), "t");
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.crash();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(40)..].join("\n");
            eprintln!("log of PostgreSQL on port {}:\n{tail}", self.port);
        }
    }
}

/// Returns a URL that connects to whichever of these servers is the primary.
pub fn url_of(ports: &[u16]) -> String {
    let hosts = ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let hosts = hosts.collect::<Vec<_>>().join(",");
    format!("postgres://postgres@{hosts}/postgres")
}

/// Runs a command, and returns its stdout on success or its stderr on failure.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

fn copy(from: &Path, to: &Path) -> Result<String, String> {
    run(Command::new("cp").arg("-aT").arg(from).arg(to))
}

fn as_server(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("TZ", "GMT").current_dir("/");
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

fn give_to_server(path: &Path) {
    if rustix::process::geteuid().is_root() {
        let owner = format!("{NOBODY}:{NOBODY}");
        run(Command::new("chown").args(["-R", &owner]).arg(path)).unwrap();
    }
}
