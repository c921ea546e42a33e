"""Looks up documents for `cluster.foundation.session.steering`, without loading them or waking their shards."""

from __future__ import annotations

from collections.abc import Mapping

from cluster.documents.execution.program import DocumentProgram
from cluster.errors import ClusterError
from cluster.ids import Name, NodeId
from cluster.node.core.clients.routes import Routes
from cluster.router.routing import RoutingTable
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache


class DocumentDirectory:
    """A node's knowledge of the leaders and the code of documents, for one round of steering.

    gateways: the client address of each node.
    """

    def __init__(
        self,
        routing: RoutingTable,
        routes: Routes,
        metadata: MetadataCache,
        programs: ProgramCache,
        gateways: Mapping[NodeId, str],
    ) -> None:
        self.here = gateways.get(routing.node, "")
        self._routing = routing
        self._routes = routes
        self._metadata = metadata
        self._programs = programs
        self._gateways = gateways
        self._unavailable: set[str] = set()
        """The spaces whose code could not be loaded. Each further attempt would read a bundle from disk."""

    def leader(self, document: Name) -> str:
        """Return the client address of a document's leader, or "" if it is unknown. A live query has no key and no leader."""
        space, key = document
        node = self._routes.leader(self._routing.shard_of(space, key)) if key else None
        return "" if node is None else self._gateways.get(node, "")

    def pins_viewers(self, document: Name) -> bool:
        """Return whether a document has presence or connection handlers, or its code is unavailable.

        A connection keeps its name when the leader changes, but not when the gateway does: it would leave and join again.
        """
        space, key = document
        if space in self._unavailable:
            return True
        try:
            program = self._programs.get(self._metadata.code_for(space, key))
        except ClusterError:
            self._unavailable.add(space)
            return True
        if not isinstance(program, DocumentProgram):
            return True
        return program.declaration.presence is not None or program.declaration.connect is not None
