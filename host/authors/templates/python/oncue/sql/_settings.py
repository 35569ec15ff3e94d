"""Detects that a connection's setting no longer applies, because another connection has overwritten
it in the session that they share, or because its unit of work has ended. Only statements and
their parameters are read, so a change inside a stored function goes unnoticed."""

import re
from collections.abc import Container, Sequence
from typing import NamedTuple
from weakref import WeakSet

from ._errors import InterfaceError

# The name of a setting that cannot be identified, and so may be any setting.
UNKNOWN = "*"
SET = re.compile(
    r"(?:re)?set\b\s*(?:(local|session)\b\s*)?([\w.\"]*)\s*(?:=|to\b|zone\b)?(.*)", re.I | re.S
)
SAVEPOINT = re.compile(r"savepoint\b", re.I)
SET_CONFIG = re.compile(r'\bset_config"?\s*(?:\(|(?=--|/\*))', re.I)
CONSTANT = re.compile(r"(?:'([^']*)'|\$(\d+)|(true|false))(?:::\w+)?", re.I)
ALIASES = {"schema": "search_path", "time": "timezone", "session_authorization": "authorization"}
# Replaces the value of a setting that the host has reset.
EXPIRED = object()

# The latest value of each setting by database and name, with the most recent change last. An
# unknown value is an object that equals no other.
_latest: dict[tuple[str | None, str], object] = {}
_instances: WeakSet["Settings"] = WeakSet()


class Change(NamedTuple):
    name: str
    value: str | None = None
    """The new value. It is empty for a reset, and None if it is unknown."""
    is_local: bool = False


def _change(name: str | None, value: str | None, is_local: bool) -> Change:
    name = (name or UNKNOWN).lower().replace('"', "")
    if name == "role" and value and value.lower() == "none":
        value = ""
    elif name == UNKNOWN:
        value = None
    return Change(ALIASES.get(name, name), value, is_local or name == "transaction")


def _without_leading_comments(text: str) -> str:
    depth = at = 0
    while at < len(text):
        if text.startswith("/*", at) or (depth and text.startswith("*/", at)):
            depth += 1 if text[at] == "/" else -1
            at += 2
        elif depth or text[at].isspace() or text[at] == ";":
            at += 1
        elif text.startswith("--", at):
            at = text.find("\n", at) + 1 or len(text)
        else:
            break
    return text[at:]


def sets_savepoint(text: str) -> bool:
    return SAVEPOINT.match(_without_leading_comments(text)) is not None


def _arguments(text: str) -> list[str]:
    """Splits the text that follows a call's opening parenthesis."""
    arguments, depth, start = [], 0, 0
    for found in re.finditer(r"'[^']*'|[(),]", text):
        if depth == 0 and found[0] in ",)":
            arguments.append(text[start : found.start()].strip())
            start = found.end()
        depth += {"(": 1, ")": -1}.get(found[0], 0)
        if depth < 0:
            break
    return arguments


def _constant(argument: str, values: Sequence[object]) -> str | None:
    """Returns the value of a literal or a parameter, or None for any other expression."""
    if not (found := CONSTANT.fullmatch(argument.strip("()"))):
        return None
    if found[2]:
        return str(values[int(found[2]) - 1]) if 0 < int(found[2]) <= len(values) else None
    return found[3] or found[1]


def changes_of(text: str, values: Sequence[object]) -> list[Change]:
    if "set" not in text.lower():
        return []
    text = _without_leading_comments(text)
    if found := SET.match(text):
        scope, target, rest = found.groups("")
        rest = "" if rest.strip("; \t\r\n").lower() == "default" else rest.strip("; \t\r\n'")
        change = _change(None if rest[:1] == "." else target, rest, scope.lower() == "local")
        return [] if change.name == "constraints" else [change]
    changes = []
    if re.match(r"do\b.*\b(re)?set\b", text, re.I | re.S):
        changes.append(Change(UNKNOWN, is_local=True))
    for call in SET_CONFIG.finditer(text):
        arguments = [_constant(it, values) for it in _arguments(text[call.end() :])]
        name, value, local = arguments if len(arguments) == 3 else [None, None, None]
        changes.append(_change(name, value, str(local).lower() in ("true", "t", "on")))
    return changes


def may_use_tables(text: str) -> bool:
    """Returns whether a statement that changes settings may also read or write a table."""
    words = re.sub(r"'[^']*'", "", _without_leading_comments(text))
    return not re.match(r"(re)?set\b|select\b(?!.*\bfrom\b)", words, re.I | re.S)


class SettingExpired(InterfaceError):
    """A connection relies on a setting from an earlier unit of work."""


class Settings:
    """The settings that one connection has made."""

    def __init__(self, database: str | None) -> None:
        self._database = database
        self.expected: dict[str, object] = {}
        _instances.add(self)

    def _shared(self) -> dict[tuple[str | None, str], object]:
        own = self._database
        return {key: it for key, it in _latest.items() if own is None or key[0] in (own, None)}

    def _actual(self) -> dict[str, object]:
        return {name: value for (_, name), value in self._shared().items()}

    def check(self, ignored: Container[str]) -> None:
        """Raises if one of these settings no longer applies."""
        actual = self._actual()
        for name, value in self.expected.items():
            if name in ignored:
                continue
            if value is EXPIRED:
                raise SettingExpired(
                    f'this connection\'s setting "{name}" ended with an earlier unit of work; '
                    "set it again for each message, or open a new connection"
                )
            if actual.get(name) != value:
                raise InterfaceError(
                    f'another connection has changed the setting "{name}", and all connections to '
                    "a database share one session; set it again on this connection. If the two use "
                    "different databases, pass each database's name to connect"
                )

    def _publish(self, name: str, value: object) -> None:
        _latest.pop((self._database, name), None)
        _latest[self._database, name] = value

    def record(self, change: Change) -> None:
        name, value, is_local = change
        if name == "all":
            # RESET ALL keeps the role and the session authorization.
            for each in {*self._actual(), *self.expected} - {"role", "authorization"}:
                self.expected[each] = ""
                self._publish(each, "")
            return
        if name == "authorization":
            self.record(Change("role", "", is_local))
        # Other connections can no longer rely on a setting that this change may have affected.
        for other, before in self._actual().items():
            if name in (other, UNKNOWN) or other == UNKNOWN:
                self._publish(other, unknown := object())
                if self.expected.get(other) == before == "":
                    del self.expected[other]
                elif self.expected.get(other) == before:
                    self.expected[other] = unknown
        if not is_local:
            self.expected[name] = object() if value is None else value
            self._publish(name, self.expected[name])

    def begin(self) -> None:
        self._saved = dict(self.expected), self._shared()

    def rollback(self) -> None:
        for key in self._shared():
            del _latest[key]
        self.expected, shared = self._saved
        _latest.update(shared)


def forget_settings() -> None:
    """Marks all settings as expired, because the host resets them when the unit of work ends."""
    _latest.clear()
    for settings in _instances:
        settings.expected = {name: EXPIRED for name, it in settings.expected.items() if it != ""}
