"""Pages that a browser keeps open while their project changes."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.router.server import Gateway
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.live_backend import DevelopmentBackend
from tests.project.code_blocks import ROOT, blocks
from tests.tools.devserver.serving import Page

MANUAL = ROOT / "docs" / "authoring" / "browser.md"
NOTES = Path(__file__).with_name("notes")
COUNT = "document.querySelector('output')?.textContent"


def clicks(folder: Path) -> Path:
    """The package of the manual."""
    package = folder / "clicks"
    (package / "static").mkdir(parents=True)
    (package / "__init__.py").write_text(blocks(MANUAL, "python")[0])
    (package / "static" / "page.js").write_text(blocks(MANUAL, "javascript")[0])
    return package


def address(server: Page, who: str) -> str:
    return f"http://127.0.0.1:{server.port}/dev/main/?as={who}"


SOURCE = """
from moot import Command, Document, Record, Tally, Text, anyone, field, on

class Splice(Record):
    at: int
    delete: int
    insert: str

class Sheet(Document):
    gate = anyone
    body: Text = field.public("")
    likes: Tally = field.public(add=anyone)

    @on.message
    def edit(self, ctx: Command, patches: list[Splice], base: int) -> None:
        self.body.edit([(each.at, each.delete, each.insert) for each in patches], base=base)

    @on.message
    def sign(self, ctx: Command) -> None:
        self.body = "signed"

    @on.delete
    def remove(self, ctx: Command) -> bool:
        return True
"""
PAGE = """(async () => {
  window.WebSocket = class extends WebSocket {
    constructor(...given) {
      if (sessionStorage.isCut) throw new Error("no network");
      super(...given);
    }
  };
  window.client = (await import("/-/moot.js")).connect({ principal: "ann@acme", offline: true });
  window.sheet = client.document("dev/a");
  window.cut = () => ((sessionStorage.isCut = "yes"), client.link && client.lost(client.link));
  window.mend = () => (delete sessionStorage.isCut, client.dial());
  const end = (write) => write.then(() => "ran", (error) => `${error.reason} ${error.applied}`);
  window.ends = (...writes) => Promise.all(writes.map(end));
})()"""


@asynccontextmanager
async def serving_sheets(folder: Path) -> AsyncIterator[tuple[DevelopmentNode, str]]:
    """A node that runs `SOURCE`, and the address of its gateway."""
    source = folder / "sheet.py"
    source.write_text(SOURCE)
    node = DevelopmentNode(source, lambda: time.time_ns() // 1_000_000, seed=1)
    node.look_at_files()
    gateway = Gateway(DevelopmentBackend(node, lambda: None))
    try:
        yield node, f"127.0.0.1:{await gateway.start()}"
    finally:
        await gateway.stop(grace_ms=0)
