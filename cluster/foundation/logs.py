"""Structured logging for a node. Each log line has an event name and fields, so that programs need not parse its text:

    _log.info("connected to %(peer)s (boot %(boot)d)", log_event("peer_connected", peer=node, boot=boot))

The default format is plain text. With `log_format = "json"`, each line is an object with `time`, `level`, `event`, `node`, the
event's fields, and `text`. Event names are stable across releases, but the text may change.

A node also buffers its most recent log lines for `moot support bundle`.

Invariant: buffered lines contain no document contents. An unexpected exception may quote anything, so only its type and stack
frames are kept. For lines from other packages, the message text is dropped.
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
from cluster.foundation.humanize import visible

TEXT: Final = "%(asctime)s %(levelname)-8s %(name)s: %(message)s"
REMEMBERED: Final = {logging.INFO: 1000, logging.WARNING: 500}
"""The number of recent lines buffered at or above each level. Separate buffers keep info lines from evicting warnings."""
TEXT_CHARACTERS_MAX: Final = 500
WRITTEN_CHARACTERS_MAX: Final = 32 * 1024
"""The size limit for a line's text, and separately for its traceback."""
OTHER: Final = "other"
"""The event name of lines that other packages log."""


def log_event(name: str, **about: object) -> Mapping[str, object]:
    """Build the logging argument for an event. Typical fields are `shard`, `peer` (another node) and `request`."""
    return {"event": name, **about}


def error_format(trace: str) -> str:
    """Return the format string that identifies an error by its `request` field and, if it has a trace, its `trace` field."""
    return "error %(request)s of trace %(trace)s" if trace else "error %(request)s"


def _fields(record: logging.LogRecord) -> Mapping[str, object]:
    """Return the fields from `log_event`; empty for lines from other packages."""
    return record.args if isinstance(record.args, Mapping) and "event" in record.args else {}


def _within_limit(value: object) -> object:
    return shortened(str(value), WRITTEN_CHARACTERS_MAX) if isinstance(value, str | BaseException) else value


class TextFormatter(logging.Formatter):
    """A formatter for human-readable log lines.

    node: a name to include in every line, or empty.
    """

    def __init__(self, node: str = "") -> None:
        super().__init__(TEXT.replace("%(name)s", f"[{node}] %(name)s") if node else TEXT)

    def format(self, record: logging.LogRecord) -> str:
        """Format the record with its further lines indented, so that an error that quotes a user cannot forge a record."""
        return visible(super().format(record)).replace("\n", "\n    ")

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Format the message and truncate it to the size limit."""
        return shortened(super().formatMessage(record), WRITTEN_CHARACTERS_MAX)

    def formatException(self, ei: Any) -> str:
        """Format the traceback and truncate it to the size limit."""
        return shortened(super().formatException(ei), WRITTEN_CHARACTERS_MAX)

    def formatTime(self, record: logging.LogRecord, datefmt: str | None = None) -> str:
        """Format the time with its UTC offset, so that logs from different machines can be compared."""
        return datetime.fromtimestamp(record.created).astimezone().isoformat(timespec="milliseconds")


class JsonFormatter(TextFormatter):
    """A formatter that writes each log line as a JSON object.

    node: the name of the node, which is included in every line.
    """

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        """Format the record as a single line of JSON."""
        return json.dumps(self.row(record), default=str, ensure_ascii=False)

    def row(self, record: logging.LogRecord) -> dict[str, Any]:
        """Return the record as a dict, ready for JSON encoding."""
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


class _RedactingFormatter(JsonFormatter):
    """A JSON log formatter that redacts anything that may contain document contents, for use in support bundles."""

    def row(self, record: logging.LogRecord) -> dict[str, Any]:
        fields = {name: _discreet(value) for name, value in _fields(record).items()}
        overrides = {"exc_info": None, "args": fields, "msg": record.msg if fields else ""}
        row = super().row(logging.makeLogRecord({**vars(record), **overrides}))
        row["text"] = row["text"][:TEXT_CHARACTERS_MAX]
        if record.exc_info and record.exc_info[1] is not None:
            error = record.exc_info[1]
            frames = [f"{each.filename}:{each.lineno} {each.name}" for each in traceback.extract_tb(error.__traceback__)]
            row["error"] = [*frames, type(error).__name__]
        return row


def _discreet(argument: object) -> object:
    if isinstance(argument, BaseException) and not isinstance(argument, ClusterError | OSError):
        return type(argument).__name__
    return argument[:TEXT_CHARACTERS_MAX] if isinstance(argument, str) else argument


class _RingBufferHandler(logging.Handler):
    """A log handler that keeps recent lines in one ring buffer for each level in REMEMBERED."""

    def __init__(self, node: str) -> None:
        super().__init__(min(REMEMBERED))
        self.setFormatter(_RedactingFormatter(node))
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
        """All buffered lines, oldest first."""
        kept: set[tuple[int, str]] = set()
        return [line for _, line in sorted(kept.union(*self._lines.values()))]


def begin(stream: TextIO, *, node: str, level: str, form: str, shared: bool = False) -> None:
    """Configure logging to a stream. `form` is `text` or `json`. If nodes share the stream, text lines name the node too."""
    written = logging.StreamHandler(stream)
    written.setFormatter(JsonFormatter(node) if form == "json" else TextFormatter(node if shared else ""))
    logging.basicConfig(handlers=[written, _RingBufferHandler(node)], level=level.upper())


def buffered_lines() -> list[str]:
    """Return the buffered log lines of this process as JSON, oldest first."""
    return [line for handler in logging.root.handlers if isinstance(handler, _RingBufferHandler) for line in handler.lines]
