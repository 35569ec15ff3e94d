"""Uses pika for topics with confirms, dead letters, transactions and RPC, at the given URL."""

import sys
from typing import Any

import pika
import pytest
from pika.exceptions import ChannelClosedByBroker, UnroutableError

connection = pika.BlockingConnection(pika.URLParameters(sys.argv[1]))


def temporary_queue(channel: Any, **arguments: object) -> str:
    named = {name.replace("_", "-"): value for name, value in arguments.items()}
    return str(channel.queue_declare("", exclusive=True, arguments=named).method.queue)


def topics_with_confirms(channel: Any) -> None:
    channel.confirm_delivery()
    channel.exchange_declare("pika.events", "topic")
    queue = temporary_queue(channel)
    channel.queue_bind(queue, "pika.events", "order.*")
    headers = {"total": 12, "lines": [{"sku": "A-1"}], "raw": b"\xff"}
    sent = pika.BasicProperties(delivery_mode=2, headers=headers, timestamp=1_700_000_000)
    body = bytes(range(256)) * 2_000
    channel.basic_publish("pika.events", "order.paid", body, sent, mandatory=True)
    with pytest.raises(UnroutableError):
        channel.basic_publish("pika.events", "user.created", b"", mandatory=True)
    method, properties, received = channel.basic_get(queue, auto_ack=True)
    assert (method.routing_key, vars(properties), received) == ("order.paid", vars(sent), body)


def expiry_to_a_dead_letter_queue(channel: Any) -> None:
    dead = temporary_queue(channel)
    waiting = temporary_queue(
        channel, x_message_ttl=20, x_dead_letter_exchange="", x_dead_letter_routing_key=dead
    )
    channel.basic_publish("", waiting, b"late")
    _, properties, body = next(channel.consume(dead, auto_ack=True))
    death = properties.headers["x-death"][0]
    assert (body, death["reason"], death["queue"], death["count"]) == (
        b"late",
        "expired",
        waiting,
        1,
    )


def transactions(channel: Any) -> None:
    queue = temporary_queue(channel)
    channel.tx_select()
    channel.basic_publish("", queue, b"dropped")
    channel.tx_rollback()
    channel.basic_publish("", queue, b"kept")
    channel.tx_commit()
    method, _, body = channel.basic_get(queue)
    assert (body, method.message_count) == (b"kept", 0)


def direct_reply_to(channel: Any) -> None:
    server = connection.channel()
    requests = temporary_queue(server)
    replies: list[bytes] = []

    def answer(_channel: Any, _method: Any, properties: Any, body: bytes) -> None:
        server.basic_publish("", properties.reply_to, body.upper())

    server.basic_consume(requests, answer, auto_ack=True)
    channel.basic_consume("amq.rabbitmq.reply-to", lambda *it: replies.append(it[3]), auto_ack=True)
    channel.basic_publish(
        "", requests, b"hi", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to")
    )
    while not replies:
        connection.process_data_events(time_limit=None)
    assert replies == [b"HI"]


for step in (topics_with_confirms, expiry_to_a_dead_letter_queue, transactions, direct_reply_to):
    with connection.channel() as opened:
        step(opened)
with pytest.raises(ChannelClosedByBroker) as refusal:
    connection.channel().queue_declare("pika.missing", passive=True)
assert refusal.value.reply_code == 404
connection.close()
