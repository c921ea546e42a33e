"""The interfaces of `moot bench features` that run in other processes: the CLI and the JavaScript client."""

from __future__ import annotations

import asyncio
import json
import os
import resource
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Final

from chaos.bench.features.interfaces import Interface, Json, Ran, Step, outline, revision_in
from chaos.bench.h2load import require
from chaos.bench.load import PRINCIPAL
from chaos.bench.measuring import RunFailed, exact_cpu_s
from cluster.foundation.import_alias import PACKAGE
from cluster.tools.projects.npm_package import write_package

LINE_BYTES_MAX: Final = 64 << 20
_AS: Final = ("--as", PRINCIPAL)


@asynccontextmanager
async def _started(folder: Path, *command: str) -> AsyncIterator[Process]:
    """Run a program with pipes, and kill it at the end of the block."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MOOT_")}
    environment["PYTHONPATH"] = str(Path(__file__).parents[3])
    process = await asyncio.create_subprocess_exec(
        *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, cwd=folder, env=environment, limit=LINE_BYTES_MAX
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
            await process.communicate()


async def _next_line(process: Process) -> Any:
    """Return the next line of a program's output as JSON. Raises RunFailed if the program has ended."""
    assert process.stdout is not None
    if line := await process.stdout.readline():
        return json.loads(line)
    _, errors = await process.communicate()
    raise RunFailed(f"the client exited with {process.returncode}: {errors.decode()[-600:]}")


def _count_documents(export: Path) -> int:
    return sum(json.loads(line)["type"] == "document" for line in export.read_bytes().splitlines())


class Cli(Interface):
    """The `moot` command. Its time includes the start of the process."""

    starts_processes = True
    _watching: Process | None = None

    def _command(self, *words: str) -> tuple[str, ...]:
        return (sys.executable, "-m", PACKAGE, *words, "--json", "--address", self._address)

    async def _moot(self, *words: str, given: Json | None = None) -> Any:
        async with _started(self._folder, *self._command(*words)) as process:
            output, errors = await process.communicate(b"" if given is None else json.dumps(given).encode())
        if process.returncode:
            raise RunFailed(
                f"`moot {' '.join(words[:2])}` exited with {process.returncode}: {(output + errors).decode()[-600:]}"
            )
        return json.loads(output)

    def cpu_s(self) -> float:
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return ended.ru_utime + ended.ru_stime + (exact_cpu_s(self._watching.pid) if self._watching else 0)

    async def close_streams(self) -> None:
        await super().close_streams()
        self._watching = None

    async def create(self, space: str, key: str, content: Json) -> None:
        await self._moot("doc", "create", f"{space}/{key}", "-", *_AS, given=content)

    async def send(self, space: str, key: str, channel: str, payload: Json) -> None:
        await self._moot("doc", "send", f"{space}/{key}", channel, "-", *_AS, given=payload)

    async def read(self, space: str, key: str) -> list[int]:
        return outline((await self._moot("doc", "read", f"{space}/{key}", *_AS))["view"])

    async def watch(self, space: str, key: str) -> None:
        command = self._command("doc", "watch", f"{space}/{key}", *_AS)
        self._watching = await self._streams.enter_async_context(_started(self._folder, *command))

    async def see(self) -> Any:
        assert self._watching is not None
        update = await _next_line(self._watching)
        return revision_in(update.get("view"), update.get("patch"))

    async def find(self, space: str, start: int, limit: int) -> list[str]:
        page = await self._moot("space", "find", space, "Board.queue", f"--start={start}", f"--limit={limit}", *_AS)
        return [row["document"] for row in page["rows"]]

    async def answer(self, space: str, key: str, value: str) -> Any:
        return (await self._moot("doc", "answer", f"{space}/{key}", json.dumps(value), *_AS))["request"]

    async def import_rows(self, space: str, path: str) -> None:
        await self._moot("space", "import", space, path, *_AS)

    async def export(self, space: str, path: str) -> int:
        await self._moot("space", "export", space, path)
        return _count_documents(Path(path))

    async def deploy(self, space: str, path: str) -> None:
        await self._moot("space", "deploy", space, path)


class JavaScript(Interface):
    """The JavaScript client in Node.js. client.mjs has its verbs, and times each script."""

    @classmethod
    def offers(cls, verb: str) -> bool:
        return f"  async {verb}(" in Path(__file__).with_name("client.mjs").read_text(encoding="utf-8")

    async def open(self, exits: AsyncExitStack) -> None:
        package = self._folder / "moot-client"
        write_package(package)
        # Node.js 20 needs the option for the WebSocket that later versions have by default.
        node = (require("node", "nodejs"), "--experimental-websocket", str(Path(__file__).with_name("client.mjs")))
        self._process = await exits.enter_async_context(
            _started(self._folder, *node, package.as_uri(), self._address, PRINCIPAL)
        )

    async def close_streams(self) -> None:
        await self.run([Step("closeStreams", ())])

    async def run(self, steps: Sequence[Step]) -> Ran:
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps([step[:2] for step in steps]).encode() + b"\n")
        return Ran(*await _next_line(self._process))
