"""How a node logs. Each line names its event and what it is about, so that programs need not read the text:

    _log.info("connected to %(peer)s (boot %(boot)d)", log_event("peer_connected", peer=node, boot=boot))

People get the text. With `log_format = "json"` a line is an object: `time`, `level`, `event`, `node`, what the event is about,
and `text`. The names of events are kept from release to release; texts change.

A node also remembers its last lines, for `moot support bundle`.

Invariant: what is remembered has no contents of documents. Errors that nobody expected may quote anything, so only their types
and the places in the code are kept, and of the lines of other packages only who wrote them.
"""

from __future__ import annotations

import itertools
import json
import logging
import traceback
from collections import deque
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, TextIO

from cluster.errors import ClusterError, shortened

TEXT: Final = "%(asctime)s %(levelname)-8s %(name)s: %(message)s"
REMEMBERED: Final = {logging.INFO: 1000, logging.WARNING: 500}
"""How many last lines are kept that are at least so severe: many of little importance must not replace a warning."""
TEXT_CHARACTERS_MAX: Final = 500
WRITTEN_CHARACTERS_MAX: Final = 32 * 1024
"""Of the text of a line, and of its traceback."""
OTHER: Final = "other"
"""The event of lines that other packages write."""


def log_event(name: str, **about: object) -> Mapping[str, object]:
    """What a line is about, for its text and for programs: `shard`, `peer` for another node, `request`, and so on."""
    return {"event": name, **about}


def named(trace: str) -> str:
    """The part of a text that names an error with the fields `request` and `trace`, if it has a trace."""
    return "error %(request)s of trace %(trace)s" if trace else "error %(request)s"


def _fields(record: logging.LogRecord) -> Mapping[str, object]:
    """What `log_event` gave; empty for lines of other packages."""
    return record.args if isinstance(record.args, Mapping) and "event" in record.args else {}


def _within_limit(value: object) -> object:
    return shortened(str(value), WRITTEN_CHARACTERS_MAX) if isinstance(value, str | BaseException) else value


class TextLines(logging.Formatter):
    """Lines for people."""

    def __init__(self) -> None:
        super().__init__(TEXT)

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Within the size limit."""
        return shortened(super().formatMessage(record), WRITTEN_CHARACTERS_MAX)

    def formatException(self, ei: Any) -> str:
        """Within the size limit."""
        return shortened(super().formatException(ei), WRITTEN_CHARACTERS_MAX)

    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:
        """With the time zone, so that the logs of all machines can be compared."""
        return datetime.fromtimestamp(record.created).astimezone().isoformat(timespec="milliseconds")


class JsonLines(TextLines):
    """Lines for programs. node: who writes them."""

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        """One object without line breaks."""
        return json.dumps(self.row(record), default=str, ensure_ascii=False)

    def row(self, record: logging.LogRecord) -> dict[str, Any]:
        """What the line has."""
        row = {
            "time": self.formatTime(record),
            "level": record.levelname.lower(),
            "event": OTHER,
            "node": self._node,
            **{name: _within_limit(value) for name, value in _fields(record).items()},
            "logger": record.name,
            "text": shortened(record.getMessage(), WRITTEN_CHARACTERS_MAX),
        }
        return row | {"error": self.formatException(record.exc_info)} if record.exc_info else row


class _DiscreetLines(JsonLines):
    """Lines that may leave the cluster."""

    def row(self, record: logging.LogRecord) -> dict[str, Any]:
        fields = {name: _discreet(value) for name, value in _fields(record).items()}
        told = {"exc_info": None, "args": fields, "msg": record.msg if fields else ""}
        row = super().row(logging.makeLogRecord({**vars(record), **told}))
        row["text"] = row["text"][:TEXT_CHARACTERS_MAX]
        if record.exc_info and record.exc_info[1] is not None:
            error = record.exc_info[1]
            places = [f"{each.filename}:{each.lineno} {each.name}" for each in traceback.extract_tb(error.__traceback__)]
            row["error"] = [*places, type(error).__name__]
        return row


def _discreet(argument: object) -> object:
    if isinstance(argument, BaseException) and not isinstance(argument, ClusterError | OSError):
        return type(argument).__name__
    return argument[:TEXT_CHARACTERS_MAX] if isinstance(argument, str) else argument


class _Remembered(logging.Handler):
    """Keeps the last lines of each level in REMEMBERED."""

    def __init__(self, node: str) -> None:
        super().__init__(min(REMEMBERED))
        self.setFormatter(_DiscreetLines(node))
        self._numbers = itertools.count()
        self._lines = {level: deque[tuple[int, str]](maxlen=count) for level, count in REMEMBERED.items()}

    def emit(self, record: logging.LogRecord) -> None:
        try:
            line = next(self._numbers), self.format(record)
        except Exception:
            self.handleError(record)
            return
        for level, lines in self._lines.items():
            if record.levelno >= level:
                lines.append(line)

    @property
    def lines(self) -> list[str]:
        """All that are kept, oldest first."""
        kept: set[tuple[int, str]] = set()
        return [line for _, line in sorted(kept.union(*self._lines.values()))]


def begin(stream: TextIO, *, node: str, level: str, form: str) -> None:
    """Log to a stream from now on. form: `text` or `json`."""
    written = logging.StreamHandler(stream)
    written.setFormatter(JsonLines(node) if form == "json" else TextLines())
    logging.basicConfig(handlers=[written, _Remembered(node)], level=level.upper())


def remembered() -> list[str]:
    """The last lines of this process, as JSON, oldest first."""
    return [line for handler in logging.root.handlers if isinstance(handler, _Remembered) for line in handler.lines]
