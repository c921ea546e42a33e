"""Runs a project's TypeScript worker functions in Node.js, for `moot worker` and `moot dev`.

The child process is cluster/workers/js/main.js, in the project's copy of `moot-client`. It asks for credentials over a socket,
so that tokens are renewed and never appear in its arguments or environment. It exits when that socket closes.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import socket
import subprocess
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from cluster.documents.typescript.installed import find_package
from cluster.errors import ClusterError, InvalidBundle
from cluster.foundation.command_errors import WrongUsage

FILE: Final = "workers.ts"
SOURCES: Final = (".ts", ".tsx", ".mts", ".cts", ".js", ".jsx", ".mjs", ".cjs", ".json")
"""The suffixes of the files that it may import."""
PACKAGE_RELEASE_MIN: Final = (0, 8)
"""The oldest `moot-client` whose workers this release can start."""
RESTART_S: Final = 1.0
STOP_S: Final = 28.0
"""How long the process may take to stop. It gives running functions 25 seconds."""
LINE_BYTES_MAX: Final = 16 * 1024 * 1024


def typescript_workers(path: Path) -> Path | None:
    """Return `path` if it is a TypeScript file, or the workers.ts in a directory, or None."""
    file = path / FILE if path.is_dir() else path
    return file if file.suffix == ".ts" and file.is_file() else None


@dataclass(frozen=True, slots=True)
class NodeWorkers:
    """The worker functions of one TypeScript file, and the process that runs them.

    access: returns the options of the JavaScript client's `connect` for a principal, with the current token as a string.
    loaded: called with the principal of each function, by function name.
    report: called with a message for each failure.
    stdout: the file descriptor for what the functions print.
    """

    file: Path
    spaces: Sequence[str]
    concurrency: int
    access: Callable[[str], Awaitable[Mapping[str, Any]]]
    loaded: Callable[[Mapping[str, str]], None]
    report: Callable[[str], None]
    stdout: int = 1

    async def run(self, stop: asyncio.Event) -> None:
        """Run the functions until `stop` is set and they have finished. A process that crashes is replaced.

        Raises WrongUsage if they cannot run.
        """
        while not stop.is_set():
            code = await self._run_process(stop)
            if not stop.is_set():
                self.report(f"the process of {self.file.name} ended with exit code {code}, and is restarted")
                await asyncio.sleep(RESTART_S)

    def _command(self, channel: int) -> list[str]:
        file = self.file.resolve()
        if shutil.which("node") is None:
            raise WrongUsage(f"{self.file} requires Node.js 20, but `node` was not found")
        try:
            scripts = find_package(file.parent, PACKAGE_RELEASE_MIN) / "worker"
        except InvalidBundle as error:
            raise WrongUsage(error.message, state=f"no function of {self.file.name} runs") from None
        settings = {"channel": channel, "file": str(file), "spaces": list(self.spaces), "concurrency": self.concurrency}
        preload = (scripts / "preload.js").as_uri()
        return ["node", "--enable-source-maps", f"--import={preload}", str(scripts / "main.js"), json.dumps(settings)]

    async def _run_process(self, stop: asyncio.Event) -> int:
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=ours, limit=LINE_BYTES_MAX)
        with contextlib.closing(writer), theirs:
            process = await asyncio.create_subprocess_exec(
                *self._command(theirs.fileno()),
                stdin=subprocess.DEVNULL,
                stdout=self.stdout,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # only the parent receives Ctrl-C
            )
            theirs.close()

            async def stop_process() -> None:
                await stop.wait()
                writer.write(b'{"stop":true}\n')
                await asyncio.sleep(STOP_S)
                process.kill()

            stopping = asyncio.ensure_future(stop_process())
            try:
                with contextlib.suppress(ConnectionError):  # the process died with unread input
                    async for line in reader:
                        if line.endswith(b"\n"):
                            await self._take(json.loads(line), writer)
                return await process.wait()
            finally:
                stopping.cancel()
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()

    async def _take(self, message: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        match message:
            case {"principal": principal}:
                try:
                    reply = await self.access(principal)
                except ClusterError as error:
                    reply = {"error": error.message}
                writer.write(json.dumps(reply).encode() + b"\n")
            case {"functions": functions}:
                self.loaded(functions)
            case {"failed": text}:
                self.report(text)
            case {"fatal": text}:
                raise WrongUsage(text, state=f"no function of {self.file.name} runs")
