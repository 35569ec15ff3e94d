"""Runs operations on one broker, and records everything that a client can observe after each.

An operation is skipped if AMQP leaves its outcome open, or if the manual lists it as a difference.
"""

from collections import defaultdict
from collections.abc import Callable
from math import inf
from typing import Any, Self

from pamqp.base import Frame
from pamqp.commands import Basic, Channel, Confirm, Exchange, Queue, Tx

from ..wire import Confirms, Received, encode
from .client import ChannelState, Client, Delivery, Events, describe
from .operations import CHANNELS, LONE_CHANNEL, MAX_BODY_BYTES, Names, Operation

Observation = dict[str, Any]

# A method without effect, encoded for each channel.
PINGS = {it: encode(it, Exchange.Declare(exchange="amq.direct", passive=True)) for it in CHANNELS}

# Operations that send one method and need no bookkeeping.
PLAIN: dict[str, Callable[..., Frame]] = {
    "declare_exchange": Exchange.Declare,
    "delete_exchange": Exchange.Delete,
    "bind_exchange": Exchange.Bind,
    "unbind_exchange": Exchange.Unbind,
    "bind": Queue.Bind,
    "unbind": Queue.Unbind,
}

MISUSES: list[Frame | tuple[Basic.Publish, dict[str, Any]]] = [
    Basic.Ack(delivery_tag=9999),
    Basic.Nack(delivery_tag=9999, multiple=True),
    Basic.Reject(delivery_tag=9999),
    Basic.Recover(requeue=False),
    Basic.Qos(prefetch_size=1),
    Basic.Cancel("unknown"),
    Exchange.Declare(exchange="amq.new"),
    Exchange.Declare(exchange="amq.topic", exchange_type="topic", durable=True),
    Exchange.Declare(exchange="amq.topic", exchange_type="direct", durable=True),
    Exchange.Declare(exchange=""),
    Exchange.Declare(exchange="bad", exchange_type="unknown"),
    Queue.Declare(queue="amq.new"),
    Queue.Declare(queue="bad", arguments={"x-max-length": -1}),
    Queue.Declare(queue="bad", arguments={"x-message-ttl": "long"}),
    Queue.Declare(queue="bad", arguments={"x-expires": 0}),
    Queue.Declare(queue="bad", arguments={"x-overflow": "spill"}),
    Queue.Declare(queue="bad", arguments={"x-dead-letter-routing-key": "a"}),
    Queue.Declare(queue="bad", arguments={"x-queue-type": "quorum"}),
    Exchange.Bind(destination="amq.direct", source="amq.headers", arguments={"x-match": "some"}),
    Exchange.Delete(exchange="amq.fanout"),
    (Basic.Publish(immediate=True), {}),
    (Basic.Publish(), {"user_id": "another"}),
    (Basic.Publish(), {"expiration": "soon"}),
    (Basic.Publish(), {"expiration": "-1"}),
    (Basic.Publish(), {"headers": {"CC": "text"}}),
]


def mixes_consumers(deliveries: list[Delivery]) -> bool:
    """Returns whether RabbitMQ would settle a queue's messages in steps, and deliver in between."""
    return len({it.source for it in deliveries}) > len({it.queue for it in deliveries})


def priority_of(consumer: Basic.Consume) -> int:
    arguments: dict[str, Any] = consumer.arguments or {}
    return int(arguments.get("x-priority", 0))


def may_overflow(arguments: dict[str, Any], messages: int) -> bool:
    """Returns whether this many ready messages can exceed a queue's length limit."""
    return bool(
        messages > arguments.get("x-max-length", inf)
        or messages * MAX_BODY_BYTES > arguments.get("x-max-length-bytes", inf)
    )


