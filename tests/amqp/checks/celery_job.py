"""Runs the Celery application in celery_job/, and replaces one of its tasks with a plugin."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import HERE, ROOT, servers
from .options import Options
from .servers import Broker, Host, Process

JOB = HERE / "celery_job"
BUILD_TIMEOUT = 600

# The minimal token of host/docs/operate/rabbitmq.md, with the application's own queue added.
# Celery declares an exchange with the name of each queue.
GRANTS = {
    "celery": ("define", "put", "get", "define-exchange", "publish", "subscribe"),
    "celery.result.*": ("define", "put", "get"),
    "*.celery.pidbox": ("define", "put", "get"),
    "celeryev.*": ("define", "put", "get"),
    "celery_delayed_*": ("define", "put", "get", "define-exchange", "publish", "subscribe"),
    "celery.pidbox": ("define-exchange", "publish", "subscribe"),
    "reply.celery.pidbox": ("define-exchange", "publish", "subscribe"),
    "celeryev": ("define-exchange", "publish", "subscribe"),
    "invoices": ("define", "put", "get", "define-exchange", "publish", "subscribe"),
}


@contextmanager
def host_with_token(binary: Path, *more_grants: str) -> Iterator[Host]:
    with servers.directory() as home:
        create = [str(binary.resolve()), "token", "create", "shop", "--role", "application"]
        create += [f"--{right}={pattern}" for pattern, rights in GRANTS.items() for right in rights]
        create += [*more_grants, "--data-dir", str(home / "data")]
        token = subprocess.run(create, capture_output=True, check=True, text=True).stdout
        with Host(binary, home) as host:
            host.password = token.strip()
            yield host


def python(broker: Broker, log: Path, *arguments: str) -> Process:
    return Process([sys.executable, *arguments], log, {"CELERY_BROKER_URL": broker.url}, cwd=JOB)


@contextmanager
def worker(broker: Broker, home: Path) -> Iterator[None]:
    command = ["-m", "celery", "--app=shop", "worker", "--hostname=shop@localhost"]
    command += ["--concurrency=2", "--queues=celery,invoices", "--loglevel=info"]
    with python(broker, home / "worker.log", *command) as process:
        process.wait_for("shop@localhost ready")
        try:
            yield
        except Exception:
            print(process.output()[-4000:])
            raise


def run(options: Options) -> str:
    starting = options.broker() if options.rabbitmq else host_with_token(options.binary)
    with starting as broker, servers.directory() as home, worker(broker, home):
        python(broker, home / "caller.log", "caller.py", "with-worker").finish()
    return "results, chains, retries, countdowns and inspect"


def build_plugin(binary: Path, home: Path) -> Path:
    project = home / "invoices"
    create = [str(binary.resolve()), "new", "invoices", "--lang", "python", "--dir", str(project)]
    Process(create, home / "new.log").finish()
    shutil.copy(JOB / "invoices.py", project / "app.py")
    path = {"PATH": f"{ROOT}/target/guest-tools/bin{os.pathsep}{os.environ['PATH']}"}
    Process(["sh", "build.sh"], home / "build.log", path, cwd=project).finish(BUILD_TIMEOUT)
    return project / "invoices.wasm"


def run_with_plugin(options: Options) -> str:
    with servers.directory() as home:
        component = build_plugin(options.binary, home)
        starting = host_with_token(options.binary, "--browse=oncue.dead-letter")
        with starting as host, worker(host, home):
            python(host, home / "caller.log", "caller.py", "with-worker").finish()
            with python(host, home / "caller.log", "caller.py", "hand-over") as caller:
                caller.wait_for("invoices are waiting")
                shutil.copy(JOB / "invoices.toml", host.plugins)
                shutil.copy(component, host.plugins)
                caller.finish(BUILD_TIMEOUT)
            servers.until(
                "five refused tasks are dead letters",
                lambda: host.get("/v1/queues/oncue.dead-letter")[1]["depth"] == 5,
            )
    return "a Python plugin handles the queue invoices, and the worker handles the other queue"
