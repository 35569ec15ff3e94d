"""The options that the command line passes to every check."""

from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from . import servers


@dataclass(frozen=True)
class Options:
    binary: Path
    rabbitmq: bool
    only: str
    record: bool
    seeds: int
    first_seed: int
    no_minimise: bool
    keep_going: bool

    def broker(self) -> AbstractContextManager[servers.Broker]:
        """Starts the broker under test with an empty store."""
        return servers.rabbitmq() if self.rabbitmq else servers.oncue(self.binary)
