"""Runs the same random operations on oncue and on RabbitMQ, and compares what clients observe."""

from collections import Counter
from collections.abc import Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from .. import Failure, require, servers
from ..options import Options
from .operations import Names, Operation, Planner
from .session import Observation, Session

# The number of sequences that run at once. Each mostly waits for round trips and disk syncs.
JOBS = 8

# The run stops after this many sequences with a difference.
MAX_DIFFERENCES = 5

# RabbitMQ's queues work asynchronously, so a client cannot be sure that an operation has taken full
# effect. After a difference, RabbitMQ alone runs again with more round trips after each operation.
QUIET_ROUNDS = (1, 3, 10)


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


def trace(session: Session, operations: list[Operation]) -> Generator[Observation, None, None]:
    with session:
        for operation in operations:
            try:
                observation = session.run(operation)
            except (Failure, OSError) as error:
                session.drop()
                yield {"fault": repr(error)}
                return
            yield observation


@dataclass
class Comparison:
    our_port: int
    their_port: int
    names: Names

    def observe_ours(self, operations: list[Operation]) -> list[Observation]:
        return list(trace(Session(self.our_port, self.names, QUIET_ROUNDS[0]), operations))

    def compare(
        self, operations: list[Operation], ours: list[Observation], attempts: Sequence[int]
    ) -> Difference | None:
        """Returns the latest first difference of all attempts, or None if any attempt has none."""
        found = []
        for quiet_rounds in attempts:
            session = Session(self.their_port, self.names, quiet_rounds)
            with closing(trace(session, operations)) as theirs:
                for step, (our, their) in enumerate(zip(ours, theirs, strict=True)):
                    if our != their or "fault" in our:
                        found.append(Difference(operations[: step + 1], our, their))
                        break
                else:
                    return None
        return max(found, key=lambda it: len(it.operations))

    def minimise(self, difference: Difference) -> Difference:
        """Removes ever smaller runs of operations for as long as the brokers still differ."""
        size = len(difference.operations) // 2
        while size:
            end = len(difference.operations) - 1
            while end > 0:
                start = max(end - size, 0)
                rest = difference.operations[:start] + difference.operations[end:]
                difference = self.compare(rest, self.observe_ours(rest), (2,)) or difference
                end = min(start, len(difference.operations) - 1)
            size //= 2
        return difference


def kinds_in(observation: Observation) -> list[str]:
    """Names the notable outcomes of a step, to show what a run has covered."""
    events: list[Any] = [observation.get("response")]
    events += [event for it in observation.values() if isinstance(it, list) for event in it]
    kinds = []
    for event in events:
        if isinstance(event, tuple):
            kinds.append(event[0])
        elif isinstance(event, dict) and "reply_code" in event:
            kinds.append(f"reply code {event['reply_code']}")
        elif isinstance(event, dict) and "body" in event:
            kinds.append("deliveries")
            kinds += ["redelivered"] * event["redelivered"]
            kinds += ["dead letters"] * ("x-death" in event.get("headers", {}))
    return kinds


def run(options: Options) -> str:
    differing: list[int] = []

    def check(seed: int) -> Counter[str]:
        if len(differing) >= MAX_DIFFERENCES:
            return Counter()
        comparison = Comparison(ours.port, theirs.port, Names(seed))
        operations = Planner(seed).sequence()
        observed = comparison.observe_ours(operations)
        if difference := comparison.compare(operations, observed, QUIET_ROUNDS):
            differing.append(seed)
            print(f"seed {seed} differs at step {len(difference.operations)}", flush=True)
            print(f"seed {seed}, minimised:\n{comparison.minimise(difference)}", flush=True)
        return Counter(["sequences", *(kind for it in observed for kind in kinds_in(it))])

    seeds = range(options.first_seed, options.first_seed + options.seeds)
    with options.broker() as ours, servers.rabbitmq() as theirs, ThreadPoolExecutor(JOBS) as pool:
        seen = sum(pool.map(check, seeds), Counter[str]())
    compared = seen.pop("sequences")
    require(not differing, f"of {compared} sequences, these seeds differ: {sorted(differing)}")
    covered = ", ".join(f"{kind}: {count}" for kind, count in sorted(seen.items()))
    return f"{compared} sequences agree; {covered}"
