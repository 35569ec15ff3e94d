"""Measures what idle connections and a consumer that never reads cost the host."""

import resource
from contextlib import ExitStack

from pamqp.commands import Basic, Confirm, Queue

from . import require, servers
from .options import Options
from .servers import Host
from .wire import Confirms, Connection

KIB, MIB = 1 << 10, 1 << 20

CONNECTIONS = 5_000
MAX_PER_CONNECTION = 32 * KIB

MESSAGES, MESSAGE_SIZE = 4_096, 64 * KIB
SILENT_CONSUMERS = 16
MAX_PER_SILENT_CONSUMER = 10 * MIB


def publish(connection: Connection, queue: str, count: int) -> None:
    confirms, method = Confirms(), Basic.Publish(routing_key=queue)
    for number in range(count):
        body = number.to_bytes(4) * (MESSAGE_SIZE // 4)
        connection.publish(1, method, Basic.Properties(delivery_mode=2), body)
        confirms.add()
        while len(confirms.pending) > min(16, count - number - 1):
            confirms.settle(connection.expect(Basic.Ack).method)


def ready(connection: Connection, queue: str) -> int:
    declared = connection.call(1, Queue.Declare(queue=queue, durable=True), Queue.DeclareOk)
    return int(declared.message_count)


def idle_connections(host: Host) -> str:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    require(hard > 2 * CONNECTIONS, f"raise ulimit -Hn above {2 * CONNECTIONS}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with ExitStack() as stack:
        first = stack.enter_context(Connection(host.port))
        ready(first, "idle")
        before = host.memory()
        for _ in range(CONNECTIONS):
            last = stack.enter_context(Connection(host.port))
        each = (host.memory() - before) // CONNECTIONS
        first.publish(1, Basic.Publish(routing_key="idle"), Basic.Properties(), b"still served")
        first.flush()
        last.call(1, Basic.Consume(queue="idle"), Basic.ConsumeOk)
        require(last.expect(Basic.Deliver).body == b"still served", "the message has changed")
    summary = f"{CONNECTIONS} idle connections with a channel take {each / KIB:.1f} KiB each"
    require(each <= MAX_PER_CONNECTION, summary)
    return summary


def silent_consumers(host: Host) -> str:
    """Measures consumers that have no prefetch limit and never read. Half of them use no-ack."""
    queue = "backlog"
    with ExitStack() as stack:
        active = stack.enter_context(Connection(host.port))
        before = host.memory()
        for number in range(SILENT_CONSUMERS):
            silent = stack.enter_context(Connection(host.port))
            silent.call(1, Basic.Consume(queue=queue, no_ack=number % 2 == 0), Basic.ConsumeOk)
        counts = [ready(active, queue)]
        while len(counts) < 20 or len(set(counts[-20:])) > 1:
            counts.append(ready(active, queue))
        each, taken = (host.memory() - before) // SILENT_CONSUMERS, MESSAGES - counts[-1]
        require(0 < taken < MESSAGES * 3 // 4, f"they took {taken} of {MESSAGES} messages")
        # The silent consumers must not hold up another client of the same queue.
        active.call(1, Basic.Get(queue=queue), Basic.GetOk)
    summary = (
        f"{SILENT_CONSUMERS} consumers that never read a {MESSAGES * MESSAGE_SIZE // MIB} MiB "
        f"backlog take {each / MIB:.1f} MiB and {taken // SILENT_CONSUMERS} messages each"
    )
    require(each <= MAX_PER_SILENT_CONSUMER, summary)
    return summary


def run(options: Options) -> str:
    with servers.oncue(options.binary, "--connections-per-address", str(2 * CONNECTIONS)) as host:
        idle = idle_connections(host)
    with servers.directory() as home:
        with Host(options.binary, home) as host, Connection(host.port) as connection:
            ready(connection, "backlog")
            connection.call(1, Confirm.Select(), Confirm.SelectOk)
            publish(connection, "backlog", MESSAGES)
        # A new process has no freed memory in which the consumers' cost could hide.
        with Host(options.binary, home) as host:
            return f"{idle}; {silent_consumers(host)}"
