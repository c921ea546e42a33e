"""Prints docs/authoring/javascript-client.md, the reference for everything that the npm package exports.

    python -m docs.generators.javascript > docs/authoring/javascript-client.md

declarations.js reads the type declarations with the TypeScript compiler, so first run `npm ci` in this directory.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

from cluster.tools.projects.npm_package import write_package

HERE: Final = Path(__file__).parent
_HEAD: Final = """\
# JavaScript reference

This page describes the exports of the [npm package](frameworks.md#typescript-and-vite) `moot-client`. Nodes also serve its main
entry point as `/-/moot.js`. The signatures omit generic types, which your editor shows. A `?` marks what is optional."""
_ENTRY_POINTS: Final = {
    "moot-client": "The client, for [web pages](browser.md) and [Node.js](clients.md#nodejs)",
    "moot-client/react": "The hooks for [React](frameworks.md#react-and-svelte)",
    "moot-client/vite": "The plugin for [Vite](frameworks.md#typescript-and-vite)",
    "moot-client/backend": "[Feeds](queries.md) and [page tokens](backends.md#give-a-page-its-token), in Node.js",
    "moot-client/worker": "[Workers](asking.md#workers-in-typescript) that answer asks, in Node.js",
    "moot-client/yjs": "The provider that connects a [Yjs editor](yjs.md#connect-an-editor)",
    "moot-client/yjs/backend": "Functions that read, edit and restore [Yjs documents](yjs.md), in Node.js",
    "moot-client/yjs/worker": "The [compactor](yjs.md#run-the-compactor) of Yjs documents",
    "moot-client/yjs/document": "The parts of a [Yjs document](yjs.md#declare-the-document) in TypeScript",
    "moot-client/ai": "The transport that connects the AI SDK to a [chat](ai-chat.md)",
    "moot-client/ai/react": "The React hook for a [chat page](ai-chat.md#the-page)",
    "moot-client/ai/worker": "The function with which a worker [streams a reply](ai-chat.md#the-worker)",
    "moot-client/ai/document": "The parts of a [chat document](ai-chat.md#the-document) in TypeScript",
    "moot-client/document": "The library for [documents in TypeScript](typescript.md)",
    "moot-client/test": "The test kit for [documents in TypeScript](typescript.md)",
}
_FIRST: Final = (
    *("connect", "moot", "simulate", "Options", "Client", "LiveDocument", "Refused"),
    *("feed", "worker", "WorkerOptions", "MootProvider", "mootTransport", "MootTransport", "replyWith"),
    *("document", "Document", "Ctx"),
)
"""The names that lead their sections. The others follow in source order."""


class Item(msgspec.Struct):
    """An export or one of its members, as declarations.js describes it."""

    name: str
    signatures: list[str]
    paragraphs: list[str]
    bases: list[str]
    members: list[Item]
    is_constant: bool


def exports() -> dict[str, list[Item]]:
    """Return the package's exports by entry point."""
    with TemporaryDirectory() as folder:
        write_package(Path(folder))
        output = subprocess.check_output(["node", HERE / "declarations.js", folder], timeout=60)
    return msgspec.json.decode(output, type=dict[str, list[Item]])


def page(exported: dict[str, list[Item]]) -> str:
    """Return docs/authoring/javascript-client.md as Markdown."""
    rows = [(f"[`{entry}`](#{entry.replace('/', '')})", purpose) for entry, purpose in _ENTRY_POINTS.items()]
    blocks = [_HEAD, _table("Entry point", rows)]
    for entry, purpose in _ENTRY_POINTS.items():
        blocks += [f"## {entry}", f"{purpose}."]
        items = sorted(exported[entry], key=lambda item: (*_FIRST, item.name).index(item.name))
        constants = [item for item in items if item.is_constant and not item.members]
        blocks += _members("Constant", constants)
        blocks += [block for item in items if item not in constants for block in _section(item)]
    return re.sub(r"\bdocs/([\w/-]+\.md)", _link, "\n\n".join(blocks)) + "\n"


def _section(item: Item) -> Iterator[str]:
    yield f"### {item.name}"
    if item.signatures and not item.is_constant:
        yield "\n".join(("```text", *item.signatures, "```"))
    yield from item.paragraphs
    yield from (f"Extends `{base}`." for base in item.bases)
    yield from _members("Member", item.members)


def _members(title: str, items: list[Item]) -> Iterator[str]:
    """Yield a table of the items that have a description, and a sentence that lists the others."""
    rows = [("<br>".join(_spans(item)), "<br>".join(item.paragraphs)) for item in items if item.paragraphs]
    if rows:
        yield _table(title, rows)
    if others := [span for item in items if not item.paragraphs for span in _spans(item)]:
        yield f"{'Other members' if rows else 'Members'}: {', '.join(others)}."


def _spans(item: Item) -> list[str]:
    """Return the distinct signatures as code spans. A span cannot hold the backticks of a template literal type."""
    return list(dict.fromkeys(f"`{re.sub('`.*?`', 'string', signature)}`" for signature in item.signatures))


def _table(title: str, rows: list[tuple[str, str]]) -> str:
    lines = (" | ".join(cell.replace("|", r"\|") for cell in row) for row in rows)
    return "\n".join((f"| {title} | Description |", "|---|---|", *(f"| {line} |" for line in lines)))


def _link(path: re.Match[str]) -> str:
    """Turn the path of a page in a doc comment into a link with the page's title."""
    title = (HERE.parent / path[1]).read_text().partition("\n")[0].removeprefix("# ")
    return f"[{title}]({f'../{path[1]}'.removeprefix('../authoring/')})"


if __name__ == "__main__":
    print(page(exports()), end="")
