"""Kills hosts under load, and compares the queues with what the clients were told.

Publishers send to a fanout exchange, with confirms or in transactions. A mover consumes one of its
queues, and republishes each message to a second fanout exchange in the transaction that
acknowledges it. The ledger is kept in this process, so it survives every kill.
"""

import itertools
import os
import random
import signal
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

from pamqp.commands import Basic, Confirm, Exchange, Queue, Tx

from . import require, servers
from .options import Options
from .servers import Host
from .wire import Closed, Confirms, Connection, Received

COPIES = ("classic", "second", "quorum")
INBOX = "inbox"
MOVED = ("moved.1", "moved.2")
PERSISTENT = Basic.Properties(delivery_mode=2)
CONNECTION_FORCED = 320


class Ledger:
    def __init__(self) -> None:
        self.seed = int(os.environ.get("ONCUE_SEED", random.randrange(1 << 32)))
        print(f"ledger: ONCUE_SEED={self.seed}", flush=True)
        self.chance = random.Random(self.seed)
        self.numbers = itertools.count()
        # For each channel, the messages that it sent, in order.
        self.streams: list[list[int]] = []
        self.transactions: list[list[int]] = []
        self.confirmed: set[int] = set()
        self.rolled_back: set[int] = set()
        self.committed_moves: set[int] = set()

    def publish(self, connection: Connection, stream: list[int]) -> int:
        number = next(self.numbers)
        stream.append(number)
        connection.publish(1, Basic.Publish(exchange="ledger"), PERSISTENT, body_of(number))
        return number

    def publish_with_confirms(self, connection: Connection, chance: random.Random) -> None:
        stream: list[int] = []
        self.streams.append(stream)
        connection.call(1, Confirm.Select(), Confirm.SelectOk)
        confirms, window = Confirms(), chance.choice([1, 8, 32])
        while True:
            while len(confirms.pending) < window:
                self.publish(connection, stream)
                confirms.add()
            confirm = connection.expect(Basic.Ack, Basic.Nack).method
            covered = [stream[tag - 1] for tag in confirms.settle(confirm)]
            if isinstance(confirm, Basic.Ack):
                self.confirmed.update(covered)

    def publish_in_transactions(self, connection: Connection, chance: random.Random) -> None:
        stream: list[int] = []
        self.streams.append(stream)
        connection.call(1, Tx.Select(), Tx.SelectOk)
        while True:
            numbers = [self.publish(connection, stream) for _ in range(chance.randint(2, 6))]
            self.transactions.append(numbers)
            if chance.random() < 0.2:
                self.rolled_back.update(numbers)
                connection.call(1, Tx.Rollback(), Tx.RollbackOk)
            else:
                connection.call(1, Tx.Commit(), Tx.CommitOk)
                self.confirmed.update(numbers)

    def move(self, connection: Connection, chance: random.Random) -> None:
        connection.call(1, Tx.Select(), Tx.SelectOk)
        connection.call(1, Basic.Qos(prefetch_count=32), Basic.QosOk)
        connection.call(1, Basic.Consume(queue=INBOX), Basic.ConsumeOk)
        waiting: list[Received] = []
        while True:
            size = chance.randint(1, 16)
            while len(waiting) < size:
                waiting.append(connection.expect(Basic.Deliver))
            batch, waiting = waiting[:size], waiting[size:]
            for delivery in batch:
                connection.publish(1, Basic.Publish(exchange="moved"), PERSISTENT, delivery.body)
                connection.send(1, Basic.Ack(delivery.method.delivery_tag))
            connection.send(1, Tx.Commit())
            while (received := connection.expect(Basic.Deliver, Tx.CommitOk)).body:
                waiting.append(received)
            self.committed_moves.update(number_of(delivery.body) for delivery in batch)

    def load(self, hosts: Sequence[Host], fault: Callable[[], None]) -> None:
        """Runs the clients on `hosts`, and calls `fault`, which must end all connections."""
        roles = [self.publish_with_confirms] * 2 + [self.publish_in_transactions, self.move]

        def client(role: Callable[[Connection, random.Random], None], it: Connection) -> None:
            with it, suppress(ConnectionError):
                try:
                    role(it, random.Random(self.chance.random()))
                except Closed as closed:
                    require(closed.code == CONNECTION_FORCED, f"{role.__name__}: {closed}")

        connections = [Connection(self.chance.choice(hosts).port) for _ in roles]
        goal = len(self.confirmed) + self.chance.randint(1, 200)
        with ThreadPoolExecutor(len(roles)) as pool:
            clients = [pool.submit(client, *it) for it in zip(roles, connections, strict=True)]
            try:
                servers.until(
                    "confirms",
                    lambda: len(self.confirmed) >= goal or any(it.done() for it in clients),
                )
                ended_early = any(it.done() for it in clients)
            finally:
                fault()
            for it in clients:
                it.result()
        require(not ended_early, "a connection ended before the fault")

    def judge(self, host: Host) -> str:
        found = {queue: drain(host, queue) for queue in (*COPIES, INBOX, *MOVED)}
        stored = set(found[COPIES[0]])
        for queue, numbers in found.items():
            none(f"on {queue} twice", {it for it, count in Counter(numbers).items() if count > 1})
        for queue in COPIES:
            none(f"confirmed, but not on {queue}", self.confirmed - set(found[queue]))
            none(f"on only one of {COPIES[0]} and {queue}", stored ^ set(found[queue]))
            place = {number: index for index, number in enumerate(found[queue])}
            for stream in self.streams:
                pairs = itertools.pairwise(number for number in stream if number in place)
                none(f"out of order on {queue}", {b for a, b in pairs if place[a] > place[b]})
        none("never sent", stored.difference(*self.streams))
        none("stored despite a rollback", stored & self.rolled_back)
        for numbers in self.transactions:
            if stored.intersection(numbers):
                none("missing from a partial transaction", set(numbers) - stored)
        waiting, moved = set(found[INBOX]), set(found[MOVED[0]])
        none("moved to only one queue", moved ^ set(found[MOVED[1]]))
        none("moved, but not acknowledged", waiting & moved)
        none("acknowledged, but not moved", stored ^ (waiting | moved))
        none("missing after a committed move", self.committed_moves - moved)
        require(self.committed_moves, "no message was moved")
        return (
            f"{len(self.confirmed)} confirmed publishes on all 4 queues, "
            f"{len(stored - self.confirmed)} more stored without a confirm, "
            f"{len(self.transactions)} transactions and {len(moved)} moves, none partial"
        )


