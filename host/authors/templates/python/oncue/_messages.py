"""Reading and putting messages."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from componentize_py_types import Err
from wit_world.imports import queues, types

from ._failures import Reject, ask
from ._values import from_json, milliseconds, number, optional, required, to_json

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LATEST = (datetime.max.replace(tzinfo=UTC) - EPOCH) // timedelta(milliseconds=1)


@dataclass(frozen=True)
class Metadata:
    """Everything about a message but its body."""

    id: str
    """The same in every attempt: an idempotency key for effects outside."""
    correlation_id: str | None
    reply_to: str | None
    group: str | None
    group_sequence: int | None
    priority: int
    persistent: bool
    content_type: str | None
    properties: dict[str, str]
    """Of a repeated name, the last value."""
    put_time: datetime
    expires: datetime | None
    backout_count: int
    """Attempts that have failed."""
    attempts_left: int
    """With this one."""
    hop_count: int
    put_by: str | None
    size: int
    """Of the body, in bytes."""


class Message:
    """The message in hand. Its body stays with the host until it is asked for."""

    def __init__(self, plain: types.Message) -> None:
        self.plain = plain
        """The same message, for the plain interfaces of `wit/`."""

    def metadata(self) -> Metadata:
        """Everything but the body."""
        fields = vars(self.plain.metadata())
        fields["properties"] = dict(fields["properties"])
        for name in ("put_time", "expires"):
            if fields[name] is not None:
                fields[name] = EPOCH + timedelta(milliseconds=min(fields[name], LATEST))
        return Metadata(**fields)

    def bytes(self) -> bytes:
        """The body."""
        return self.plain.body()

    def text(self) -> str:
        """The body; raises `Reject` if it is not UTF-8."""
        try:
            return self.plain.text()
        except Err:
            raise Reject("the body is not UTF-8") from None

    def json(self) -> Any:
        """The parsed body; raises `Reject`, with what is wrong and where, if it is not JSON."""
        try:
            return from_json(self.text().removeprefix("\ufeff"))
        except ValueError as error:
            raise Reject(f"the body is not JSON: {error}") from None

    def forward(self, queue: str) -> str:
        """Puts it on to another queue as it is, without reading the body. Returns the new id."""
        return ask(queues.forward, self.plain, required(queue, str, "queue"))


def put(
    queue: str,
    value: object,
    *,
    correlation_id: str | None = None,
    reply_to: str | None = None,
    group: str | None = None,
    group_sequence: int | None = None,
    priority: int | None = None,
    persistent: bool | None = None,
    content_type: str | None = None,
    properties: Mapping[str, str] | None = None,
    delay: timedelta | None = None,
    expiry: timedelta | None = None,
    idempotency_key: str | None = None,
) -> str:
    """Puts a message and returns its id. An option that is left out takes the queue's default.

    Args:
        queue: One of the manifest's `grants.put`.
        value: `str` and `bytes` are the body as they are; all else, dataclasses too, goes as JSON.
        correlation_id: Ties an answer to its question.
        reply_to: The queue for answers.
        group: Its members are handled in order, one at a time.
        group_sequence: A position in the group, for the reader's information.
        priority: From 0 to 9; higher ones are got first.
        persistent: Whether it survives a restart.
        content_type: The media type of the body.
        properties: Names and values of your own.
        delay: From the commit until it may be got.
        expiry: From the commit until it is dropped.
        idempotency_key: A repeat within the queue's `idempotency-window` puts nothing.

    Raises:
        Refusal: The queue is full, unknown or not granted, or the body is too large.
    """
    if isinstance(value, str):
        body = value.encode()
    elif isinstance(value, (bytes, bytearray, memoryview)):
        body = bytes(value)
    else:
        body = to_json(value).encode()
        content_type = content_type or "application/json"
    options = types.PutOptions(
        correlation_id=optional(correlation_id, str, "correlation_id"),
        reply_to=optional(reply_to, str, "reply_to"),
        group=optional(group, str, "group"),
        group_sequence=number(group_sequence, 2**32 - 1, "group_sequence"),
        priority=number(priority, 9, "priority"),
        persistent=optional(persistent, bool, "persistent"),
        content_type=optional(content_type, str, "content_type"),
        properties=[
            (required(name, str, "a property's name"), required(text, str, f"property {name!r}"))
            for name, text in dict(properties or {}).items()
        ],
        delay=milliseconds(delay, "delay"),
        expiry=milliseconds(expiry, "expiry"),
        idempotency_key=optional(idempotency_key, str, "idempotency_key"),
    )
    return ask(queues.put, required(queue, str, "queue"), types.Content_Bytes(body), options)