class Session:
    """Each method with the name of an operation performs it, and returns the response if any."""

    def __init__(
        self, port: int, names: Names, quiet_rounds: int, awaits_writes: bool = False
    ) -> None:
        self.names = names
        # Each queue is watched through its own channel, which closes when the queue is gone.
        self.watchers = {queue: 10 + index for index, queue in enumerate(names.queues)}
        self.counts = {
            queue: encode(channel, Queue.Declare(queue=queue, passive=True))
            for queue, channel in self.watchers.items()
        }
        self.events: Events = defaultdict(list)
        shared, lone = Client(port, self.events), Client(port, self.events)
        self.clients = (shared, lone)
        self.client_of = {it: lone if it == LONE_CHANNEL else shared for it in CHANNELS}
        # For each queue that exists, a client that may use it even if it is exclusive.
        self.watching: dict[str, Client] = {}
        # The arguments and the latest number of ready messages of each queue in `watching`.
        self.declared: dict[str, dict[str, Any]] = {}
        self.ready: dict[str, int] = {}
        self.quiet_rounds = quiet_rounds
        self.barrier = Client(port, self.events) if awaits_writes else None
        self.consumers = 0
        self.channel = CHANNELS[0]

    def __enter__(self) -> Self:
        return self

    def drop(self) -> None:
        for client in self.clients:
            client.drop()
        if self.barrier:
            self.barrier.drop()

    def __exit__(self, *_: object) -> None:
        """Leaves the broker as it was before the session."""
        for client in self.clients:
            client.close()
        if self.barrier:
            self.barrier.close()
        cleaner = Client(self.clients[0].port, self.events)
        for exchange in self.names.exchanges:
            cleaner.call(1, Exchange.Delete(exchange=exchange))
        for queue in self.names.queues:
            # An exclusive queue stays locked until the broker has finished closing its connection.
            while not isinstance(cleaner.call(1, Queue.Delete(queue=queue)).method, Queue.DeleteOk):
                pass
        cleaner.close()

    @property
    def client(self) -> Client:
        return self.client_of[self.channel]

    @property
    def state(self) -> ChannelState:
        return self.client.state(self.channel)

    def run(self, operation: Operation) -> Observation:
        self.channel = operation.channel
        for client in self.clients:
            client.step += 1
        if self.conflicts_with_transaction(operation.kind):
            return {}
        if operation.kind in PLAIN:
            response = self.call(PLAIN[operation.kind](**operation.arguments))
            # A successful change of routes moves no message, so there is nothing to wait for.
            if response.method.name.endswith("Ok"):
                return {"response": describe(response)}
        elif (response := getattr(self, operation.kind)(**operation.arguments)) is None:
            return {}
        # RabbitMQ releases a closed channel's messages only after the closing handshake.
        self.client.on(self.channel)
        observation = {"response": describe(response), **self.wait_until_quiet(), **self.events}
        self.events.clear()
        return observation

    def conflicts_with_transaction(self, kind: str) -> bool:
        """Returns whether the outcome would depend on the steps in which a broker commits.

        RabbitMQ commits publishes before rejections, and oncue commits both at once. They also
        differ if a message's queue is deleted before the commit.
        """
        states = [state for client in self.clients for state in client.channels.values()]
        if kind in PLAIN or kind in ("declare_queue", "delete_queue"):
            return any("publish" in state.staged_kinds for state in states)
        if not self.state.is_transactional or kind not in ("publish", "nack", "reject"):
            return False
        if self.state.staged_kinds - {kind}:
            return True
        if kind == "publish" or self.state.unacked:
            self.state.staged_kinds.add(kind)
        return False

    def wait_until_quiet(self) -> Observation:
        """Makes round trips through all queues and channels until nothing changes any more."""
        unchanged, last = -1, None
        while unchanged < self.quiet_rounds:
            if last is not None:
                self.await_writes()
            counts = {name: it for client in self.clients for name, it in self.poll(client).items()}
            for client in self.clients:
                client.call_all(
                    {at: PINGS[at] for at, it in client.channels.items() if it.consumers}
                )
            now = counts, sum(map(len, self.events.values()))
            unchanged, last = unchanged + 1 if now == last else 0, now
        return counts

    def await_writes(self) -> None:
        """Waits until oncue has written the discards and deletions that it has already begun.

        No number of round trips is enough for that on a busy machine. The scheduler submits those
        writes before a later deletion, and the store commits in order.
        """
        if self.barrier:
            self.barrier.call(1, Queue.Declare(queue=self.names.barrier))
            self.barrier.call(1, Queue.Delete(queue=self.names.barrier))

    def poll(self, client: Client) -> Observation:
        queues = [queue for queue, watcher in self.watching.items() if watcher is client]
        responses = client.call_all({self.watchers[it]: self.counts[it] for it in queues})
        counts = {}
        for queue in queues:
            count = responses[self.watchers[queue]].method
            if isinstance(count, Queue.DeclareOk):
                counts[queue] = f"{count.message_count} ready, {count.consumer_count} consumers"
                self.ready[queue] = count.message_count or 0
            else:
                del self.watching[queue]
        return counts

    def call(self, method: Frame | bytes) -> Received:
        return self.client.call(self.channel, method)

    def cast(self, method: Frame) -> Received:
        """Sends a method that has no response, and waits until the channel has handled it."""
        self.client.on(self.channel).send(self.channel, method)
        return self.call(PINGS[self.channel])

    def declare_queue(self, **arguments: Any) -> Received:
        response = self.call(Queue.Declare(**arguments))
        if isinstance(response.method, Queue.DeclareOk):
            self.watching[arguments["queue"]] = self.client
            if not arguments.get("passive"):
                self.declared[arguments["queue"]] = arguments["arguments"]
        return response

    def delete_queue(self, **arguments: Any) -> Received:
        return self.call(Queue.Delete(**arguments))

    def purge(self, queue: str) -> Received:
        return self.call(Queue.Purge(queue=queue))

    def publish(self, body: str, properties: dict[str, Any], **arguments: Any) -> Received | None:
        has_copies = arguments.get("exchange") or {"CC", "BCC"} & set(properties.get("headers", {}))
        if has_copies and self.has_race_between_dead_letters():
            return None
        return self.send(body, properties, **arguments)

    def has_race_between_dead_letters(self) -> bool:
        """Returns whether a dead letter could race with another copy of the next publish.

        Each of RabbitMQ's queues is a process. It is therefore open which of two dead letters
        arrives first, and whether a refused copy or an original gets the last place on a queue.
        """
        dead_lettering, has_last_place = [], False
        for queue in self.watching:
            arguments, ready = self.declared[queue], self.ready[queue]
            overflow = arguments.get("x-overflow", "drop-head")
            has_exchange = arguments.get("x-dead-letter-exchange", "missing") != "missing"
            if has_exchange and overflow != "reject-publish" and may_overflow(arguments, ready + 1):
                dead_lettering.append(overflow)
            elif overflow != "drop-head" and may_overflow(arguments, ready + 2):
                has_last_place |= ready < arguments.get("x-max-length", inf)
        refuses = "reject-publish-dlx" in dead_lettering
        return len(dead_lettering) > 1 or (refuses and has_last_place)

    def send(self, body: str, properties: dict[str, Any], **arguments: Any) -> Received:
        confirms, connection = self.state.confirms, self.client.on(self.channel)
        method = Basic.Publish(**arguments)
        connection.publish(self.channel, method, Basic.Properties(**properties), body.encode())
        if confirms:
            confirms.add()
        while confirms and confirms.pending:
            if close := self.client.receive():
                return close
        return self.call(PINGS[self.channel])

    def get(self, **arguments: Any) -> Received:
        request = Basic.Get(**arguments)
        response = self.call(request)
        if isinstance(response.method, Basic.GetOk):
            self.client.count_delivery(response, request, f"get of {request.queue}")
        return response

    def consume(self, **arguments: Any) -> Received | None:
        self.consumers += 1
        tag, state = f"c{self.consumers}", self.state
        request = Basic.Consume(consumer_tag=tag, **arguments)
        if self.outranks_standby(request):
            return None
        state.consumers[tag] = request
        if self.has_race_for_shared_prefetch():
            del state.consumers[tag]
            return None
        return self.call(request)

    def outranks_standby(self, request: Basic.Consume) -> bool:
        """Returns whether RabbitMQ would make a consumer the single active one before an older one.

        oncue always chooses the oldest.
        """
        if "x-single-active-consumer" not in self.declared.get(request.queue, {}):
            return False
        states = [state for client in self.clients for state in client.channels.values()]
        consumers = {tag: it for state in states for tag, it in state.consumers.items()}
        by_age = [consumers[tag] for tag in sorted(consumers, key=lambda tag: int(tag[1:]))]
        standbys = [it for it in by_age if it.queue == request.queue][1:]
        return any(priority_of(request) > priority_of(it) for it in standbys)

    def has_race_for_shared_prefetch(self) -> bool:
        """Returns whether a channel with a shared limit has several queues, or shares its queue.

        RabbitMQ keeps that limit in a separate process, so the order of turns would be open. It
        also applies the limit to no-ack consumers, which oncue does not.
        """
        states = [state for client in self.clients for state in client.channels.values()]
        consumed = [{it.queue for it in state.consumers.values()} for state in states]
        return any(
            len(own) > 1
            or sum(bool(own & it) for it in consumed) > 1
            or any(it.no_ack for it in state.consumers.values())
            for state, own in zip(states, consumed, strict=True)
            if state.shared_prefetch
        )

    def cancel(self, position: int) -> Received | None:
        if not (consumers := self.state.consumers):
            return None
        tag = list(consumers)[position % len(consumers)]
        response = self.call(Basic.Cancel(tag))
        consumers.pop(tag, None)
        return response

    def qos(self, prefetch_count: int, global_: bool = False) -> Received | None:
        state = self.state
        # Unlike RabbitMQ, oncue also raises the limit of running consumers.
        if not global_ and state.consumers:
            return None
        if global_:
            # RabbitMQ counts earlier gets against the new limit, although it exempts later ones.
            if any(it.source.startswith("get of ") for it in state.unacked + state.staged):
                return None
            before, state.shared_prefetch = state.shared_prefetch, prefetch_count
            if self.has_race_for_shared_prefetch():
                state.shared_prefetch = before
                return None
        return self.call(Basic.Qos(0, prefetch_count, global_))

    def take(self, position: int, multiple: bool) -> int | None:
        """Removes the deliveries that an acknowledgement covers, and returns its delivery tag."""
        state = self.state
        if not state.unacked:
            return None
        ordered = sorted(state.unacked, key=lambda it: (it.step, it.source, it.tag))
        taken: list[Delivery] = [chosen := ordered[position % len(ordered)]]
        if multiple:
            # The tags of deliveries that reached different consumers in one step have no set order.
            peers = [it for it in ordered if it.step == chosen.step]
            if any(it.source != chosen.source for it in peers):
                chosen = max(peers, key=lambda it: it.tag)
            taken = [it for it in state.unacked if it.tag <= chosen.tag]
        if mixes_consumers([*taken, *state.staged]):
            return None
        state.unacked = [it for it in state.unacked if it not in taken]
        if state.is_transactional:
            state.staged += taken
        return chosen.tag

    def ack(self, position: int, multiple: bool = False) -> Received | None:
        tag = self.take(position, multiple)
        return self.cast(Basic.Ack(tag, multiple)) if tag else None

    def nack(self, position: int, requeue: bool, multiple: bool = False) -> Received | None:
        tag = self.take(position, multiple)
        return self.cast(Basic.Nack(tag, multiple, requeue)) if tag else None

    def reject(self, position: int, requeue: bool) -> Received | None:
        tag = self.take(position, False)
        return self.cast(Basic.Reject(tag, requeue)) if tag else None

    def recover(self) -> Received | None:
        if mixes_consumers(self.state.unacked):
            return None
        self.state.unacked.clear()
        return self.call(Basic.Recover(requeue=True))

    def confirm_select(self) -> Received:
        self.state.confirms = self.state.confirms or Confirms()
        return self.call(Confirm.Select())

    def tx_select(self) -> Received:
        self.state.is_transactional = True
        return self.call(Tx.Select())

    def commit(self) -> Received | None:
        if not self.state.is_transactional and self.channel != LONE_CHANNEL:
            return None
        self.state.staged.clear()
        self.state.staged_kinds.clear()
        return self.call(Tx.Commit())

    def rollback(self) -> Received:
        self.state.unacked += self.state.staged
        self.state.staged.clear()
        self.state.staged_kinds.clear()
        return self.call(Tx.Rollback())

    def reopen(self) -> Received:
        response = self.call(Channel.Close(200, "", 0, 0))
        del self.client.channels[self.channel]
        return response

    def reconnect(self) -> Received:
        self.client.close()
        return self.call(PINGS[self.channel])

    def misuse(self, position: int) -> Received:
        consumers = list(self.state.consumers.values())
        misuse = (MISUSES + consumers[:1])[position % (len(MISUSES) + len(consumers[:1]))]
        if isinstance(misuse, tuple):
            return self.send("bad", misuse[1], immediate=misuse[0].immediate)
        return self.call(misuse) if misuse.synchronous else self.cast(misuse)
