"""Runs the test suites of aio-pika, kombu, py-amqp and Celery, from the lists in cases/."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from . import HERE, TOOLS, require, servers
from .options import Options

MAX_EXCEPTIONS = 5
MAX_REPEATS = 3
TIMEOUT = 15 * 60


@dataclass(frozen=True)
class Suite:
    name: str
    source: str
    files: tuple[str, ...]
    # The number of pytest processes, each with its own broker, that share the cases.
    shards: int = 1
    flags: tuple[str, ...] = ()
    needs_redis: bool = False

    @property
    def list_file(self) -> Path:
        return HERE / f"cases/{self.name}.txt"

    def listed(self) -> list[str]:
        return self.list_file.read_text().splitlines()


SUITES = [
    Suite(
        "aio-pika",
        "aio_pika",
        ("tests/test_amqp.py", "tests/test_rpc.py", "tests/test_master.py"),
        shards=2,
    ),
    Suite("kombu", "kombu", ("t/integration/test_py_amqp.py",)),
    # The TLS cases connect to a public host, so they are never run.
    Suite("py-amqp", "amqp", ("t/integration/test_rmq.py",), flags=("-k", "not tls")),
    Suite(
        "celery",
        "celery",
        ("t/integration/test_tasks.py", "t/integration/test_inspect.py"),
        shards=2,
        flags=("-p", "celery.contrib.pytest"),
        needs_redis=True,
    ),
]


def exceptions() -> set[tuple[str, str]]:
    lines = (HERE / "cases/exceptions.txt").read_text().splitlines()
    rows = [line.split(" | ") for line in lines if line and not line.startswith("#")]
    require(all(len(row) == 3 for row in rows), "each exception needs a suite, a case and a reason")
    require(len(rows) <= MAX_EXCEPTIONS, f"at most {MAX_EXCEPTIONS} exceptions are allowed")
    return {(suite, case) for suite, case, _ in rows}


@dataclass
class Outcome:
    passed: set[str]
    failed: set[str]
    # Cases that failed at first, and were repeated.
    repeated: set[str]
    log: Path


def run_shard(options: Options, suite: Suite, number: int, cases: list[str]) -> Outcome:
    log = TOOLS / f"logs/{suite.name}-{number}.log"
    log.parent.mkdir(exist_ok=True)
    with ExitStack() as stack:
        outcomes = stack.enter_context(servers.directory()) / "outcomes"
        outcomes.touch()
        broker = stack.enter_context(options.broker())
        redis = stack.enter_context(servers.redis()) if suite.needs_redis else 0
        environment = {
            "PYTHONPATH": str(HERE / "outside"),
            "ONCUE_SUITE_OUTCOMES": str(outcomes),
            "ONCUE_SUITE_PORTS": f"{broker.port} {redis}",
            "RABBITMQ_HOST": "127.0.0.1",
            "RABBITMQ_5672_TCP": str(broker.port),
            "TEST_BROKER": broker.url,
            "TEST_BACKEND": "rpc",
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": str(redis),
        }
        command = [sys.executable, "-m", "pytest", "-p", "oncue_pytest", "-p", "no:cacheprovider"]
        command += ["--timeout=120", "--tb=short", "--durations=5", *suite.flags, *cases]
        source = TOOLS / "suites" / suite.source
        pytest = stack.enter_context(servers.Process(command, log, environment, cwd=source))
        with suppress(subprocess.TimeoutExpired):
            pytest.child.wait(TIMEOUT)
        reports = [json.loads(line) for line in outcomes.read_text().splitlines()]

    def having(*wanted: str) -> set[str]:
        return {case for case, outcome in reports if outcome in wanted}

    passed = having("passed") - having("failed", "skipped")
    # A listed case that was skipped, or did not run at all, has failed.
    failed = having("failed") if options.record else set(cases) - passed
    return Outcome(passed, failed, having("rerun"), log)


def shards(options: Options, suite: Suite) -> list[list[str]]:
    """Returns the arguments that select the cases of each pytest process."""
    if options.record:
        return [list(suite.files)] if options.only in suite.name else []
    excepted = set() if options.rabbitmq else exceptions()
    cases = [
        case
        for case in suite.listed()
        if (suite.name, case) not in excepted and options.only in f"{suite.name} {case}"
    ]
    return [cases[first :: suite.shards] for first in range(min(suite.shards, len(cases)))]


def repeat_alone(options: Options, suite: Suite, first: Outcome) -> Outcome:
    """Repeats a few failed cases on an idle machine, because many cases sleep for fixed times."""
    if options.record or not 0 < len(first.failed) <= MAX_REPEATS:
        return first
    print(first.log.read_text(errors="replace")[-6000:])
    again = run_shard(options, suite, suite.shards, sorted(first.failed))
    repeated = first.repeated | first.failed
    return Outcome(first.passed | again.passed, again.failed, repeated, again.log)


def run(options: Options) -> str:
    with ThreadPoolExecutor(sum(suite.shards for suite in SUITES)) as pool:
        jobs = [
            (suite, pool.submit(run_shard, options, suite, number, cases))
            for suite in SUITES
            for number, cases in enumerate(shards(options, suite))
        ]
    passed = dict.fromkeys((suite.name for suite, _ in jobs), 0)
    failures = 0
    for suite, job in jobs:
        outcome = repeat_alone(options, suite, job.result())
        passed[suite.name] += len(outcome.passed)
        failures += len(outcome.failed)
        if options.record:
            cases = sorted(outcome.passed.union(suite.listed()))
            suite.list_file.write_text("".join(f"{case}\n" for case in cases))
        elif outcome.failed:
            print(outcome.log.read_text(errors="replace")[-6000:])
        for case in sorted(outcome.failed | outcome.repeated):
            verdict = "failed" if case in outcome.failed else "was repeated"
            print(f"{suite.name} {case} {verdict}; see {outcome.log}")
    summary = ", ".join(f"{name} {count}" for name, count in passed.items())
    summary = f"passed: {summary}; failed: {failures}; exceptions: {len(exceptions())}"
    require(jobs and (options.record or not failures), summary)
    return summary
