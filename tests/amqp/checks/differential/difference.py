"""A difference between the brokers, and the documented differences that no guard can foresee."""

from collections import Counter
from dataclasses import dataclass

from .operations import Operation
from .session import Observation

# oncue reports a locked queue before a missing or reserved exchange, or a missing binding.
TWO_FAULTS = {("bind", 405, 404), ("bind", 405, 403), ("unbind", 405, 403), ("unbind", 405, None)}


@dataclass
class Difference:
    operations: list[Operation]
    ours: Observation
    theirs: Observation

    def parts(self) -> list[str]:
        names = sorted({*self.ours, *self.theirs})
        return [name for name in names if self.ours.get(name) != self.theirs.get(name)]

    def __str__(self) -> str:
        lines = [f"  {operation}" for operation in self.operations]
        for part in self.parts():
            lines += [f"  {part}:", f"    oncue:    {self.ours.get(part)}"]
            lines += [f"    RabbitMQ: {self.theirs.get(part)}"]
        return "\n".join(lines)


def documented(difference: Difference) -> str | None:
    """Names the difference if host/docs/operate/rabbitmq.md lists it."""
    ours, theirs = (it.get("response", {}) for it in (difference.ours, difference.theirs))
    if ours != theirs:
        case = difference.operations[-1].kind, ours.get("reply_code"), theirs.get("reply_code")
        return "a binding with two faults" if case in TWO_FAULTS else None
    return "a requeue beyond a length limit" if is_requeue_beyond_limit(difference) else None


def is_requeue_beyond_limit(difference: Difference) -> bool:
    """Returns whether, after a requeue, oncue delivered a head that RabbitMQ dropped."""
    limited = {
        (operation.arguments["queue"], "x-max-priority" in operation.arguments["arguments"])
        for operation in difference.operations
        if operation.kind == "declare_queue"
        and {"x-max-length", "x-max-length-bytes"} & set(operation.arguments["arguments"])
        and operation.arguments["arguments"].get("x-overflow", "drop-head") == "drop-head"
    }

    last = difference.operations[-1]
    requeues = last.kind == "recover" or bool(last.arguments.get("requeue"))

    def heads(observation: Observation, queue: str, has_priorities: bool) -> Counter[bytes]:
        sources = [it for name, it in observation.items() if name.endswith(f" of {queue}")]
        events = [event for source in sources for event in source if isinstance(event, dict)]
        # A requeued message returns to the head, unless another has a higher priority.
        is_any_head = requeues and has_priorities
        return Counter(event["body"] for event in events if event["redelivered"] or is_any_head)

    return any(heads(difference.ours, *it) - heads(difference.theirs, *it) for it in limited)
