"""The logic of `moot doc links`, which compares the values that a document holds for its links with their current sources.

The document's code determines its links, and the sources' code determines their exports. Both run locally, on copies of the
documents' checkpoints.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import Program
from cluster.errors import ClusterError, UnknownDocument
from cluster.ids import DocumentId, Position, Principal
from cluster.shard.model.document import LiveDocument, decode_record
from cluster.tools.admin.history import holder_among
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.gateways import gateways

SOURCES_AT_ONCE: Final = 16
"""Limits concurrent fetches, because a document may link to thousands of others."""


@dataclass(frozen=True, slots=True)
class LinkStatus:
    """The status of one link from a document to another document's export.

    held: the value that the document holds, as JSON, or None.
    position: the position of the exporting document when it exported that value.
    why: why the held value is stale or will not be updated. Empty if the value is current and the exporting document can still
    change.
    """

    source: DocumentId
    export: str
    held: str | None
    position: Position | None
    why: str


async def links_of(addresses: Sequence[NodeRoute], target: DocumentId) -> tuple[list[LinkStatus], list[str]]:
    """Return the status of each of a document's links, and the errors of any link functions that failed to return their keys.

    Raises UnknownDocument, or any error from `holder_of`.
    """
    copies = _Copies(await gateways(addresses))
    live = await copies.get(target)
    if not isinstance(live.instance, DocumentInstance):
        raise UnknownDocument(f"{target} does not exist")
    links = live.instance.links
    if links is None:
        return [], []
    free = asyncio.Semaphore(SOURCES_AT_ONCE)

    async def status(link: str) -> LinkStatus:
        prefix, _, key = link.partition("/")
        space, _, export = prefix.partition(".")
        source = DocumentId(space or target.space, key)
        received = links.received(link)
        held = received.value.decode() if received is not None and received.value else None
        position = None if received is None else Position(received.epoch, received.index)
        if misfit := links.misfit(link):
            return LinkStatus(source, export, None, position, f"exports a value of the wrong type: {misfit}")
        async with free:
            why = await _why(copies, source, export, live, held)
        return LinkStatus(source, export, held, position, why)

    wanted = list(links.wanted)
    failures = [f"{each.what} fails: {each.error.splitlines()[-1]}" for each in live.instance.read_failures()]
    return await asyncio.gather(*map(status, wanted)), failures


class _Copies:
    """Loads local copies of documents from their leaders.

    routes: the route to each node.
    """

    def __init__(self, routes: Mapping[str, NodeRoute]) -> None:
        self._routes = routes
        self._programs: dict[bytes, Program] = {}
        """A cache of code by hash. Most sources of a document share their code, which can take seconds to compile."""
        self._fetching = asyncio.Lock()

    async def get(self, document: DocumentId) -> LiveDocument:
        """Load a copy of a document. A document that was never created has epoch 0. Raises ClusterError."""
        ask = await holder_among(self._routes, document)
        inspected = await ask("InspectDocument", document={"space": document.space, "key": document.key}, with_record=True)
        record = decode_record(inspected.record)
        if not record.alive:
            return LiveDocument.load(document, inspected.record, None)
        async with self._fetching:
            if record.code_hash not in self._programs:
                answer = await ask("GetBundle", code_hash=record.code_hash)
                self._programs[record.code_hash] = BundleLoader().load(answer.bundle)
        return LiveDocument.load(document, inspected.record, self._programs[record.code_hash])


async def _why(copies: _Copies, source: DocumentId, export: str, target: LiveDocument, held: str | None) -> str:
    """Explain why a document's linked value is stale or will not be updated. Returns an empty string if neither applies."""
    try:
        live = await copies.get(source)
    except ClusterError as error:
        return f"cannot be read: {error.message}"
    if not isinstance(live.instance, DocumentInstance):
        return "was deleted" if live.epoch else "was never created"

    shown = live.instance.exported(export, Principal(f"document:{target.id}", "moot"))
    if shown is None:
        failures = live.instance.read_failures()
        return f"fails: {failures[0].error.splitlines()[-1]}" if failures else "does not export this to the document"

    if shown.decode() != held:
        later = "but the document is frozen" if target.frozen else "which arrives when the document is next used"
        if held is None and source.space != target.id.space:
            later += ", if the two spaces have a common owner or this one has none"
        return f"has a newer value, {later}"
    return "is frozen: this is its last value" if live.frozen else ""
