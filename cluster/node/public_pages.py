"""Which spaces may have pages for everybody: `class Kanban(Document, page="static/index.html")`.

A gateway asks this before it passes on a request that proves nothing. The code itself decides what is public. A node may not
have compiled it, so here only its text is looked at.

Invariant: requests without a proof reach no leader of a space whose code has no `page=`.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from cluster.shard.model.metadata_cache import MetadataCache

SINCE_FORMAT: Final = 3
"""Nodes that do not know such pages cannot be in a cluster with code of this format."""
KNOWN_MAX: Final = 4_096
_OPTION: Final = re.compile(rb'^class\s[^:]{1,1000}\bpage\s*=|"page"\s*:\s*"static/', re.MULTILINE)
"""Of a class, and of a manifest."""


class PublicPages:
    """bundle: the code with a hash, if it is on this node."""

    def __init__(self, metadata: MetadataCache, bundle: Callable[[bytes], bytes | None]) -> None:
        self._metadata = metadata
        self._bundle = bundle
        self._known: OrderedDict[bytes, bool] = OrderedDict()

    def may_have(self, space: str) -> bool:
        """Whether code that documents of this space get has the option."""
        known = self._metadata.find_space(space)
        if known is None or self._metadata.current.bundle_format < SINCE_FORMAT:
            return False
        for deployment in reversed(known.walked):
            if not deployment.withdrawn:
                if self._has_option(deployment.code_hash):
                    return True
                if deployment.plan.everybody:
                    break
        return False

    def _has_option(self, code_hash: bytes) -> bool:
        found = self._known.get(code_hash)
        if found is None:
            bundle = self._bundle(code_hash)
            if bundle is None:
                return False  # it is on its way to this node
            found = self._known[code_hash] = _OPTION.search(bundle) is not None
            if len(self._known) > KNOWN_MAX:
                self._known.popitem(last=False)
        return found
