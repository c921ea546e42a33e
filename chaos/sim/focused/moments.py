"""Selects the rare moments of a run: a shard enters an unusual state, or a coverage mark is reached for the first time.

The selection depends only on the run so far, so a seed always has the same branches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from chaos.sim.node import SimulatedNode
from chaos.sim.world import World
from cluster.ids import NodeId, ShardId

SPACING_MS: Final = 1_000.0
"""A run earns one branch per period, so that its first moments do not use up all branches."""
MARK_CHANCE: Final = 0.1
FLAG_CHANCE: Final = 0.2
"""The chance of a new shard state, for each flag of its replicas. It decreases whenever the state recurs."""
DESTROYING: Final = 0.8
"""The share of branches that destroy a node. The others check that the full cluster converges from that moment."""


class Moment(NamedTuple):
    """The reason for a branch, and the node that the branch destroys, if any."""

    reason: str
    victim: NodeId | None


class _Candidate(NamedTuple):
    chance: float
    reason: str
    victims: Sequence[NodeId]


class Moments:
    """A sampler of the changes in a run's marks and shards."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._source = world.streams.named("focus/moments")
        self._next_ms = world.now_ms + self._source.uniform(0.2, 1.0) * SPACING_MS
        self._marks: set[str] = set()
        self._states: dict[ShardId, str] = {}
        self._occurrences: Counter[str] = Counter()

    def sample(self) -> Moment | None:
        """Return a moment if the run should branch because of a change since the previous call."""
        rarest = max((*self._new_marks(), *self._new_states()), default=None)
        if rarest is None or self._world.now_ms < self._next_ms or self._source.random() >= rarest.chance:
            return None
        self._next_ms += SPACING_MS
        return Moment(rarest.reason, self._source.choice(rarest.victims) if self._source.random() < DESTROYING else None)

    def last(self) -> Moment:
        """Return the moment at which the faults end."""
        return Moment("the end of the faults", self._source.choice(self._world.names))

    def _new_marks(self) -> list[_Candidate]:
        new = self._world.marks.keys() - self._marks
        self._marks |= new
        return [_Candidate(MARK_CHANCE, mark, self._world.names) for mark in new]

    def _new_states(self) -> Iterator[_Candidate]:
        world = self._world
        for shard in [each.shard for each in world.splits.shard_map.shards]:
            members = [world.nodes[name] for _, name in world.consensus.configurations.newest(shard).places]
            replicas = [node.core.replicas.get(shard) for node in members]
            log_start = max((each.raft.snapshot.index for each in replicas if each is not None), default=0)
            flags = {node.name: _flags(node, shard, log_start) for node in members}
            state = ", ".join(sorted("+".join(each) or "complete" for each in flags.values()))
            if self._states.get(shard) != state:
                self._states[shard] = state
                self._occurrences[state] += 1
                chance = FLAG_CHANCE * sum(map(len, flags.values())) / self._occurrences[state]
                # A complete replica is the most likely to have the only copy of something.
                victims = [name for name, each in flags.items() if not each] or list(flags)
                yield _Candidate(chance, f"shard {shard}: {state}", victims)


def _flags(node: SimulatedNode, shard: ShardId, log_start: int) -> list[str]:
    """What is unusual about a member's replica."""
    replica = node.core.replicas.get(shard)
    if replica is None:
        return ["absent"]
    flags = {
        "behind": replica.raft.last_index < log_start,
        "receiving": replica.stored.partial is not None,
        "without history": replica.stored.lacking is not None,
        "without files": bool(shard and node.core.files.lacking),
        "splitting": replica.split_staging is not None or replica.stored.leaving is not None,
        "joint": bool(replica.raft.configuration.outgoing),
    }
    return [name for name, is_set in flags.items() if is_set]
