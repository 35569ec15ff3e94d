"""A pytest plugin that records each case's outcome, and keeps the suites on their own servers.

Some cases expect that nothing listens on a fixed port of localhost. The plugin refuses those
connections itself, so they never reach another program that happens to use the port.
"""

import errno
import gc
import json
import os
import socket
import sys
import weakref
from typing import Any

import pytest

LOOPBACK = {"127.0.0.1", "::1", "localhost"}
SERVER_PORTS = {int(port) for port in os.environ["ONCUE_SUITE_PORTS"].split()}

bound: weakref.WeakSet[socket.socket] = weakref.WeakSet()


def is_own(address: tuple[str, int]) -> bool:
    own = {it.getsockname()[1] for it in bound if it.fileno() >= 0}
    return address[0] in LOOPBACK and address[1] in SERVER_PORTS | own


def confine(event: str, arguments: tuple[Any, ...]) -> None:
    if not event.startswith("socket."):
        return
    if event == "socket.bind" and isinstance(arguments[1], tuple):
        bound.add(arguments[0])
    elif event == "socket.connect" and isinstance(arguments[1], tuple):
        if not is_own(arguments[1]):
            raise ConnectionRefusedError(errno.ECONNREFUSED, "not a server of this test")
    elif event == "socket.getaddrinfo" and arguments[0] not in LOOPBACK:
        raise socket.gaierror(socket.EAI_NONAME, "not a server of this test")


def pytest_collection_finish() -> None:
    # aio-pika collects garbage after each case, which is slow unless imported modules are exempt.
    gc.freeze()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "call" or not report.passed:
        with open(os.environ["ONCUE_SUITE_OUTCOMES"], "a") as outcomes:
            print(json.dumps([report.nodeid, report.outcome]), file=outcomes)


sys.addaudithook(confine)
