"""Prepares stdin, stdout and stderr, which may be closed or unable to encode all text.

`ssh HOST "moot ... <&- >&- 2>&- &"` and some supervisors close them. The next file or socket then reuses a standard descriptor,
and libraries that refuse to close those descriptors abort the process.
"""

from __future__ import annotations

import codecs
import io
import os
import signal
import sys
from typing import Final

NAMES: Final = ("stdin", "stdout", "stderr")
OUTPUTS: Final = (1, 2)
AS_JSON: Final = "as_json"


def prepare() -> None:
    """Reopen closed standard streams and configure their encoding. Must be called before any file is opened."""
    for number, name in enumerate(NAMES):
        if getattr(sys, name) is None:
            descriptor = os.open(os.devnull, os.O_RDWR)
            if descriptor != number:
                os.dup2(descriptor, number)
                os.close(descriptor)
            setattr(sys, name, os.fdopen(number, "w" if number else "r", encoding="utf-8", closefd=False))
    codecs.register_error(AS_JSON, _escape_unencodable)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            # Line-buffer pipes too. Otherwise the output of @worker functions would be missing from a container's log.
            stream.reconfigure(errors=AS_JSON, line_buffering=True)


def end_with_terminal() -> None:
    """Treat a terminal hangup, such as a lost SSH connection, as SIGTERM, except under `nohup`."""
    terminals = [number for number in OUTPUTS if os.isatty(number)]

    def hung_up(*_: object) -> None:
        # the shell and the kernel both send it, and a second signal forces an exit
        signal.signal(signal.SIGHUP, lambda *_: None)
        _silence(terminals)  # writes would now fail and abort the command before it cleans up
        signal.raise_signal(signal.SIGTERM)

    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        signal.signal(signal.SIGHUP, hung_up)


def outlive_hangups() -> None:
    """Ignore SIGHUP unless a standard stream is a terminal. Services get it from log rotation and certificate hooks."""
    if not any(map(os.isatty, range(len(NAMES)))):
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # unlike a handler, this also protects children while they start


def _silence(numbers: list[int]) -> None:
    """Redirect these file descriptors to /dev/null."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    for number in numbers:
        os.dup2(nowhere, number)
    os.close(nowhere)


def _escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    """Replace unencodable characters with JSON escapes, so that JSON output stays valid."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    units = error.object[error.start : error.end].encode("utf-16-be", "surrogatepass")
    return "".join(f"\\u{units[at]:02x}{units[at + 1]:02x}" for at in range(0, len(units), 2)), error.end
