"""Formats the report of a failed chaos test: the events, the failing state, and the command that reproduces it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from cluster.foundation.humanize import counted
from cluster.ids import Position

LINES_SHOWN: Final = 15
SHRUNK_LINES_SHOWN: Final = 60
"""The limit for a run that was shrunk, in which every step matters."""
NEXT_STATE: Final = "\n         "
"""Separates the states of several documents in a report."""
CHARACTERS_MAX: Final = 2_000
LONG_MS: Final = 3_600_000.0
"""The elapsed time from which log lines show days and hours instead of milliseconds."""


@dataclass(frozen=True, slots=True)
class Failure:
    """The description of a chaos run that failed.

    check: the name of the check, rule or handler that failed.
    what: the failure message.
    state: the state or view that failed a check.
    log: the events up to the failure, one per line.
    cause: the author's exception, if known.
    shrunk: a line that describes how far the run was shrunk, if it was.
    """

    seed: int
    check: str
    what: str
    state: str
    log: Sequence[str]
    cause: BaseException | None = None
    shrunk: str = ""


def moment(passed_ms: float) -> str:
    """Format the elapsed document time as the prefix of a log line."""
    if passed_ms < LONG_MS:
        return f"{passed_ms:7.0f} ms"
    days, seconds = divmod(int(passed_ms / 1000), 86_400)
    return f"{days:4} d {seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"


def state_line(position: Position | str, state: Any) -> str:
    """Format a document's position and state as one line."""
    return f"{position} {short(state)}"


def view_line(who: str, view: Any) -> str:
    """Format an actor's view as one line."""
    return f"{who} sees {short(view)}"


def short(value: Any) -> str:
    """Format a value as one line of JSON, truncated if it is long."""
    return cut(json.dumps(value, ensure_ascii=False, default=str), CHARACTERS_MAX)


def cut(text: str, characters_max: int) -> str:
    """Truncate a long string and append its full length."""
    return text if len(text) <= characters_max else f"{text[:characters_max]}… ({len(text)} characters)"


def in_one_line(text: str) -> str:
    """Condense a worker's error report to its first line and the last line of the traceback."""
    first, *others = text.splitlines()
    return f"{first} -> {others[-1]}" if others else first


def legible(value: Any, room: int = 90, indent: str = "") -> str:
    """Pretty-print a value as JSON, keeping each nested value on one line if it fits."""
    text = json.dumps(value, ensure_ascii=False, default=str)
    if len(text) <= room or not value or not isinstance(value, dict | list):
        return text
    deeper = f"{indent}  "
    names = (
        [f"{json.dumps(str(name), ensure_ascii=False)}: " for name in value] if isinstance(value, dict) else [""] * len(value)
    )
    parts = value.values() if isinstance(value, dict) else value
    lines = [f"{deeper}{name}{legible(part, room - 2, deeper)}" for name, part in zip(names, parts, strict=True)]
    begin, end = "{}" if isinstance(value, dict) else "[]"
    return "\n".join([begin, ",\n".join(lines), f"{indent}{end}"])


def shrunk_line(before: tuple[int, int], after: tuple[int, int], runs: int) -> str:
    """Describe how far a run was shrunk. `before` and `after` are its numbers of faults and steps."""
    drawn = f"{counted(before[0], 'fault')} and {counted(before[1], 'step')}"
    return f"shrunk from {drawn} to {after[0]} and {after[1]}, in {counted(runs, 'run')}"


def failure_text(failure: Failure, again: str, *, whole: bool = False) -> str:
    """Format the report of one failure.

    again: the command that reproduces it.
    whole: whether to include the complete log.
    """
    lines_max = SHRUNK_LINES_SHOWN if failure.shrunk else LINES_SHOWN
    shown = failure.log if whole else failure.log[-lines_max:]
    left_out = len(failure.log) - len(shown)
    lines = [f"seed {failure.seed} FAILED  {failure.check}: {failure.what}"]
    lines += [failure.shrunk] if failure.shrunk else []
    lines += [f"... {left_out} earlier lines"] if left_out else []
    lines += shown
    lines += [f"state    {failure.state}"] if failure.state else []
    return "\n".join([*lines, f"again    {again}"])
