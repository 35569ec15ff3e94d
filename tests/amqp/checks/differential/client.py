"""The state that a client keeps about its channels, and the events that it receives on them."""

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from pamqp.base import Frame
from pamqp.commands import Basic, Channel
from pamqp.commands import Connection as Methods

from .. import Failure, require
from ..wire import Confirms, Connection, Received

# Events by their source, such as one consumer. AMQP defines no order between sources.
Events = defaultdict[str, list[Any]]


@dataclass(frozen=True)
class Delivery:
    tag: int
    queue: str
    source: str
    step: int


@dataclass
class ChannelState:
    last_tag: int = 0
    unacked: list[Delivery] = field(default_factory=list)
    # Deliveries that the open transaction has settled.
    staged: list[Delivery] = field(default_factory=list)
    # What the open transaction contains.
    staged_kinds: set[str] = field(default_factory=set)
    consumers: dict[str, Basic.Consume] = field(default_factory=dict)
    confirms: Confirms | None = None
    is_transactional: bool = False
    shared_prefetch: int = 0


def describe(received: Received) -> dict[str, Any]:
    """Returns the fields of a method and its content that two brokers must agree on."""
    unspecified = ("delivery_tag", "reply_text", "cluster_id", "channel_id")
    fields = {name: value for name, value in received.method if name not in unspecified}
    if received.properties is not None:
        fields.update((name, it) for name, it in received.properties if it not in (None, ""))
        fields["body"] = received.body
        for death in fields.get("headers", {}).get("x-death", []):
            death["time"] = type(death["time"]).__name__
    return {"method": received.method.name, **fields}


def source_of(consumer: Basic.Consume) -> str:
    return f"consumer {consumer.consumer_tag} of {consumer.queue}"


class StrayDeliveryError(Exception):
    """A delivery arrived for a consumer that has ended."""


class Client:
    """A connection that opens its channels on demand, also after the broker has closed them."""

    def __init__(self, port: int, events: Events) -> None:
        self.port, self.events = port, events
        self.connection: Connection | None = None
        self.channels: dict[int, ChannelState] = {}
        self.step = 0

    def on(self, channel: int) -> Connection:
        """Returns the connection, on which `channel` is open."""
        if self.connection is None:
            self.connection = Connection(self.port)
            self.channels[1] = ChannelState()
        if channel not in self.channels:
            self.channels[channel] = ChannelState()
            self.connection.send(channel, Channel.Open())
            self.responses({channel})
        return self.connection

    def state(self, channel: int) -> ChannelState:
        self.on(channel)
        return self.channels[channel]

    def call(self, channel: int, method: Frame | bytes) -> Received:
        return self.call_all({channel: method})[channel]

    def call_all(self, methods: Mapping[int, Frame | bytes]) -> dict[int, Received]:
        """Sends one method on each channel. A response is a close if the broker refuses."""
        for channel in methods:
            self.on(channel)
        for channel, method in methods.items():
            self.on(channel).send(channel, method)
        return self.responses(set(methods))

    def responses(self, channels: set[int]) -> dict[int, Received]:
        responses: dict[int, Received] = {}
        while len(responses) < len(channels):
            if (received := self.receive()) is None:
                continue
            if received.channel == 0:
                return dict.fromkeys(channels, received)
            if received.channel not in channels:
                raise Failure(f"unexpected {describe(received)}")
            responses[received.channel] = received
        return responses

    def receive(self) -> Received | None:
        """Reads one method. Returns it if it is a response or a close, and records it otherwise."""
        assert self.connection
        received = self.connection.read()
        method, channel = received.method, received.channel
        match method:
            case Basic.Deliver():
                consumer = self.channels[channel].consumers.get(received.method.consumer_tag)
                if consumer is None:
                    raise StrayDeliveryError(describe(received))
                source = source_of(consumer)
                self.count_delivery(received, consumer, source)
                self.events[source].append(describe(received))
            case Basic.Cancel():
                consumer = self.channels[channel].consumers.pop(received.method.consumer_tag)
                self.events[source_of(consumer)].append(method.name)
            case Basic.Return():
                self.events[f"publisher {channel}"].append(describe(received))
            case Basic.Ack() | Basic.Nack():
                confirms = self.channels[channel].confirms
                assert confirms, "a confirm arrived without confirm.select"
                covered = [(method.name, number) for number in confirms.settle(method)]
                self.events[f"publisher {channel}"] += covered
            case Channel.Close():
                self.connection.send(channel, Channel.CloseOk())
                del self.channels[channel]
                return received
            case Methods.Close():
                self.connection.send(0, Methods.CloseOk())
                with suppress(ConnectionError):
                    self.connection.flush()
                    self.connection.input.read()
                self.drop()
                return received
            case _:
                return received
        return None

    def count_delivery(
        self, received: Received, request: Basic.Consume | Basic.Get, source: str
    ) -> None:
        state = self.channels[received.channel]
        state.last_tag += 1
        require(received.method.delivery_tag == state.last_tag, "delivery tags have a gap")
        if not request.no_ack:
            state.unacked.append(Delivery(state.last_tag, request.queue, source, self.step))

    def close(self) -> None:
        if self.connection:
            self.connection.send(0, Methods.Close(200, "", 0, 0))
            self.responses({0})
            self.drop()

    def drop(self) -> None:
        if self.connection:
            self.connection.drop()
        self.connection = None
        self.channels.clear()
