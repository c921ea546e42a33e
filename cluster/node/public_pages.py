"""Determines which spaces may serve public pages, as declared by `class Kanban(Document, page="static/index.html")`.

The gateway checks this before it forwards an unauthenticated request. The document code makes the final decision about what is
public. This node may not have compiled that code, so the check only searches its source.

Invariant: unauthenticated requests never reach a leader of a space whose code, as far as this node has it, has no `page=`
option.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from cluster.shard.model.metadata_cache import MetadataCache

KNOWN_MAX: Final = 4_096
_OPTION: Final = re.compile(rb'^class\s[^:]{1,1000}\bpage\s*=|"page"\s*:\s*"static/', re.MULTILINE)
"""Matches the option in a class definition or in a manifest."""


class PublicPages:
    """A cached check of whether a space's code may declare a public page.

    bundle: returns the bundle with a given hash, or None if this node does not have it.
    """

    def __init__(self, metadata: MetadataCache, bundle: Callable[[bytes], bytes | None]) -> None:
        self._metadata = metadata
        self._bundle = bundle
        self._known: OrderedDict[bytes, bool] = OrderedDict()

    def may_have(self, space: str) -> bool:
        """Whether any code that is being served to this space's documents has the `page` option.

        A router learns of a deployment before it has the bundle. Meanwhile the previous code decides, so pages stay up.
        """
        known = self._metadata.find_space(space)
        if known is None:
            return False
        served = [self._has_option(code_hash) for code_hash in known.served_codes]
        if None in served:
            newest_first = (self._has_option(deployment.code_hash) for deployment in reversed(known.all_deployments))
            served.append(next((found for found in newest_first if found is not None), False))
        return any(served)

    def _has_option(self, code_hash: bytes) -> bool | None:
        """Return None if the bundle has not reached this node yet."""
        found = self._known.get(code_hash)
        if found is None:
            bundle = self._bundle(code_hash)
            if bundle is None:
                return None
            found = self._known[code_hash] = _OPTION.search(bundle) is not None
            if len(self._known) > KNOWN_MAX:
                self._known.popitem(last=False)
        return found
