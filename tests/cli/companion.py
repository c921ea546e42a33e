"""Runs `moot` commands in a companion process, for tests whose node runs in the test's own process.

A process has one meter, so a command that loads or replays document code cannot share a process with a node. Companions are
reused, because starting an interpreter takes longer than most commands.
"""

from __future__ import annotations

import asyncio
import atexit
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from traceback import format_exc
from typing import Any
from unittest.mock import patch

from tests.cli.terminal import ROOT, Finished, called, environment, patience


class _Companion:
    """A process that runs one command at a time."""

    def __init__(self) -> None:
        self.pipe, other_end = Pipe()
        with other_end:
            command = [sys.executable, "-m", __name__, str(other_end.fileno())]
            self.process = subprocess.Popen(command, cwd=ROOT, env=environment(), pass_fds=[other_end.fileno()])
        atexit.register(self.close)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.pipe.close()


_idle: list[_Companion] = []


async def called_apart(*arguments: str, cwd: Path, patches: Mapping[str, Any] | None = None, **variables: str) -> Finished:
    """Run `moot ARGUMENTS` in a companion process, with `patience`.

    patches: values that replace those at these dotted names during the command. They must be picklable.
    """
    _idle[:] = [each for each in _idle if each.process.poll() is None]  # a test's timeout kills the processes that it started
    companion = _idle.pop() if _idle else _Companion()
    companion.pipe.send((arguments, cwd, patches or {}, variables))
    answer = await asyncio.to_thread(companion.pipe.recv)
    _idle.append(companion)
    assert isinstance(answer, Finished), answer
    return answer


def _run(arguments: tuple[str, ...], cwd: Path, patches: Mapping[str, Any], variables: Mapping[str, str]) -> Finished | str:
    """Run a command, and return its result or the traceback of its exception."""
    try:
        with ExitStack() as stack:
            stack.enter_context(patience())
            for name, value in patches.items():
                stack.enter_context(patch(name, value))
            return called(*arguments, cwd=cwd, **variables)
    except Exception:
        return format_exc()


if __name__ == "__main__":
    with Connection(int(sys.argv[1])) as pipe, suppress(EOFError):
        while True:
            pipe.send(_run(*pipe.recv()))
