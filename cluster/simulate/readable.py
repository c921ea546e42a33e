"""Reads everything that a viewer may read from a simulated node without choosing a parameter, and all that it can search for.

The reads go through the node, as a client's do. Only their content is kept: positions and page tokens count commands, which no
policy hides. A denied read leaves no trace, so documents that the viewer cannot enter may differ in any way.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from cluster.documents import sent_values
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.http.calls import Requests
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.documents.views.indexes import PAGE_SIZE_MAX, IndexQuery, Order, Scope
from cluster.documents.views.ranking import TITLE, weigh
from cluster.documents.views.scoped_measures import ScopedMeasure
from cluster.documents.views.terms import SearchFields
from cluster.errors import PermissionDenied
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, Position, Principal
from cluster.simulate.connection import Connection
from cluster.simulate.node import SimulatedNode
from cluster.simulate.recording import BEGINNING, BODY, VIEW, Received

END: Final = Position(sys.maxsize, sys.maxsize)
Content = tuple[str, Any]
"""The name of a read for reports, and its result in JSON form. The result is None if the viewer received nothing."""


class Reader:
    """A client that reads all documents and spaces of a node as one viewer."""

    def __init__(self, node: SimulatedNode, viewer: str) -> None:
        self._node = node
        self._who = Principal.parse(viewer)

    def read_all(self) -> Iterator[Received]:
        """Yield the result of each read that the viewer is allowed."""
        documents = sorted(self._node.documents)
        reads = [(document, self._document(document)) for document in documents]
        reads += [(DocumentId(space, ""), self._space(space)) for space in sorted({each.space for each in documents})]
        for source, contents in reads:
            for name, value in contents:
                if value is not None:
                    history = self._node.history if name == VIEW else None
                    yield Received(name, source, 0, {BODY: msgspec.json.encode(value)}, BEGINNING, END, history)

    def _document(self, document: DocumentId) -> Iterator[Content]:
        if not self._exists(document):
            return  # a read could create it
        yield VIEW, self._read(Kind.READ, document)
        live = self._node.document(document)
        yield "asks", [msgspec.Raw(ask.request) for ask in self._node.open_asks(live, self._who)] or None
        assert isinstance(live.program, DocumentProgram)
        http = Requests(lambda _request, payload, _sent: self._read(Kind.READ, document, HTTP_CHANNEL, payload))
        for route in live.program.declaration.routes.all:
            if route.method == "GET" and route.is_text:
                yield f"response to GET {route.path}", http.get(route.path)
        if (presence := live.program.declaration.presence) is not None:
            yield "presence", self._watch(document, presence.name)

    def _watch(self, document: DocumentId, field: str) -> Any:
        """Return a field as a watch shows it, or None if the watch is denied. Only watches receive presence values."""
        connection = Connection(self._node, *document, str(self._who), error_of)
        connection.connect()
        screen = connection.watch()
        self._node.run()
        connection.drop()
        return None if screen.view is None else {field: screen.view.get(field)}

    def _space(self, space: str) -> Iterator[Content]:
        core = self._node.core
        program = core.programs.get(core.metadata.space(space).code_hash)
        assert isinstance(program, DocumentProgram)
        # A simulated cluster lets every client list keys, but a secure one asks the class.
        if program.lists_to(self._who):
            yield "keys", sorted(each.key for each in self._node.documents if each.space == space and self._exists(each))
        for name, aggregate in program.aggregates.items():
            yield f"result of {name}", self._read(Kind.QUERY, DocumentId(space, ""), name)
            for scoped in aggregate.scoped.values():
                yield f"result of {scoped.name}", self._scoped_results(space, scoped)
            for order in aggregate.indexes.values():
                rows = self._index(space, order)
                yield f"rows of {order.name}", rows
                if order.search.names:
                    keys = [row["document"] for row in rows]
                    terms = {key: self._terms(DocumentId(space, key), aggregate.export, order.search) for key in keys}
                    yield f"searchable words and tags of {order.name}", terms
            yield f"feed of {name}", self._feed(space, name)

    def _exists(self, document: DocumentId) -> bool:
        return self._node.document(document).alive

    def _index(self, space: str, order: Order) -> list[Any]:
        if order.scope is None:
            return self._rows(space, order.name, {})
        keys = self._scope_keys(space, order.scope)
        return [row | {"scope": key} for key in keys for row in self._rows(space, order.name, {order.owners: key})]

    def _scoped_results(self, space: str, scoped: ScopedMeasure) -> dict[str, Any]:
        results = {}
        for key in self._scope_keys(space, scoped.scope):
            question = sent_values.encode_arguments(IndexQuery({scoped.field: key}))
            if result := self._read(Kind.QUERY, DocumentId(space, ""), scoped.name, question):
                results[key] = result.get("value", result)
        return results

    def _scope_keys(self, space: str, scope: Scope) -> list[str]:
        return sorted(each.key for each in self._node.documents if each.space == (scope.space or space))

    def _rows(self, space: str, index: str, where: dict[str, str]) -> list[Any]:
        rows = []
        after = ""
        while True:
            question = sent_values.encode_arguments(IndexQuery(where, limit=PAGE_SIZE_MAX, after=after))
            page = self._read(Kind.QUERY, DocumentId(space, ""), index, question) or {}
            rows += page.get("rows", [])
            if not (after := page.get("next", "")):
                return rows

    def _terms(self, document: DocumentId, export: str, search: SearchFields) -> list[str]:
        """Return the terms that find a document, with their weights if the index is ranked.

        Repeated searches reveal all of these, but not the order of the words in the text.
        """
        instance = self._node.document(document).instance
        exports = None if instance is None else instance.exports
        assert exports is not None, "the document has a row"
        value = msgspec.json.decode(exports.shown())[export]
        if not search.is_ranked:
            return sorted(search.pack(value).decode().split("\n")[1:-1])
        packed, weights = weigh(search, value)
        terms = packed.decode().split("\n")[1:-1]
        weighed = [f"{term} (weights {list(weights[at :: len(terms)])})" for at, term in enumerate(terms)]
        return sorted(weighed, key=lambda each: (each.startswith(TITLE), each))  # a word explains a leak better than a digest

    def _feed(self, space: str, aggregate: str) -> dict[str, Any]:
        values: dict[str, Any] = {}
        after = ""
        while True:
            with self._node.without_owners():
                page = self._read(Kind.QUERY, DocumentId(space, ""), aggregate, msgspec.json.encode(after)) or {}
            values |= {change["document"]: change["value"] for change in page.get("changes", [])}
            if not page.get("more"):
                return dict(sorted(values.items()))
            after = page["after"]

    def _read(self, kind: Kind, source: DocumentId, channel: str = "", payload: bytes = b"") -> Any:
        """Return the result of a read, a description of its error, or None if it is denied or has to wait."""
        reply = self._node.exchange(Operation(1, kind, *source, str(self._who), channel, payload))
        if reply is None:
            return None
        if reply.failure is None:
            return msgspec.json.decode(reply.payload)
        error = error_of(reply.failure)
        return None if isinstance(error, PermissionDenied) else {"error": error.message, "details": error.details}
