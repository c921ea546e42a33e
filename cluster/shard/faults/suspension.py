"""Refuses operations on documents whose code is suspended (`MetadataCache.suspends`).

Such a document runs only upgrades and the commands of operators. An operation never shares an entry with the upgrade that ends
the suspension, because it would run on the old code if the upgrade failed.

Invariant: suspension determines what leaders propose and replicas serve. Apply ignores it, so logged commands always replay.
"""

from __future__ import annotations

from typing import Final

from cluster.errors import ClusterError, DocumentSuspended, Unavailable
from cluster.shard.apply.upgrades import next_code
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import DOCUMENTS
from cluster.shard.model.metadata_cache import MetadataCache

UPGRADE_RETRY_MS: Final = 10
SUSPENDED_RETRY_MS: Final = 1_000


def awaits_upgrade(live: LiveDocument, metadata: MetadataCache, programs: ProgramCache) -> bool:
    """Return whether a document has an upgrade ahead, which may end its suspension without a further deployment."""
    space = metadata.find_space(live.id.space)
    return space is not None and next_code(space, live.id.key, live, metadata.unlisted, programs) is not None


def upgrading_error() -> Unavailable:
    """Return the error for an operation that must be retried once its document has left suspended code."""
    return Unavailable("the document is being upgraded from the code of an earlier release", retry_after_ms=UPGRADE_RETRY_MS)


def suspended_error(space: str, principal: str = "") -> ClusterError:
    """Return the error for an operation on suspended code. Other documents must retry, or their messages would be lost."""
    message = f"the code was deployed by an earlier release, and is suspended; deploy {space} again"
    if principal.endswith(DOCUMENTS):
        return Unavailable(message, retry_after_ms=SUSPENDED_RETRY_MS)
    return DocumentSuspended(message, space=space)


def refusal(live: LiveDocument, principal: str, metadata: MetadataCache, programs: ProgramCache) -> ClusterError:
    """Return the error for an operation on a document whose code is suspended."""
    if awaits_upgrade(live, metadata, programs):
        return upgrading_error()
    return suspended_error(live.id.space, principal)
