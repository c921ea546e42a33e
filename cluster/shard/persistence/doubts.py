"""The undecided comparisons between the replicas of a shard (`cluster.shard.divergence`).

While the correct state of any document is undecided, no snapshots are sent, because they could spread a wrong state. The log is
also retained, so that lagging replicas can run the commands themselves.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.ids import Name, ReplicaId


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
