"""Runs the same random operations on oncue and on RabbitMQ, and compares what clients observe."""

from collections import Counter
from collections.abc import Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from .. import Failure, require, servers
from ..options import Options
from .client import StrayDeliveryError
from .difference import Difference, documented
from .operations import Names, Operation, Planner
from .session import Observation, Session

# The number of sequences that run at once. Each mostly waits for round trips and disk syncs.
JOBS = 6

# The run stops after this many sequences with a difference, unless --keep-going is set.
MAX_DIFFERENCES = 5

# Queues work asynchronously, so a client cannot be sure that an operation has taken full effect.
# A sequence first runs with one round of polling after each operation. If the brokers differ, it
# runs again with this many further rounds that show no change: once on oncue, and on RabbitMQ until
# one run agrees.
OUR_QUIET_ROUNDS = 2
THEIR_QUIET_ROUNDS = (2, 10)


def trace(
    session: Session, operations: list[Operation], retried: tuple[type[Exception], ...] = ()
) -> Generator[Observation, None, None]:
    faults: tuple[type[Exception], ...] = (Failure, OSError, *retried)
    with session:
        for operation in operations:
            try:
                observation = session.run(operation)
            except faults as error:
                session.drop()
                yield {"fault": repr(error)}
                return
            yield observation


@dataclass
class Comparison:
    our_port: int
    their_port: int
    names: Names

    def observe_ours(self, operations: list[Operation], quiet_rounds: int) -> list[Observation]:
        session = Session(self.our_port, self.names, quiet_rounds, awaits_writes=True)
        return list(trace(session, operations))

    def compare(
        self, operations: list[Operation], ours: list[Observation], attempts: Sequence[int]
    ) -> Difference | None:
        """Returns the latest first difference of all attempts, or None if any attempt has none."""
        found = []
        for quiet_rounds in attempts:
            session = Session(self.their_port, self.names, quiet_rounds)
            # RabbitMQ can send a closed channel's delivery after its number has been reused.
            with closing(trace(session, operations, (StrayDeliveryError,))) as theirs:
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
                smaller = self.compare(rest, self.observe_ours(rest, OUR_QUIET_ROUNDS), (2,))
                if smaller and not documented(smaller):
                    difference = smaller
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
    seen: Counter[str] = Counter()

    def check(seed: int) -> Counter[str]:
        if len(differing) >= MAX_DIFFERENCES and not options.keep_going:
            return Counter()
        comparison = Comparison(ours.port, theirs.port, Names(seed))
        operations = Planner(seed).sequence()
        notes = Counter(["sequences"])
        observed = comparison.observe_ours(operations, 0)
        if difference := comparison.compare(operations, observed, (0,)):
            notes["sequences that ran again"] += 1
        while difference:
            observed = comparison.observe_ours(operations, OUR_QUIET_ROUNDS)
            difference = comparison.compare(operations, observed, THEIR_QUIET_ROUNDS)
            if not (difference and (known := documented(difference))):
                break
            notes[f"operations left out for {known}"] += 1
            del operations[len(difference.operations) - 1]
        if difference:
            differing.append(seed)
            print(f"seed {seed} differs at step {len(difference.operations)}", flush=True)
            if options.no_minimise:
                print(f"seed {seed}:\n{difference}", flush=True)
            else:
                print(f"seed {seed}, minimised:\n{comparison.minimise(difference)}", flush=True)
        return notes + Counter(kind for it in observed for kind in kinds_in(it))

    seeds = range(options.first_seed, options.first_seed + options.seeds)
    with options.broker() as ours, servers.rabbitmq() as theirs, ThreadPoolExecutor(JOBS) as pool:
        for done, counts in enumerate(pool.map(check, seeds), 1):
            seen += counts
            if done % 100 == 0 and counts:
                print(f"{done} of {len(seeds)} sequences compared", flush=True)
    compared = seen.pop("sequences")
    require(not differing, f"of {compared} sequences, these seeds differ: {sorted(differing)}")
    covered = ", ".join(f"{kind}: {count}" for kind, count in sorted(seen.items()))
    return f"{compared} sequences agree; {covered}"
