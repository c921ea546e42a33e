"""Runs the `moot` commands of a drill as subprocesses, and prints them with their output."""

from __future__ import annotations

import os
import shlex
import signal
import tempfile
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from chaos.live.drill.writers import DrillFailed
from chaos.live.processes import until
from cluster.tools.local.launcher import LAUNCHER
from cluster.tools.local.local_cluster import environment_of_children


class Terminal:
    """The operator's terminal in a recovery drill. It runs the `moot` commands for a recovery, or prompts the user to run them.

    tell: prints one line.
    manual: whether the user types those commands.
    addresses: the nodes that the commands connect to.
    """

    def __init__(self, folder: Path, tell: Callable[[str], None], *, manual: bool) -> None:
        self._folder = folder
        self._manual = manual
        self.tell = tell
        self.addresses: Sequence[str] = ()

    async def repair(self, *commands: str) -> None:
        """Run the commands of a repair, or prompt the user to run them. Raises DrillFailed."""
        if self._manual:
            self.tell("Your turn. Type this in another terminal:")
            for line in (f"export MOOT_ADDRESS={','.join(self.addresses)}", *commands):
                self.tell(f"    {line}")
            return
        for command in commands:
            await self.run(command)

    async def run(self, command: str, codes: Collection[int] = (0,)) -> None:
        """Run a `moot` command line. Raises DrillFailed if the exit code is not in `codes`, and NotReached if it hangs."""
        self.tell(f"$ {command}")
        environment = environment_of_children() | {"MOOT_ADDRESS": ",".join(self.addresses)}
        with tempfile.TemporaryFile("w+") as output, tempfile.TemporaryFile() as no_input:
            files = no_input.fileno(), output.fileno(), output.fileno()
            child = LAUNCHER.start(shlex.split(command)[1:], self._folder, environment, *files)

            async def has_ended() -> bool:
                return child.poll() is not None

            try:
                await until(has_ended, f"`{command}` ends")
            finally:
                if (code := child.poll()) is None:
                    os.kill(child.pid, signal.SIGKILL)
                output.seek(0)
                for line in output:
                    self.tell(f"  {line}".rstrip())
        if code not in codes:
            raise DrillFailed(f"`{command}` failed with exit code {code}")
