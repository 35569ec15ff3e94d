"""Puts, gets and acknowledges messages with a client generated from the OpenAPI document.

Usage: use_client.py URL TOKEN. The package `oncue_client` must be importable, and the host must
have an empty queue `orders`.
"""

import base64
import io
import sys

from oncue_client import AuthenticatedClient
from oncue_client.api.leases import ack_lease, get_messages
from oncue_client.api.messages import put_message, show_message
from oncue_client.types import File

client = AuthenticatedClient(sys.argv[1], sys.argv[2], raise_on_unexpected_status=True)


def put(body, queue="orders", **fields):
    return put_message.sync(queue, client=client, body=File(io.BytesIO(body)), **fields)


def ack(message):
    assert ack_lease.sync_detailed(message.lease.token, client=client).status_code == 204


first = put(b"hello", oncue_priority=7, idempotency_key="k")
assert put(b"hello", idempotency_key="k").repeated
assert show_message.sync("orders", first.id, client=client).body == "hello"
got = get_messages.sync("orders", client=client)
assert (got.id, got.body, got.priority) == (first.id, "hello", 7), got
ack(got)

put(b"\xff\x00")
(got,) = get_messages.sync("orders", client=client, max_=10)
assert base64.b64decode(got.body_base64) == b"\xff\x00", got
ack(got)

assert get_messages.sync("orders", client=client) is None
assert put(b"lost", queue="nowhere").code == "unknown-queue"
