"""Reading and putting messages."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, TypedDict, Unpack

from componentize_py_types import Err
from wit_world.imports import jobs, queues, types

from ._failures import Reject, ask
from ._values import from_json, lifetime, milliseconds, number, optional, required, to_json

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


def to_metadata(plain: types.Metadata) -> Metadata:
    fields = vars(plain)
    fields["properties"] = dict(fields["properties"])
    for name in ("put_time", "expires"):
        if fields[name] is not None:
            fields[name] = EPOCH + timedelta(milliseconds=min(fields[name], LATEST))
    return Metadata(**fields)


class PutOptions(TypedDict, total=False):
    """The options that `put` describes."""

    correlation_id: str | None
    reply_to: str | None
    group: str | None
    group_sequence: int | None
    priority: int | None
    persistent: bool | None
    content_type: str | None
    properties: Mapping[str, str] | None
    delay: timedelta | None
    expiry: timedelta | None
    idempotency_key: str | None


class Message:
    """The message in hand. Its body stays with the host until it is asked for."""

    def __init__(self, plain: types.Message) -> None:
        self.plain = plain
        """The same message, for the plain interfaces of `wit/`."""

    def metadata(self) -> Metadata:
        """Everything but the body."""
        return to_metadata(self.plain.metadata())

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

    def reply(self, value: object, **options: Unpack[PutOptions]) -> str:
        """Puts the reply to this request on its reply-to queue, with the options of `put`. Returns
        the reply's id, or raises `Reject` if the message has no reply-to queue."""
        about = self.plain.metadata()
        if about.reply_to is None:
            raise Reject("the message has no reply-to queue")
        options.setdefault("correlation_id", about.correlation_id or about.id)
        return put(about.reply_to, value, **options)


def outgoing(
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
) -> tuple[types.Content, types.PutOptions]:
    """Returns the body and the options of a put in the binding's types."""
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
        expiry=lifetime(expiry, "expiry"),
        idempotency_key=optional(idempotency_key, str, "idempotency_key"),
    )
    return types.Content_Bytes(body), options


_, NO_OPTIONS = outgoing("")


def put(
    queue: str, value: object, *, restart_hops: bool = False, **options: Unpack[PutOptions]
) -> str:
    """Puts a message and returns its id. An option that is left out takes the queue's default.

    Args:
        queue: One of the manifest's `grants.put`.
        value: `str` and `bytes` are the body as they are; all else, dataclasses too, goes as JSON.
        restart_hops: Starts a new hop count, so that `hop-limit` does not end a long job.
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
        ValueError: The expiry is negative.
    """
    content: types.Content
    if isinstance(value, str) and not options:
        content, given = types.Content_Bytes(value.encode()), NO_OPTIONS
    else:
        content, given = outgoing(value, **options)
    send = jobs.put_restarting_hops if restart_hops else queues.put
    return ask(send, required(queue, str, "queue"), content, given)
