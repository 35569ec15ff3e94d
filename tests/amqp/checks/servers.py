"""Starts oncue, RabbitMQ, Redis and PostgreSQL on free ports of 127.0.0.1, and stops them."""

import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from . import ROOT, Failure, require

TIMEOUT = 300
PEERS = Path(os.environ.get("ONCUE_BENCH_PEERS", ROOT / "target/peers"))

# The user that runs PostgreSQL if the checks run as root, which PostgreSQL refuses.
NOBODY = 65534

running: set["Process"] = set()


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        require(time.monotonic() < deadline, f"waited {TIMEOUT} s for {what}")
        time.sleep(0.02)


@contextmanager
def directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="oncue-amqp-") as path:
        yield Path(path)


class Process:
    """A program in its own process group, with its output in a file."""

    def __init__(
        self,
        command: Sequence[str | Path],
        log: Path,
        environment: Mapping[str, str] | None = None,
        *,
        cwd: Path | None = None,
        user: int | None = None,
    ) -> None:
        # The caller's settings must not point a program at another server.
        foreign = ("ONCUE_", "RABBITMQ_", "CELERY_", "OTEL_", "PG")
        inherited = {key: it for key, it in os.environ.items() if not key.startswith(foreign)}
        self.log = log
        with log.open("wb") as output:
            self.child = subprocess.Popen(
                command,
                cwd=cwd or log.parent,
                env={**inherited, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
                user=user,
            )
        running.add(self)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def wait_for(self, pattern: str) -> re.Match[str]:
        """Waits until the program has printed something that matches `pattern`."""
        until(
            f"{pattern!r} in {self.log}",
            lambda: self.child.poll() is not None or re.search(pattern, self.output()),
        )
        if found := re.search(pattern, self.output()):
            return found
        raise Failure(f"{self.child.args!r} has exited:\n{self.output()}")

    def finish(self, timeout: float = TIMEOUT) -> str:
        """Waits for the program to succeed, and returns its output."""
        with self, suppress(subprocess.TimeoutExpired):
            self.child.wait(timeout)
        require(self.child.returncode == 0, f"{self.child.args!r} failed:\n{self.output()}")
        return self.output()

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self not in running:
            return
        self.child.send_signal(how)
        try:
            self.child.wait(TIMEOUT)
        finally:
            self.kill_group()
            running.discard(self)

    def kill_group(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.child.pid, signal.SIGKILL)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def kill_all_and_exit(number: int, _frame: object) -> None:
    for process in list(running):
        process.kill_group()
    os._exit(128 + number)


def find(program: str, folders: Sequence[Path], installer: str) -> str:
    if found := shutil.which(program, path=os.pathsep.join(map(str, folders))):
        return found
    raise Failure(f"{program} is not installed; run {installer}")


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


@dataclass
class Broker:
    port: int
    password: str = "guest"

    @property
    def url(self) -> str:
        return f"amqp://guest:{self.password}@127.0.0.1:{self.port}/%2f"


class Host(Broker):
    """A running oncue host. Its store in `home` outlives it."""

    def __init__(self, binary: Path, home: Path, *flags: str) -> None:
        require(binary.is_file(), f"{binary} does not exist; run cargo build, or pass --binary")
        self.plugins = home / "plugins"
        self.plugins.mkdir(parents=True, exist_ok=True)
        command = [str(binary.resolve()), "serve", "--data-dir", "data", "--plugins-dir", "plugins"]
        command += ["--listen", "127.0.0.1:0", "--amqp-listen", "127.0.0.1:0", "--log", "warn"]
        self.process = Process([*command, *flags], home / "host.log")
        ready = self.process.wait_for(r"ready on http://127.0.0.1:(\d+).* amqp://.*:(\d+)\n")
        self.http_port, self.port = map(int, ready.groups())

    def get(self, path: str) -> tuple[int, Any]:
        """Returns the status and the JSON of an HTTP request. The JSON of an error is None."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=TIMEOUT)
        try:
            token = {} if self.password == "guest" else {"Authorization": f"Bearer {self.password}"}
            connection.request("GET", path, headers=token)
            response = connection.getresponse()
            is_json = response.status == 200 and path.startswith("/v1")
            return response.status, json.load(response) if is_json else None
        finally:
            connection.close()

    def memory(self) -> int:
        """Returns the resident memory that no file backs, in bytes."""
        status = Path(f"/proc/{self.process.child.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) * 1024

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Stops the host, and fails if it had crashed or panicked."""
        crashed = self.process in running and self.process.child.poll() is not None
        self.process.stop(how)
        log = self.process.output()
        require(not crashed and "panicked" not in log, f"the host has crashed:\n{log[-4000:]}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


@contextmanager
def oncue(binary: Path, *flags: str) -> Iterator[Host]:
    with directory() as home, Host(binary, home, *flags) as host:
        yield host


@contextmanager
def rabbitmq() -> Iterator[Broker]:
    folders = [PEERS / "lib/rabbitmq/sbin", PEERS / "bin"]
    server = find("rabbitmq-server", folders, "tests/bench/install-peers")
    port, names = free_port(), str(free_port())
    epmd = [str(PEERS / "bin/epmd"), "-address", "127.0.0.1", "-port", names]
    with directory() as home, Process(epmd, home / "epmd.log"):
        (home / "plugins").write_text("[].\n")
        environment = {
            "PATH": os.pathsep.join([*map(str, folders), os.environ["PATH"]]),
            "HOME": str(home),
            "ERL_EPMD_PORT": names,
            "RABBITMQ_NODENAME": f"test-{port}@localhost",
            "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODE_PORT": str(port),
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_MNESIA_BASE": str(home / "data"),
            "RABBITMQ_LOG_BASE": str(home / "log"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "plugins"),
            # A single scheduler makes the order of RabbitMQ's internal messages repeatable.
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1",
            "RABBITMQ_SERVER_START_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
        }
        with Process([server], home / "server.log", environment) as process:
            process.wait_for("Starting broker.* completed")
            yield Broker(port)


@contextmanager
def redis() -> Iterator[int]:
    """Yields the port of a Redis server that stores nothing."""
    server = find("redis-server", [ROOT / "target/job-servers/bin", PEERS / "bin"], ".ci/tools")
    port = free_port()
    command = [server, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with directory() as home, Process(command, home / "server.log") as process:
        process.wait_for("Ready to accept connections")
        yield port


@contextmanager
def postgres() -> Iterator[str]:
    """Yields the URL of an empty PostgreSQL database."""
    folder = Path(os.environ.get("ONCUE_POSTGRES", ROOT / "target/postgres/bin"))
    server = Path(find("postgres", [folder], ".ci/tools")).resolve()
    user, port = NOBODY if os.geteuid() == 0 else None, free_port()
    with directory() as home:
        os.chown(home, user or -1, -1)
        create = [str(server.with_name("initdb")), "--username=postgres", "--auth=trust"]
        create += ["--encoding=UTF8", "--no-locale", "--no-sync", "data"]
        Process(create, home / "initdb.log", user=user).finish()
        command = [str(server), "-D", "data", "-h", "127.0.0.1", "-p", str(port), "-k", ""]
        process = Process(command, home / "server.log", user=user)
        try:
            process.wait_for("is ready to accept")
            yield f"postgres://postgres@127.0.0.1:{port}/postgres"
        finally:
            # Unlike SIGKILL, this lets the server free its shared memory.
            process.stop(signal.SIGQUIT)
