"""A phase in which all disks fill up after healing and a leader crashes. The new leader must still serve reads."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from chaos.sim.faulty_leader import SICK_SHARD
from cluster.ids import ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World

NOTICED_MS: Final = 100.0
"""After this time every node has taken a turn."""
READS_MS: Final = 20_000.0
"""An election may need several rounds."""


def elect_on_full_disks(world: World) -> None:
    """Fill all disks, restart the node that leads shard 1, and wait until each shard has a leader that answers reads."""
    nodes = world.running()
    for node in nodes:
        node.no_room = "another program has filled the disk (asked for by the simulation)"
        node.wake()
    world.run_until(world.now_ms + NOTICED_MS)
    for node in nodes:
        if node.up and SICK_SHARD in node.core.replicas and node.core.replicas[SICK_SHARD].leads:
            world.marks["leaders_lost_on_full_disks"] += 1
            node.kill(1.0)
            node.restart()
    shards = [each.shard for each in world.splits.shard_map.shards]
    if not world.run_until(world.now_ms + READS_MS, lambda: not _without_reads(world, shards), 50.0):
        raise Violation("full disks", f"no leader serves reads of shard {_without_reads(world, shards)[0]}")
    for node in nodes:
        node.no_room = ""


def _without_reads(world: World, shards: list[ShardId]) -> list[ShardId]:
    """The shards without a leader that has committed an entry of its term."""
    replicas = [replica for node in world.running() for replica in node.core.replicas.values()]
    reading = {each.id for each in replicas if each.serves and each.raft.term_of(each.raft.commit_index) == each.raft.term}
    return [shard for shard in shards if shard not in reading]
