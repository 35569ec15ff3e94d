"""Generates a sequence of operations from a seed, without talking to a broker.

An operation refers to deliveries and consumers by position, so every subsequence is valid too.
"""

import random
from dataclasses import dataclass, field
from typing import Any

LENGTH = 100

# A body is "m" and the number of its publish, which is less than LENGTH.
MAX_BODY_BYTES = 3

# Channels 1 and 2 share a connection, and channel 3 has its own.
CHANNELS = (1, 2, 3)
LONE_CHANNEL = 3

KEYS = ("a", "a", "b", "a.b", "a.b.c", "b.a", "", "a..b")
PATTERNS = (*KEYS, "#", "#", "*", "a.*", "a.#", "#.b", "*.*", "#.b.#", "*.#", "a.*.b")
HEADERS: tuple[dict[str, Any], ...] = (
    {},
    {"h": 1},
    {"h": "1"},
    {"h": 1, "i": "j"},
    {"i": "j", "x-k": True},
    {"n": {"list": [1, "two", None]}},
)

WEIGHTS = {
    "publish": 30,
    "get": 7,
    "consume": 8,
    "cancel": 3,
    "ack": 8,
    "nack": 6,
    "reject": 3,
    "recover": 1,
    "qos": 3,
    "declare_queue": 5,
    "delete_queue": 1,
    "purge": 1,
    "bind": 5,
    "unbind": 2,
    "declare_exchange": 3,
    "delete_exchange": 1,
    "bind_exchange": 2,
    "unbind_exchange": 1,
    "confirm_select": 1,
    "tx_select": 1,
    "commit": 4,
    "rollback": 1,
    "reopen": 1,
    "reconnect": 1,
    "misuse": 1,
}


class Names:
    """The names of one sequence. They are unique, so that sequences can share a broker."""

    def __init__(self, seed: int) -> None:
        self.queues = (f"p{seed}", f"q{seed}", f"r@{seed}")
        self.exchanges = (f"x{seed}", f"y{seed}", f"z:{seed}")
        self.barrier = f"barrier{seed}"


