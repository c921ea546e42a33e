"""Makes stdin, stdout and stderr fit for commands, also where a terminal cannot show all text and where they are closed.

`ssh HOST "moot ... <&- >&- 2>&- &"` and some supervisors close them. Then the next file or socket gets their number, and
libraries that never close these numbers end the process.
"""

from __future__ import annotations

import codecs
import contextlib
import io
import os
import select
import signal
import sys
from collections.abc import Iterator
from typing import Final

NAMES: Final = ("stdin", "stdout", "stderr")
OUTPUTS: Final = (1, 2)
AS_JSON: Final = "as_json"


def prepare() -> None:
    """Must come before anything else opens a file."""
    for number, name in enumerate(NAMES):
        if getattr(sys, name) is None:
            descriptor = os.open(os.devnull, os.O_RDWR)
            if descriptor != number:
                os.dup2(descriptor, number)
                os.close(descriptor)
            setattr(sys, name, os.fdopen(number, "w" if number else "r", encoding="utf-8", closefd=False))
    codecs.register_error(AS_JSON, _escaped)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            # By lines, also into a pipe: else the log of a container lacks what functions with @worker print.
            stream.reconfigure(errors=AS_JSON, line_buffering=True)


def end_with_terminal() -> None:
    """Let a terminal that is closed, or a lost SSH connection, act as SIGTERM. Not under `nohup`."""
    terminals = [number for number in OUTPUTS if os.isatty(number)]

    def hung_up(*_: object) -> None:
        signal.signal(signal.SIGHUP, lambda *_: None)  # both the shell and the system tell it, and a second signal is impolite
        _silence(terminals)  # writing there fails now, which would end the command before it has cleaned up
        signal.raise_signal(signal.SIGTERM)

    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        signal.signal(signal.SIGHUP, hung_up)


@contextlib.contextmanager
def lost_if_refused() -> Iterator[None]:
    """For output of a command whose work matters more. The reader of a log may have ended, or its disk may be full."""
    try:
        yield
    except OSError:
        outputs = select.poll()
        for number in OUTPUTS:
            outputs.register(number, select.POLLOUT)
        _silence([number for number, events in outputs.poll(0) if events & (select.POLLERR | select.POLLHUP)])


def _silence(numbers: list[int]) -> None:
    """Let what is written to these files from now on go nowhere."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    for number in numbers:
        os.dup2(nowhere, number)
    os.close(nowhere)


def _escaped(error: UnicodeError) -> tuple[str, int]:
    """What the terminal cannot show, as JSON writes it. So JSON stays JSON."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    units = error.object[error.start : error.end].encode("utf-16-be", "surrogatepass")
    return "".join(f"\\u{units[at]:02x}{units[at + 1]:02x}" for at in range(0, len(units), 2)), error.end
