"""Detects that one connection has overwritten another's setting in the session that they share.
Only the text of statements is read, so a change inside a stored function goes unnoticed."""

import re
from collections.abc import Sequence
from weakref import WeakSet

from ._errors import InterfaceError

SET = re.compile(
    r"(?:\s|--[^\n]*|/\*.*?\*/)*+(?:re)?set\s+(?:session\s+)?(?!(?:local|constraints)\s)"
    r'([\w."]+)\s*(?:=|to\b|zone\b)?(.*)',
    re.IGNORECASE | re.DOTALL,
)
SET_CONFIG = re.compile(
    r"set_config\s*\(\W*([\w.]+)[^,]*,((?:(?!set_config).)*?),\s*false\s*\)",
    re.IGNORECASE | re.DOTALL,
)
ALIASES = {"schema": "search_path", "time": "timezone"}

# The latest value of each setting by database and name, with the most recent change last.
_latest: dict[tuple[str | None, str], str] = {}
_instances: WeakSet["Settings"] = WeakSet()


def changes_of(text: str, values: Sequence[object]) -> dict[str, str]:
    """Returns the session settings that a statement changes. RESET gives an empty value."""
    pairs = [found.groups()] if (found := SET.match(text)) else []
    if "set_config" in text.lower():
        texts = {f"${number}": str(value) for number, value in enumerate(values, 1)}
        pairs += SET_CONFIG.findall(re.sub(r"\$\d+", lambda it: texts.get(it[0], ""), text))
    changes = {}
    for name, value in pairs:
        name = name.lower().replace('"', "")
        changes[ALIASES.get(name, name)] = value.strip("; \t\r\n'")
    return changes


class Settings:
    """The settings that one connection has made."""

    def __init__(self, database: str | None) -> None:
        self._database = database
        self.expected: dict[str, str] = {}
        _instances.add(self)

    def _shared(self) -> dict[tuple[str | None, str], str]:
        own = self._database
        return {key: it for key, it in _latest.items() if own is None or key[0] in (own, None)}

    def check(self) -> None:
        """Raises if another connection has changed one of these settings."""
        actual = {name: value for (_, name), value in self._shared().items()}
        for name, value in self.expected.items():
            if actual.get(name) != value:
                raise InterfaceError(
                    f'another connection has changed the setting "{name}", and all connections to '
                    "a database share one session; set it again on this connection. If the two use "
                    "different databases, pass each database's name to connect"
                )

    def record(self, changes: dict[str, str]) -> None:
        if "all" in changes:
            # RESET ALL keeps the role and the session authorization.
            names = {name for _, name in self._shared()} - {"role", "authorization"}
            changes = dict.fromkeys(names, "")
        for name, value in changes.items():
            _latest.pop((self._database, name), None)
            _latest[self._database, name] = self.expected[name] = value

    def begin(self) -> None:
        self._saved = dict(self.expected), self._shared()

    def rollback(self) -> None:
        for key in self._shared():
            del _latest[key]
        self.expected, shared = self._saved
        _latest.update(shared)


def forget_settings() -> None:
    """Discards all records, because the host resets the settings when the unit of work ends."""
    _latest.clear()
    for settings in _instances:
        settings.expected.clear()