@dataclass(frozen=True)
class Operation:
    channel: int
    kind: str
    arguments: dict[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        shown = (f"{name}={it!r}" for name, it in self.arguments.items() if it not in (None, {}))
        return f"channel {self.channel}: {self.kind}({', '.join(shown)})"


class Planner:
    """Each method with the name of an operation returns that operation's arguments."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.pick = self.chance.choice
        # oncue applies a transaction at once, so a refused publish fails all of it, and its
        # messages are delivered by priority. Sequences with transactions avoid both.
        self.has_transactions = self.maybe(0.4)
        self.names = Names(seed)
        self.queues = {name: self.queue_definition() for name in self.names.queues}
        self.exchanges = {name: self.exchange_definition() for name in self.names.exchanges}
        self.bindings: list[dict[str, Any]] = []
        self.links: list[dict[str, Any]] = []
        self.published = 0

    def maybe(self, probability: float) -> bool:
        return self.chance.random() < probability

    def queue(self) -> str:
        return "missing" if self.maybe(0.02) else self.pick(self.names.queues)

    def exchange(self) -> str:
        unusual = ("missing", "")
        return self.pick(unusual if self.maybe(0.04) else self.names.exchanges)

    def queue_definition(self) -> dict[str, Any]:
        rejecting = () if self.has_transactions else ("reject-publish", "reject-publish-dlx")
        options: list[tuple[float, str, Any]] = [
            (0.3, "x-max-length", self.chance.randint(0, 4)),
            (0.1, "x-max-length-bytes", self.chance.randint(0, 20)),
            (0.3, "x-overflow", self.pick(("drop-head", *rejecting))),
            (0 if self.has_transactions else 0.4, "x-max-priority", self.chance.randint(1, 9)),
            (0.4, "x-dead-letter-exchange", self.pick(("", "missing", *self.names.exchanges))),
            (0.1, "x-single-active-consumer", True),
            (0.1, "x-message-ttl", 600_000),
            (0.1, "x-expires", 600_000),
        ]
        arguments = {name: value for share, name, value in options if self.maybe(share)}
        if "x-dead-letter-exchange" in arguments and self.maybe(0.5):
            is_default = arguments["x-dead-letter-exchange"] == ""
            arguments["x-dead-letter-routing-key"] = self.pick(
                self.names.queues if is_default else KEYS
            )
        flags = {"durable": 0.6, "exclusive": self.brief(0.12), "auto_delete": self.brief(0.2)}
        return {**self.flags(flags), "arguments": arguments}

    def exchange_definition(self) -> dict[str, Any]:
        return {
            "exchange_type": self.pick(("direct", "fanout", "topic", "topic", "headers")),
            **self.flags({"durable": 0.5, "auto_delete": self.brief(0.25), "internal": 0.05}),
            "arguments": {"alternate-exchange": self.pick(self.names.exchanges)}
            if self.maybe(0.2)
            else {},
        }

    def has_priorities(self) -> bool:
        return any("x-max-priority" in it["arguments"] for it in self.queues.values())

    def brief(self, probability: float) -> float:
        """Returns the chance of automatic deletion, which must not happen inside a transaction."""
        return 0 if self.has_transactions else probability

    def flags(self, probabilities: dict[str, float]) -> dict[str, bool]:
        return {name: True for name, share in probabilities.items() if self.maybe(share)}

    def binding(self) -> dict[str, Any]:
        arguments = dict(self.pick(HEADERS)) if self.maybe(0.5) else {}
        if arguments and self.maybe(0.6):
            arguments["x-match"] = self.pick(("all", "any", "any", "all-with-x", "any-with-x"))
        return {"routing_key": self.pick(PATTERNS), "arguments": arguments}

    def declare_queue(self) -> dict[str, Any]:
        name = self.pick(self.names.queues)
        definition = self.queue_definition() if self.maybe(0.15) else self.queues[name]
        return {"queue": name, **definition, **self.flags({"passive": 0.1})}

    def declare_exchange(self) -> dict[str, Any]:
        name = self.pick(self.names.exchanges)
        definition = self.exchange_definition() if self.maybe(0.15) else self.exchanges[name]
        return {"exchange": name, **definition, **self.flags({"passive": 0.1})}

    def delete_queue(self) -> dict[str, Any]:
        return {"queue": self.queue(), **self.flags({"if_unused": 0.4, "if_empty": 0.4})}

    def delete_exchange(self) -> dict[str, Any]:
        return {"exchange": self.exchange(), **self.flags({"if_unused": 0.5})}

    def purge(self) -> dict[str, Any]:
        return {"queue": self.queue()}

    def bind(self) -> dict[str, Any]:
        self.bindings.append({"queue": self.queue(), "exchange": self.exchange(), **self.binding()})
        return self.bindings[-1]

    def unbind(self) -> dict[str, Any]:
        return self.pick(self.bindings) if self.maybe(0.8) else self.bind()

    def bind_exchange(self) -> dict[str, Any]:
        ends = {"source": self.exchange(), "destination": self.exchange()}
        self.links.append({**ends, **self.binding()})
        return self.links[-1]

    def unbind_exchange(self) -> dict[str, Any]:
        return self.pick(self.links) if self.links and self.maybe(0.8) else self.bind_exchange()

    def publish(self) -> dict[str, Any]:
        self.published += 1
        exchange = "" if self.maybe(0.4) else self.exchange()
        keys = self.names.queues if exchange == "" else KEYS
        headers = dict(self.pick(HEADERS))
        flags = self.flags({"mandatory": 0.3})
        if self.maybe(0.08):
            # oncue leaves BCC in a returned message.
            headers["CC" if flags else self.pick(("CC", "BCC"))] = [self.pick(keys)]
        options: list[tuple[float, str, Any]] = [
            (0.5, "headers", headers),
            (0.7, "delivery_mode", self.pick((1, 2))),
            (0.4, "priority", self.pick((0, 1, 2, 3, 5, 9, 200))),
            (0.1, "expiration", "600000"),
            (0.1, "correlation_id", "c"),
            (0.1, "reply_to", "r@s"),
            (0.05, "user_id", "guest"),
        ]
        return {
            "exchange": exchange,
            "routing_key": self.pick(keys) if self.maybe(0.95) else "missing",
            **flags,
            "body": f"m{self.published}",
            "properties": {name: value for share, name, value in options if self.maybe(share)},
        }

    def get(self) -> dict[str, Any]:
        return {"queue": self.queue(), **self.flags({"no_ack": 0.3})}

    def consume(self) -> dict[str, Any]:
        arguments = {"x-priority": self.pick((-1, 1))} if self.maybe(0.1) else {}
        flags = self.flags({"no_ack": 0.15, "exclusive": 0.08})
        return {"queue": self.queue(), **flags, "arguments": arguments}

    def cancel(self) -> dict[str, Any]:
        return {"position": self.chance.randrange(8)}

    def ack(self) -> dict[str, Any]:
        return {**self.cancel(), **self.flags({"multiple": 0.3})}

    def nack(self) -> dict[str, Any]:
        arguments = {**self.ack(), "requeue": self.maybe(0.6)}
        # RabbitMQ dead-letters several messages by priority, and oncue in the order of delivery.
        if self.has_priorities() and not arguments["requeue"]:
            arguments.pop("multiple", None)
        return arguments

    def reject(self) -> dict[str, Any]:
        return {**self.cancel(), "requeue": self.maybe(0.5)}

    def qos(self) -> dict[str, Any]:
        # On RabbitMQ, freed room in a shared limit races with a dead letter of a higher priority.
        flags = self.flags({"global_": 0 if self.has_priorities() else 0.3})
        return {"prefetch_count": self.pick((0, 1, 1, 2, 3)), **flags}

    def misuse(self) -> dict[str, Any]:
        return {"position": self.chance.randrange(1000)}

    def operation(self, kind: str) -> Operation:
        arguments: dict[str, Any] = getattr(self, kind, dict)()
        is_lone = kind in ("reconnect", "misuse")
        return Operation(LONE_CHANNEL if is_lone else self.pick(CHANNELS), kind, arguments)

    def sequence(self) -> list[Operation]:
        start = [
            Operation(1, "declare_exchange", {"exchange": name, **definition})
            for name, definition in self.exchanges.items()
        ] + [
            Operation(1, "declare_queue", {"queue": name, **definition})
            for name, definition in self.queues.items()
        ]
        start += map(self.operation, ["bind"] * 4 + ["qos"] * 2)
        weights = dict(WEIGHTS)
        if self.has_transactions:
            start.append(self.operation("tx_select"))
        else:
            start.append(self.operation("confirm_select"))
            weights.update(tx_select=0, commit=0, rollback=0)
        kinds = self.chance.choices(list(weights), list(weights.values()), k=LENGTH - len(start))
        return start + [self.operation(kind) for kind in kinds]
