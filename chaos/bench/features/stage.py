"""The spaces on which `moot bench features` runs, and their code."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Final

from chaos.bench.features import inputs
from chaos.bench.features.inputs import SIZES, Size
from chaos.bench.typescript import build_typescript
from chaos.live.processes import LiveCluster
from cluster.client import Client

CREATIONS_IN_FLIGHT: Final = 50


@dataclass(frozen=True, slots=True)
class Language:
    """The source of the ticket in one language, and the texts that make variants of it.

    version: the declaration of the version, with a placeholder for its number.
    anchor: the text before which the upgrade hook and further handlers are inserted.
    """

    file: str
    version: str
    anchor: str
    hook: str
    handler: str


LANGUAGES: Final = {
    "python": Language(
        "ticket.py",
        "version=%d",
        "    @read.export\n",
        "    @on.upgrade(since=1)\n    def leave_first(self, ctx: Command) -> None:\n"
        "        for comment in self.comments:\n            comment.votes += 1\n        self.revision += 1\n\n",
        "    @on.message\n    def tag%(name)s(self, ctx: Command, word: str) -> None:\n"
        "        if word not in self.body.split():\n            self.body += f' %(name)s:{word}'\n\n",
    ),
    "typescript": Language(
        "ticket.ts",
        "version: %d",
        "export const summary",
        "export const leaveFirst = ticket.upgrade(1, { run(doc) {\n"
        "  for (const comment of doc.comments) comment.votes += 1;\n  doc.revision += 1;\n} });\n",
        "export const tag%(name)s = ticket.message({ args: { word: str }, run(doc, _ctx, { word }) {\n"
        "  if (!doc.body.split(' ').includes(word)) doc.body += ` %(name)s:${word}`;\n} });\n",
    ),
}


class Stage:
    """The spaces of one language in a cluster."""

    def __init__(self, folder: Path, language: str, live: LiveCluster, client: Client) -> None:
        self._folder = folder
        self._language = language
        self._live = live
        self._client = client
        self._numbers = count()
        self._versions: dict[int, Path] = {}
        self._filled: dict[int, str] = {}

    def new_name(self) -> str:
        """Return an unused name for a space or a key."""
        return f"{self._language}{next(self._numbers)}"

    def new_path(self) -> Path:
        """Return an unused path."""
        return self._folder / self.new_name()

    def build(self, version: int, handlers: int = 0) -> Path:
        """Write and build the code, and return the path to deploy. Further handlers have new names, so no cache has them."""
        language = LANGUAGES[self._language]
        added = [language.handler % {"name": self.new_name()} for _ in range(handlers)]
        if version > 1:
            added.append(language.hook)
        source = Path(__file__).with_name(language.file).read_text(encoding="utf-8")
        source = source.replace(language.version % 1, language.version % version)
        source = source.replace(language.anchor, "".join(added) + language.anchor)

        folder = self.new_path()
        folder.mkdir()
        if self._language == "python":
            (folder / language.file).write_text(source, encoding="utf-8")
            return folder / language.file
        package = {"type": "module", "moot": {"document": language.file}}
        build_typescript(folder, {"package.json": json.dumps(package).encode(), language.file: source.encode()})
        return folder

    async def deploy(self, space: str, version: int) -> None:
        """Deploy a version of the ticket. Version 2 has an upgrade hook, which changes every comment and the revision."""
        if version not in self._versions:
            self._versions[version] = await asyncio.to_thread(self.build, version)
        await self._live.deploy(space, self._versions[version])

    async def new_space(self, keys: Sequence[str] = (), size: Size = SIZES["small"]) -> str:
        """Deploy version 1 to a new space, and create these tickets in it."""
        space = self.new_name()
        await self.deploy(space, 1)
        numbered = list(enumerate(keys))
        for at in range(0, len(keys), CREATIONS_IN_FLIGHT):
            part = numbered[at : at + CREATIONS_IN_FLIGHT]
            await asyncio.gather(*(self._client.create(space, key, inputs.ticket(size, number)) for number, key in part))
        return space

    async def shared_space(self, documents: int = 0) -> str:
        """Return the one space that starts with this many small tickets."""
        if documents not in self._filled:
            self._filled[documents] = await self.new_space(keys_of(documents))
        return self._filled[documents]


def keys_of(documents: int) -> list[str]:
    """The keys of the first tickets of a space."""
    return [f"ticket-{number}" for number in range(documents)]
