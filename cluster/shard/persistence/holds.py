"""Holds documents while they are compared between replicas (`cluster.shard.divergence`).

The leader rejects operations on a held document. While the correct state of any of them is undecided, no snapshots are sent,
because they could spread a wrong state. The log is also retained, so that lagging replicas can run the commands themselves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Name, ReplicaId

if TYPE_CHECKING:
    from cluster.shard.persistence.cache import DocumentCache


class Doubts(NamedTuple):
    """The undecided divergences of one shard. The value is immutable, so that healthy shards can share `NO_DOUBTS`.

    documents: the held documents whose correct state is undecided.
    yields: whether to send snapshots anyway, because no entry can commit without a replica that needs one.
    withheld: the damaged replicas that requested a snapshot while snapshots were withheld.
    """

    documents: frozenset[Name] = frozenset()
    yields: bool = False
    withheld: frozenset[ReplicaId] = frozenset()

    @property
    def withholds(self) -> bool:
        """Whether snapshots must be withheld."""
        return bool(self.documents) and not self.yields


NO_DOUBTS: Final = Doubts()


def hold(cache: DocumentCache, name: Name, *, doubted: bool) -> None:
    """Hold a document. `doubted` means that its correct state is undecided."""
    cache.held = {**cache.held, name: None}
    if doubted:
        cache.doubts = cache.doubts._replace(documents=cache.doubts.documents | {name})


def withhold(cache: DocumentCache, peer: ReplicaId) -> None:
    """Record that a damaged replica, which has not run the disputed commands, has requested a snapshot."""
    if cache.doubts.documents:
        cache.doubts = cache.doubts._replace(withheld=cache.doubts.withheld | {peer})


def release(cache: DocumentCache, name: Name) -> None:
    """Release a document whose comparison has ended."""
    if name not in cache.parked:
        cache.held.pop(name, None)
    left = cache.doubts.documents - {name}
    cache.doubts = cache.doubts._replace(documents=left) if left else Doubts(yields=cache.doubts.yields)
    cache.touch_watched([name])  # new code may have been deployed in the meantime


def release_all(cache: DocumentCache) -> None:
    """End all comparisons. The next leader restarts them."""
    cache.held = dict.fromkeys(cache.parked) or NO_ENTRIES
    cache.doubts = NO_DOUBTS