def none(problem: str, numbers: set[int]) -> None:
    require(not numbers, f"{len(numbers)} messages are {problem}: {sorted(numbers)[:10]}")


def body_of(number: int) -> bytes:
    """Returns a body of up to 1 KiB, or rarely one that spans several frames."""
    return b"%d " % number * (1 + number % 128 if number % 500 else 40_000)


def number_of(body: bytes) -> int:
    number = int(body.partition(b" ")[0])
    require(body == body_of(number), f"the body of message {number} has changed")
    return number


def declare(host: Host) -> None:
    with Connection(host.port) as connection:
        for exchange, queues in (("ledger", (*COPIES, INBOX)), ("moved", MOVED)):
            fanout = Exchange.Declare(exchange=exchange, exchange_type="fanout", durable=True)
            connection.call(1, fanout, Exchange.DeclareOk)
            for queue in queues:
                kind: dict[str, Any] = {"x-queue-type": queue if queue == "quorum" else "classic"}
                definition = Queue.Declare(queue=queue, durable=True, arguments=kind)
                connection.call(1, definition, Queue.DeclareOk)
                connection.call(1, Queue.Bind(queue=queue, exchange=exchange), Queue.BindOk)


def drain(host: Host, queue: str) -> list[int]:
    with Connection(host.port) as connection:
        declared = connection.call(1, Queue.Declare(queue=queue, passive=True), Queue.DeclareOk)
        connection.call(1, Basic.Consume(queue=queue, no_ack=True), Basic.ConsumeOk)
        deliveries = (connection.expect(Basic.Deliver) for _ in range(declared.message_count))
        return [number_of(delivery.body) for delivery in deliveries]


def run_kills(options: Options) -> str:
    ledger, kills = Ledger(), int(os.environ.get("ONCUE_KILLS", 8))
    with servers.directory() as home:
        for kill in range(kills):
            with Host(options.binary, home) as host:
                if kill == 0:
                    declare(host)
                ledger.load([host], host.stop)
        with Host(options.binary, home) as host:
            return f"{kills} kills: {ledger.judge(host)}"


def run_failovers(options: Options) -> str:
    """Clients use both hosts of a shared store. Every third owner is stopped instead of killed."""
    ledger, failovers = Ledger(), int(os.environ.get("ONCUE_FAILOVERS", 3))
    with servers.postgres() as store, servers.directory() as home, ExitStack() as stack:

        def join(name: str) -> Host:
            flags = ["--store", store, "--host-name", name, "--store-lease", "5s"]
            return stack.enter_context(Host(options.binary, home / name, *flags))

        def wait_until_owner(host: Host) -> Host:
            servers.until("a new owner", lambda: host.get("/readyz")[0] == 200)
            return host

        owner = wait_until_owner(join("a"))
        declare(owner)
        for failover in range(failovers):
            follower = join("ba"[failover % 2])
            servers.until("a follower", partial(has_follower, owner))
            how = signal.SIGTERM if failover % 3 == 2 else signal.SIGKILL
            ledger.load([owner, follower], partial(owner.stop, how))
            owner = wait_until_owner(follower)
        return f"{failovers} failovers: {ledger.judge(owner)}"


def has_follower(owner: Host) -> bool:
    hosts = owner.get("/v1/hosts")[1]["hosts"]
    return any(host["role"] == "follower" and host["can-take-over"] for host in hosts)
