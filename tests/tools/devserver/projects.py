"""Project files for the tests of the development server."""

from __future__ import annotations

import base64
from pathlib import Path

from cluster.foundation.session.operations import Kind
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.rpc.calls import ClusterAccess, NodeRoute
from tests.cli.scripted import ScriptedNode


def places_of(nodes: list[ScriptedNode]) -> list[NodeRoute]:
    return ClusterAccess([node.address for node in nodes], lambda who: {"principal": "olga@staff"}).routes


HEAD = "from cluster import Command, Document, anyone, field, on\n"


def document(name: str) -> str:
    return f"""
class {name}(Document):
    gate = anyone
    count: int = field.public(0)

    @on.message
    def add(self, ctx: Command) -> int:
        self.count += 1
        return self.count
"""


def save(path: Path, *names: str) -> None:
    path.write_text(HEAD + "".join(map(document, names)))


WIKI = """
class Search(Document, on_missing="create"):
    gate = anyone

    @on.message
    def put(self, ctx: Command, words: list[str]) -> None:
        pass


class Page(Document, space="wiki", page="static/index.html"):
    gate = anyone

    @on.message
    def rename(self, ctx: Command, title: str) -> None:
        ctx.send(Search.put, "all", [word.lower() for word in title.split()], on_missing="create")
"""


def write_wiki(folder: Path, description: str) -> None:
    """Write a project whose second class has the page, and sends to the first."""
    (folder / "wiki/static").mkdir(parents=True, exist_ok=True)
    (folder / "wiki/static/index.html").write_text("<p>Hello</p>")
    (folder / "wiki/__init__.py").write_text(f"{HEAD}{WIKI}# {folder}\n")  # equal code would share its loaded modules
    (folder / "pyproject.toml").write_text(f"[tool.moot]\n{description}")


def add(node: DevelopmentNode, space: str) -> int:
    """How often this was called for the document `main` of a space."""
    main = node.document(space, "main")
    if node.position(main).index == 0:
        node.reply(*node.submit("ann", main, Kind.CREATE, "", b"{}"))
    answer = node.reply(*node.submit("ann", main, Kind.SEND, "add", b"{}"))
    assert answer is not None
    return int(answer["answer"])


ERRANDS = Path(__file__).with_name("errands.py")
PIXEL = base64.b64decode("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==")
ROOM = """
from cluster import Command, Document, anyone, field, on


class Room(Document, on_missing="create"):
    gate = anyone
    size: int = field.public()

    @on.construct
    def open(self, ctx: Command, size: int = 2) -> None:
        self.size = size
"""
