"""Finds documents by a prefix of their keys, and text in their current state, including private fields."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from typing import Any, Final

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Program
from cluster.errors import PermissionDenied, UnknownDocument
from cluster.ids import DocumentId, Position, check_key, check_space
from cluster.tools.admin.history import Ask, current_record, inspect_document
from cluster.tools.dashboard.holders import Holders
from cluster.tools.rpc.calls import NodeRoute, ask_documents
from cluster.tools.rpc.rows import Row

DOCUMENTS_PER_PAGE: Final = 100
AROUND: Final = 30
"""The number of context characters shown before and after a match."""


class Finder:
    """The listing and the text search of documents.

    running: held while document code runs.
    """

    def __init__(self, holders: Holders, running: asyncio.Lock) -> None:
        self._holders = holders
        self._running = running
        self._program: Program | None = None
        """The code of the last document that was searched. The others of its space usually run the same."""

    async def page(self, route: NodeRoute, space: str, prefix: str, token: str) -> Row:
        """Return a page of the `documents` whose keys have a prefix, and the `token` of the next page. Raises ClusterError.

        The first page has an empty token, and so has the one after the last. Pages follow the order of shards, so the key that
        equals the prefix is looked up separately, to list it first.
        """
        check_space(space)
        exact = await self._look_up(DocumentId(space, prefix)) if prefix else {}
        first = {} if token else exact

        others: dict[str, Any] = {}
        while len(others) < DOCUMENTS_PER_PAGE:
            size = DOCUMENTS_PER_PAGE - len(others)
            page = await ask_documents(route, "List", space=space, key_prefix=prefix, page_size=size, page_token=token)
            others |= {each.document.key: each.position for each in page.documents if each.document.key not in exact}
            token = page.next_page_token
            if not token:
                break

        positions = first | {key: others[key] for key in sorted(others)}
        documents = [{"key": key, "position": str(Position(at.epoch, at.index))} for key, at in positions.items()]
        return {"documents": documents, "token": token}

    async def _look_up(self, target: DocumentId) -> dict[str, Any]:
        """Return a document's position by its key, or nothing if it does not exist."""
        check_key(target.key)
        try:
            inspected = await inspect_document(await self._holders.find(target), target)
        except PermissionDenied:  # a space may let more principals list its documents than inspect them
            return {}
        return {target.key: inspected.position} if inspected.position.epoch and not inspected.deleted else {}

    async def match(self, target: DocumentId, text: str) -> Row | None:
        """Return the first result of `find_matches` in a document, if any. Raises ClusterError."""
        ask = await self._holders.find(target)
        try:
            record = await current_record(ask, target)
        except UnknownDocument:  # it was deleted after it was listed
            return None

        async with self._running:
            program = await self._load(ask, record.code_hash)
            return await asyncio.to_thread(_first_match, program, target, record.state, text)

    async def _load(self, ask: Ask, code_hash: bytes) -> Program:
        if self._program is not None and self._program.code_hash == code_hash:
            return self._program
        brought = await ask("GetBundle", code_hash=code_hash)
        program: Program = await asyncio.to_thread(BundleLoader().load, brought.bundle)
        self._program = program
        return program


def _first_match(program: Program, name: DocumentId, state: bytes, text: str) -> Row | None:
    instance = program.load(name, state)
    if not isinstance(instance, DocumentInstance):
        return None
    declared = {field: value for field, value in instance.state().items() if not field.startswith("-")}
    return next((match for field, value in declared.items() for match in find_matches(text, value, f"/{field}")), None)


def find_matches(text: str, value: Any, path: str) -> Iterator[Row]:
    """Yield the case-insensitive matches in a value's nested keys and values, each with its `path` and context (`around`)."""
    if isinstance(value, dict | list):
        members = value.items() if isinstance(value, dict) else enumerate(value)
        for key, member in members:
            below = f"{path}/{str(key).replace('~', '~0').replace('/', '~1')}"
            if isinstance(value, dict):
                yield from find_matches(text, key, below)
            yield from find_matches(text, member, below)
        return
    shown = value if isinstance(value, str) else json.dumps(value)
    if found := re.search(re.escape(text), shown, re.IGNORECASE):
        begin = max(0, found.start() - AROUND)
        end = found.end() + AROUND
        yield {"path": path, "around": f"{'…' if begin else ''}{shown[begin:end]}{'…' if end < len(shown) else ''}"}
