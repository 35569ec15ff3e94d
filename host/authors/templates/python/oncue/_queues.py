"""Getting, browsing and publishing messages, and sending requests."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Unpack

from wit_world.imports import exchanges, queues

from ._failures import ask
from ._messages import Message, Metadata, PutOptions, outgoing, to_metadata
from ._values import milliseconds, required

# The number of messages that `browse` asks the host for at a time.
PAGE = 100
# The default of a selector. None is refused, because it usually comes from a missing id or setting.
_ANY: Any = object()


def _selector(value: str, name: str) -> str | None:
    return None if value is _ANY else required(value, str, name)


def get(
    queue: str = _ANY,
    *,
    wait: timedelta | None = None,
    id: str = _ANY,
    correlation_id: str = _ANY,
) -> Message | None:
    """Gets one more message, which leaves its queue when the handler succeeds.

    Args:
        queue: One of the manifest's `grants.get`. The default is the handler's own queue.
        wait: How long to wait for a message, at most a minute. The default is not to wait.
        id: If given, only the message with this id matches.
        correlation_id: If given, only a message with this correlation id matches.

    Returns:
        None if no message matches, or if the host wants the unit of work to end.

    Raises:
        TypeError: `queue`, `id` or `correlation_id` is None.
    """
    options = queues.GetOptions(
        queue=_selector(queue, "queue"),
        wait=milliseconds(wait, "wait"),
        id=_selector(id, "id"),
        correlation_id=_selector(correlation_id, "correlation_id"),
    )
    got = ask(queues.get, options)
    return Message(got.value) if isinstance(got, queues.Got_Message) else None


def browse(queue: str) -> Iterator[Metadata]:
    """Yields the metadata of the messages on a queue, without removing them. A queue other than
    the handler's own must be in the manifest's `grants.browse`."""
    cursor = None
    while True:
        page = ask(queues.browse, required(queue, str, "queue"), cursor, PAGE)
        yield from map(to_metadata, page.messages)
        if (cursor := page.next) is None:
            return


def publish(exchange: str, routing_key: str, value: object, **options: Unpack[PutOptions]) -> int:
    """Publishes a message to an exchange of the manifest's `grants.publish`. The value and the
    options are those of `put`.

    Returns:
        The number of queues that get a copy, which is 0 if no binding matches.

    Raises:
        Refusal: The exchange is unknown or not granted, or one of its queues refuses the message.
    """
    content, given = outgoing(value, **options)
    name, key = required(exchange, str, "exchange"), required(routing_key, str, "routing_key")
    return ask(exchanges.publish, name, key, content, given)


def request(
    queue: str, value: object, *, wait: timedelta, **options: Unpack[PutOptions]
) -> Message:
    """Puts a request at once, outside the unit of work, and returns the reply. A retry of the
    handler finds the first attempt's request and reply. The options are those of `put`, except
    for `reply_to` and `idempotency_key`, which the host sets itself.

    Raises:
        Refusal: The put was refused, or no reply arrived within `wait` (at most a minute).
        TypeError: `reply_to` or `idempotency_key` is set.
    """
    for name in ("reply_to", "idempotency_key"):
        if options.get(name) is not None:
            raise TypeError(f"request takes no {name}, because the host sets its own; remove it")
    content, given = outgoing(value, **options)
    limit = milliseconds(required(wait, timedelta, "wait"), "wait")
    return Message(ask(queues.request, required(queue, str, "queue"), content, given, limit))
