"""Checks of oncue's AMQP 0-9-1 listener from outside. They share no code with the host."""

from pathlib import Path

HERE = Path(__file__).resolve().parent.parent
ROOT = HERE.parent.parent
TOOLS = ROOT / "target/amqp"


class Failure(Exception):
    """A check found a fault, or could not run."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)
