"""Decides whether a path that the gateway serves belongs to a document's own handler instead.

A release that reserves a name below a document's address rejects handlers of that name, but only in its own bundle format.
Older code may have such a handler, which must stay reachable. The decision reads the bundle without compiling it, because
unauthenticated requests need it too.

Invariant: the decision grants nothing. A request that is left to a document is authenticated as usual, and a document denies
every sender of a webhook but the gateway's verified one. Stale metadata or a pending upgrade can therefore only fail a request.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.documents.declaration.routes import RESERVED, WEBHOOK
from cluster.documents.deploy.bundle import decode, format_of
from cluster.documents.http.static_files import is_static
from cluster.errors import CodeMissing
from cluster.shard.model.metadata_cache import MetadataCache

KNOWN_MAX: Final = 4_096


class ReservedPaths:
    """A cached check of the deployed code for handlers whose paths a later release has reserved.

    bundle: returns the bundle with a given hash, or None if this node does not have it.
    """

    def __init__(self, metadata: MetadataCache, bundle: Callable[[bytes], bytes | None]) -> None:
        self._metadata = metadata
        self._bundle = bundle
        self._known: dict[bytes, dict[str, bool]] = {}
        """By code hash: the reserved names that the code predates, and whether its source has a path with each."""

    def code_keeps(self, space: str, key: str, name: str) -> bool:
        """Whether the code that is deployed for a key serves the paths of a reserved name. Raises CodeMissing."""
        known = self._metadata.find_space(space)
        if known is None:
            return False
        predated = self._predated_paths(known.code_for(key))
        if name not in predated:
            return False
        # Older code has no signed webhooks, so its path parameters may match too, unless documents kept code that was
        # rolled back. The gateway's other services also work for older code, and yield only to a handler that names them.
        return predated[name] or (name == WEBHOOK and not any(deployment.withdrawn for deployment in known.all_deployments))

    def _predated_paths(self, code_hash: bytes) -> dict[str, bool]:
        if code_hash not in self._known:
            data = self._bundle(code_hash)
            if data is None:
                raise CodeMissing("the code of this space has not reached this node yet", retry_after_ms=50)
            names = [name for name, reserved in RESERVED.items() if format_of(data) < reserved.since]
            sources = [content for path, content in decode(data).files if not is_static(path)] if names else []
            if len(self._known) >= KNOWN_MAX:
                self._known.clear()
            self._known[code_hash] = {name: any(f"/{name}".encode() in source for source in sources) for name in names}
        return self._known[code_hash]
