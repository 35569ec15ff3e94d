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
MAX_PER_SILENT_CONSUMER = 32 * MIB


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


def silent_consumer(host: Host, no_ack: bool) -> int:
    """Returns the memory that a consumer without a prefetch limit costs if it never reads."""
    queue = "backlog"
    with Connection(host.port) as active, Connection(host.port) as silent:
        backlog, before = ready(active, queue), host.memory()
        silent.call(1, Basic.Consume(queue=queue, no_ack=no_ack), Basic.ConsumeOk)
        # Each get is a round trip through the same queue, and gives the host time to fill buffers.
        peak = before
        for _ in range(200):
            active.send(1, Basic.Get(queue=queue))
            got = active.expect(Basic.GetOk).method
            active.send(1, Basic.Reject(got.delivery_tag, requeue=True))
            peak = max(peak, host.memory())
        taken = backlog - ready(active, queue)
        require(0 < taken < backlog // 4, f"the silent consumer took {taken} of {backlog} messages")
        return peak - before


def run(options: Options) -> str:
    with servers.oncue(options.binary, "--connections-per-address", str(2 * CONNECTIONS)) as host:
        idle = idle_connections(host)
    with servers.directory() as home:
        with Host(options.binary, home) as host, Connection(host.port) as connection:
            ready(connection, "backlog")
            connection.call(1, Confirm.Select(), Confirm.SelectOk)
            publish(connection, "backlog", MESSAGES)
        costs = []
        for no_ack in (False, True):
            # A new process has no freed memory in which the consumer's cost could hide.
            with Host(options.binary, home) as host:
                costs.append(silent_consumer(host, no_ack))
    silent = (
        f"a consumer that never reads its {MESSAGES * MESSAGE_SIZE // MIB} MiB backlog takes "
        f"{costs[0] / MIB:.1f} MiB, or {costs[1] / MIB:.1f} MiB with no-ack"
    )
    require(max(costs) <= MAX_PER_SILENT_CONSUMER, silent)
    return f"{idle}; {silent}"
