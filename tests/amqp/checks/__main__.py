"""The command line of tests/amqp/run."""

import argparse
import signal
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import ROOT, Failure, celery_job, clients, differential, ledger, memory, servers, suites
from .options import Options

CHECKS: dict[str, Callable[[Options], str]] = {
    "suites": suites.run,
    "clients": clients.run,
    "celery": celery_job.run,
    "kills": ledger.run_kills,
    "failovers": ledger.run_failovers,
    "memory": memory.run,
    "takeover": celery_job.run_with_plugin,
    "differential": differential.run,
}
DEFAULT = ["suites", "clients", "celery", "kills", "failovers", "memory"]
ALSO_ON_RABBITMQ = ["suites", "clients", "celery", "differential"]


def parse() -> tuple[list[str], Options]:
    parser = argparse.ArgumentParser(prog="tests/amqp/run")
    add = parser.add_argument
    add("checks", nargs="*", help=f"any of {', '.join(CHECKS)} (default: {', '.join(DEFAULT)})")
    add("--binary", type=Path, default=ROOT / "target/debug/oncue", help="the oncue to test")
    add("--rabbitmq", action="store_true", help="test RabbitMQ instead, to validate the checks")
    add("--only", default="", help="suites: run the cases whose 'SUITE CASE' contains this text")
    add("--record", action="store_true", help="suites: run all cases, and list those that pass")
    add("--seeds", type=int, default=1000, help="differential: the number of sequences")
    add("--first-seed", type=int, default=0, help="differential: the seed of the first sequence")
    add("--no-minimise", action="store_true", help="differential: print whole sequences")
    add("--keep-going", action="store_true", help="differential: go on after five differences")
    arguments = vars(parser.parse_args())
    known = ALSO_ON_RABBITMQ if arguments["rabbitmq"] else list(CHECKS)
    names = arguments.pop("checks") or [name for name in DEFAULT if name in known]
    for name in set(names) - set(known):
        parser.error(f"cannot run {name!r}; choose from {', '.join(known)}")
    return names, Options(**arguments)


def passes(name: str, options: Options) -> bool:
    begun = time.monotonic()
    try:
        passed, summary = True, CHECKS[name](options)
    except Exception as error:
        passed, summary = False, str(error) if type(error) is Failure else traceback.format_exc()
    verdict = "ok" if passed else "FAILED"
    print(f"{name} {verdict} in {time.monotonic() - begun:.0f} s: {summary}", flush=True)
    return passed


def main() -> int:
    names, options = parse()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, servers.kill_all_and_exit)
    # The suites mostly wait, so the other checks run in turn beside them.
    with ThreadPoolExecutor() as pool:
        background = [pool.submit(passes, name, options) for name in names if name == "suites"]
        results = [passes(name, options) for name in names if name != "suites"]
        return 0 if all(results + [it.result() for it in background]) else 1


sys.exit(main())
