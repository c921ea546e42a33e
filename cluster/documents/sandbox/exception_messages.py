"""Controls which exception messages and arguments author code can read.

Python's error messages differ between versions. A message that the author wrote is always visible, and so is a built-in message
that is identical in every version. Any other error shows only its class name.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Any, Final

from cluster.documents.meter import METER, charge_items, with_allowance
from cluster.documents.stored_formats.rules import EXCEPTION_TEXT, LIBRARY_STEPS, PORTABILITY
from cluster.errors import InvalidName

AUTHORED: Final = "_moot_authored"
"""The attribute that marks an exception as raised by the author."""

_OF_VALUES: Final = (KeyError, AssertionError, StopIteration, UnicodeError)
"""The exceptions whose arguments are values rather than messages, regardless of what raised them."""

_SAME_EVERYWHERE: Final = re.compile(
    r"(?:list|tuple|string) index out of range|pop from empty list|pop index out of range|pop from an empty deque"
    r"|substring not found|invalid literal for int\(\) with base \d+: .*|could not convert string to float: .*"
    r"|(?!.* at 0x).* is not a valid \w+|Invalid isoformat string: .*|badly formed hexadecimal UUID string"
    r"|unknown encoding: .*|unknown error handler name '(?!.* at 0x).*'"
    r"|time data .* does not match format .*|unconverted data remains: .*"
    r"|day is out of range for month|not enough values to unpack \(expected (?:at least )?\d+, got \d+\)",
    re.DOTALL,
)
"""Matches the messages that are identical in every Python version, unless they contain a memory address."""

_NO_SUCH_DAY: Final = re.compile(r"day -?\d+ must be in range 1\.\.\d+ for month \d+ in year \d+")
"""Python 3.14's message for a day that is out of range."""

_ESCAPED: Final = re.compile(r"(?<!\\)((?:\\\\)*)\\(u[0-9a-f]{4}|U00(?:0[0-9a-f]|10)[0-9a-f]{4})")
_WORDS_MAX: Final = 200
"""The message length that is free of charge. It covers Python's own wording, which varies; longer messages quote values."""


def portable(shown: str) -> str:
    """Make a string that contains a `repr` version-independent, by unescaping characters that only some versions know."""
    return _ESCAPED.sub(_newer_shown, shown)


def _newer_shown(escaped: re.Match[str]) -> str:
    letter = chr(int(escaped[2][1:], 16))
    return escaped[1] + letter if unicodedata.ucd_3_2_0.category(letter) == "Cn" else escaped[0]


def arguments_of(error: BaseException) -> tuple[Any, ...]:
    """Return `error.args`, without messages that depend on the Python version."""
    if getattr(error, AUTHORED, False):
        return error.args
    if METER.semantics < EXCEPTION_TEXT:
        return ()
    if error.__traceback__ is None or isinstance(error, _OF_VALUES):  # one that was never raised was built by the author
        # Some versions keep a named tuple key as args.
        return error.args if METER.semantics < PORTABILITY else tuple(error.args)
    if isinstance(error, ZeroDivisionError):
        return ("division by zero",)
    text = error.args[0] if len(error.args) == 1 else None
    if isinstance(text, str):
        text = "day is out of range for month" if _NO_SUCH_DAY.fullmatch(text) else portable(text)
        _charge_for_values(text)
        if isinstance(error, InvalidName) or _SAME_EVERYWHERE.fullmatch(text):
            return (text,)
    return ()


def charge_caught(error: BaseException | None) -> None:
    """Charge for the message of an exception that author code catches, because Python may quote long values in it."""
    if METER.semantics >= LIBRARY_STEPS and isinstance(error, ValueError | InvalidName) and not hasattr(error, AUTHORED):
        text = error.args[0] if error.args else None
        if isinstance(text, str) and len(text) > _WORDS_MAX:
            with_allowance(_charge_for_values, portable(text))


def _charge_for_values(text: str) -> None:
    charge_items(max(len(text) - _WORDS_MAX, 0))


def is_known(error: BaseException) -> bool:
    """Return whether author code can read an exception's message. Otherwise it sees only the class name."""
    if getattr(error, AUTHORED, False):
        return True
    return METER.semantics >= EXCEPTION_TEXT and (
        error.__traceback__ is None or isinstance(error, _OF_VALUES) or bool(arguments_of(error))
    )
