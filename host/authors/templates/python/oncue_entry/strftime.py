"""Makes `strftime` behave as it does on Linux. wasi-libc lacks several of glibc's directives and
flags, and returns an empty string for a whole format that contains one of them. Its names
for the time zone also differ from glibc's."""

import time
from typing import Any

_original = time.strftime
_original_gmtime = time.gmtime

# The default padding of each numeric directive.
_NUMBERS = dict.fromkeys("CdGgHIjMmSUuVWwYy", "0") | dict.fromkeys("ekls", "_")
_TEXTS = frozenset("AaBbcDFhnPpRrTtXxZz%")
# The closest directives that wasi-libc has.
_SUBSTITUTES = {"k": "H", "l": "I", "P": "p"}


def _field(flags: str, width: int, letter: str, moment: Any) -> str:
    text = _original("%" + _SUBSTITUTES.get(letter, letter), moment)
    if letter == "Z" and not text and moment[8] >= 0:
        # glibc uses the local zone for a time that names none, unless `tm_isdst` is unknown.
        text = "UTC"
    padding = flags.rstrip("^#")[-1:] or _NUMBERS.get(letter)
    if letter in _NUMBERS:
        width = width if padding == "-" else max(width, len(text))
        text = str(int(text))
    elif letter == "P" or ("#" in flags and letter in "pZ"):
        text = text.lower()
    elif "^" in flags or ("#" in flags and letter in "AaBbh"):
        text = text.upper()
    return text.rjust(width, "0" if padding in ("0", "+") else " ")


def _strftime(template: str, moment: Any = None, /) -> str:
    moment = time.localtime() if moment is None else moment
    result, percent, rest = str.partition(template, "%")
    while percent:
        after_flags = rest.lstrip("-_0+^#")
        after_width = after_flags.lstrip("0123456789")
        # The modifiers E and O have no effect in the C locale.
        tail = after_width.lstrip("EO")
        if (letter := tail[:1]) in _NUMBERS or letter in _TEXTS:
            width = int(after_flags.removesuffix(after_width) or 0)
            result += _field(rest.removesuffix(after_flags), width, letter, moment)
            rest = tail[1:]
        else:
            # glibc copies an unknown directive to the result.
            result += percent
        literal, percent, rest = rest.partition("%")
        result += literal
    return result


class _Gmtime:
    """Replaces `time.gmtime`, and names the zone GMT. A plain function would become a bound method
    in `logging.Formatter.converter = time.gmtime`."""

    __name__ = "gmtime"

    def __call__(self, seconds: float | None = None, /) -> time.struct_time:
        return time.struct_time((*_original_gmtime(seconds), "GMT", 0))


def install() -> None:
    """Replaces `time.gmtime`, and `time.strftime`, which the classes of `datetime` also call."""
    vars(time).update(gmtime=_Gmtime(), strftime=_strftime)
