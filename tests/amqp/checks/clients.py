"""Runs the small programs in clients/, each of which uses one client library as applications do."""

import sys
from pathlib import Path

from . import HERE, TOOLS, servers
from .options import Options

JARS = ":".join(f"/usr/share/java/{it}.jar" for it in ("amqp-client", "slf4j-api", "slf4j-nop"))

PROGRAMS: dict[str, list[str | Path]] = {
    "pika": [sys.executable, HERE / "clients/with_pika.py"],
    "amqplib": ["node", TOOLS / "node/with_amqplib.mjs"],
    "Java": ["java", "-XX:TieredStopAtLevel=1", "-cp", JARS, HERE / "clients/WithJava.java"],
    "amqp-tools": ["bash", HERE / "clients/with-amqp-tools.sh"],
}


def run(options: Options) -> str:
    with options.broker() as broker, servers.directory() as home:
        for name, command in PROGRAMS.items():
            servers.Process([*command, broker.url], home / f"{name}.log").finish()
    return ", ".join(PROGRAMS)
