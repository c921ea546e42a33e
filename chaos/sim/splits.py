"""An operator that splits shards during faults, including shards that were just split.

The shard and the split point are chosen when the split begins, usually so that both halves get documents.

`shard_map` is the authoritative map, derived from the shards' committed entries. Checkers use it to find a document's shard.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.history import Name
from chaos.checkers.observer import Observer
from chaos.sim.clients import UnaryCall
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SYSTEM_SPACE, LogIndex, Principal, ShardId
from cluster.raft.messages import Configuration
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import Placement, ShardMap, bootstrap
from cluster.shard.map.split import apply_split
from cluster.shard.model.entries import SplitEntry

if TYPE_CHECKING:
    from chaos.sim.world import World

BETWEEN = 0.8
"""Share of splits with documents on both sides, where the shard has at least two."""
_WHO = str(Principal("operator", "moot"))


class Splits(Observer):
    """A simulated operator that splits shards, and tracks the authoritative shard map for the checkers."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("splits")
        limits = world.scenario.limits
        self.shard_map: ShardMap = bootstrap(world.first_names, limits.shards, limits.replication_factor)
        self._waiting = 0

    def begin(self) -> None:
        for at_ms in self.world.scenario.splits_ms:
            self.world.after(at_ms, "split")

    def unfinished(self) -> list[str]:
        """Splits that are not yet acknowledged, executed, or known to every node."""
        if self._waiting:
            return [f"{self._waiting} split requests are pending"]
        for node in self.world.running():
            known = node.core.metadata.current.shard_map
            if known is not None and known.splits:
                return [f"{node.name} waits for {known.splits[0]}"]
            if known is None or len(known.shards) != len(self.shard_map.shards):
                return [f"{node.name} does not know all shards"]
        return []

    def committed(self, shard: ShardId, index: int, entry: SplitEntry) -> None:
        """Update the shard map for a committed split entry. A duplicate changes nothing."""
        split = entry.split
        if self.shard_map.get(split.child) is None:
            state = apply_split(self.shard_map.state, split, LogIndex(index), _voters(entry.configuration))
            self.shard_map = ShardMap(state)
            self.world.marks["shards_divided"] += 1
            self.world.note("splits", f"shard {shard}", f"at {split.at:08x}: shard {split.child} begins behind entry {index}")

    def split(self, chosen: ShardId | None = None) -> None:
        """Request the split of a shard, by default a random one."""
        shard = self._source.choice(self.shard_map.shards[1:]) if chosen is None else self.shard_map.shard(chosen)
        names: list[Name] = [name for name in self.world.documents_of(shard.shard) if name[0] != SYSTEM_SPACE]
        hashes = sorted({key_hash(*name) for name in names})
        between = len(hashes) > 1 and self._source.random() < BETWEEN
        at = self._source.choice(hashes[1:]) if between else self._source.randrange(shard.start, shard.end)
        request = msgspec.json.encode({"shard": shard.shard, "at": at})
        operation = Operation(0, Kind.SEND, SYSTEM_SPACE, "cluster", _WHO, "split", request)
        self._waiting += 1
        UnaryCall(self.world, self._source, operation, self._answered).start()

    def _answered(self, reply: Reply) -> None:
        """Handle the response: the split is either scheduled, or rejected because of another split of the same shard."""
        self._waiting -= 1


def _voters(configuration: Configuration) -> tuple[Placement, ...]:
    places = dict(configuration.places)
    return tuple(Placement(voter, places[voter]) for voter in configuration.voters)
