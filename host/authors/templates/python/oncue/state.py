"""Values kept between messages, for all versions of a plugin. Changes commit with the message."""

from datetime import timedelta
from typing import Any

from wit_world.imports import state_expiry
from wit_world.imports import wasi_keyvalue_store as store

from ._failures import Retry, ask
from ._values import from_json, lifetime, required, to_json

__all__ = ["delete", "json", "set_json", "set_text", "text"]


def text(key: str) -> str | None:
    """The text of a key, if it is there."""
    with ask(store.open, "default") as bucket:
        found = ask(bucket.get, required(key, str, "key"))
    return None if found is None else found.decode()


def set_text(key: str, value: str, *, ttl: timedelta | None = None) -> None:
    """Stores a text. With `ttl`, the key expires after that time; without, it never does."""
    name, content = required(key, str, "key"), required(value, str, "value").encode()
    if ttl is not None:
        ask(state_expiry.set_expiring, name, content, lifetime(ttl, "ttl"))
        return
    with ask(store.open, "default") as bucket:
        ask(bucket.set, name, content)


def json(key: str, default: Any = None) -> Any:
    """The value of a key that holds JSON, or `default` if the key is not there."""
    try:
        found = text(key)
        return default if found is None else from_json(found)
    except ValueError as error:
        raise Retry(f'state key "{key}" is not JSON: {error}') from None


def set_json(key: str, value: object, *, ttl: timedelta | None = None) -> None:
    """Stores a value as JSON. With `ttl`, the key expires after that time."""
    set_text(key, to_json(value), ttl=ttl)


def delete(key: str) -> None:
    """Removes a key, if it is there."""
    with ask(store.open, "default") as bucket:
        ask(bucket.delete, required(key, str, "key"))
