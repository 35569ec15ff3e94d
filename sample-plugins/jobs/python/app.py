"""Does the job that a message's property `job` names. See the README in the parent folder."""

import smtplib
import ssl
from collections.abc import Callable
from email.message import EmailMessage
from typing import Any
from urllib.parse import quote

import boto3
import jwt
import redis
import requests
from marshmallow import EXCLUDE, Schema, ValidationError, fields, validate
from sqlalchemy import BigInteger, create_engine, func, select
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, configure_mappers, mapped_column

from oncue import Message, Reject, config, handler, put

Fields = dict[str, Any]
TIMEOUT = 10
UNIQUE_VIOLATION = "23505"


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[str] = mapped_column(primary_key=True)
    customer: Mapped[str]
    amount: Mapped[int] = mapped_column(BigInteger)


# Work that is done at import is part of the snapshot, and costs a message nothing.
configure_mappers()
engine = create_engine("postgresql+oncue://")


def setting(name: str) -> str:
    if (value := config(name)) is None:
        raise LookupError(f"the manifest's [process.config] has no {name}")
    return value


def enrich(order: Fields) -> Fields:
    url = f"{setting('customers-url')}/{quote(order['customer'], safe='')}.json"
    response = requests.get(url, timeout=TIMEOUT)
    if response.status_code == requests.codes.not_found:
        raise Reject(f"there is no customer {order['customer']}")
    response.raise_for_status()
    customer = response.json()
    return order | {"name": customer["name"], "tier": customer["tier"]}


def store(order: Fields) -> Fields:
    try:
        with Session(engine) as session, session.begin():
            session.add(
                Order(id=order["order"], customer=order["customer"], amount=order["amount"])
            )
            amounts = select(func.sum(Order.amount)).where(Order.customer == order["customer"])
            total = session.execute(amounts).scalar_one()
    except IntegrityError as error:
        if getattr(error.orig, "sqlstate", None) == UNIQUE_VIOLATION:
            raise Reject(f"the order {order['order']} already exists") from None
        raise
    return {"order": order["order"], "total": int(total)}


def upload(document: Fields) -> Fields:
    s3 = boto3.client(
        "s3",
        endpoint_url=setting("s3-endpoint"),
        region_name=setting("s3-region"),
        aws_access_key_id=setting("s3-access-key"),
        aws_secret_access_key=setting("s3-secret-key"),
    )
    s3.put_object(Bucket=setting("s3-bucket"), Key=document["key"], Body=document["text"].encode())
    return {"key": document["key"]}


def verify(login: Fields) -> Fields:
    try:
        claims = jwt.decode(
            login["token"],
            setting("jwt-secret"),
            algorithms=["HS256"],
            audience="jobs",
            options={"require": ["exp", "sub"]},
        )
    except jwt.InvalidTokenError as error:
        raise Reject(f"the token is invalid: {error}") from None
    return {"subject": claims["sub"]}


def send_mail(letter: Fields) -> Fields:
    mail = EmailMessage()
    mail["From"] = setting("smtp-from")
    try:
        mail["To"], mail["Subject"] = letter["to"], letter["subject"]
    except ValueError as error:
        raise Reject(error) from None
    mail.set_content(letter["text"], cte="quoted-printable")
    with smtplib.SMTP(setting("smtp-host"), int(setting("smtp-port")), timeout=TIMEOUT) as server:
        server.starttls(context=ssl.create_default_context())
        server.send_message(mail)
    return {"to": letter["to"]}


def increment(counter: Fields) -> Fields:
    with redis.Redis(setting("redis-host"), int(setting("redis-port"))) as server:
        return {"count": server.incr(counter["key"])}


def schema(*texts: str, **others: Any) -> Schema:
    """Returns a schema that requires each of `texts` as a string that is not empty."""
    named = {name: fields.String(required=True, validate=validate.Length(min=1)) for name in texts}
    return Schema.from_dict(named | others)(unknown=EXCLUDE)


AMOUNT = fields.Integer(required=True, strict=True, validate=validate.Range(1, 2**63 - 1))
ORDER = schema("order", "customer", amount=AMOUNT)
JOBS: dict[str, tuple[Schema, Callable[[Fields], Fields]]] = {
    "enrich": (ORDER, enrich),
    "sql": (ORDER, store),
    "s3": (schema("key", "text"), upload),
    "jwt": (schema("token"), verify),
    "mail": (schema("to", "subject", "text"), send_mail),
    "redis": (schema("key"), increment),
}


@handler
def handle(message: Message) -> None:
    job = message.metadata().properties.get("job", "")
    if job not in JOBS:
        raise Reject(f"the property job must be one of {', '.join(JOBS)}")
    expected, work = JOBS[job]
    try:
        body = expected.load(message.json())
    except ValidationError as error:
        raise Reject(f"the body is invalid: {error.messages}") from None
    put("jobs.out", work(body))
