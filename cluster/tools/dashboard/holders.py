"""Finds the node to ask about a document."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from cluster.errors import ClusterError
from cluster.ids import DocumentId
from cluster.tools.admin.history import Ask, holder_among
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.gateways import gateways

ROUTES_KEPT_S: Final = 10.0
"""While a node is down, discovering the routes takes about a second, which is too long to repeat for every request."""


class Holders:
    """A locator of the leaders of documents, with a cache of the routes to all nodes.

    seeds: returns the cluster's gateways.
    routes: the route to each node, as of the last call of `find`.
    """

    def __init__(self, seeds: Callable[[], Sequence[NodeRoute]]) -> None:
        self.seeds = seeds
        self.routes: dict[str, NodeRoute] = {}
        self._expires_s = 0.0

    async def find(self, target: DocumentId) -> Ask:
        """Return a caller for the document's leader, or else for another replica. Raises ClusterError."""
        if time.monotonic() < self._expires_s:
            with suppress(ClusterError):  # the routes may be outdated
                return await holder_among(self.routes, target)
        self.routes = await gateways(self.seeds())
        self._expires_s = time.monotonic() + ROUTES_KEPT_S
        return await holder_among(self.routes, target)
