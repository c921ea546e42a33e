"""Helpers that restore the archive of one simulated cluster into a new one."""

from __future__ import annotations

import math

from msgspec.structs import replace

from cluster.ids import NodeId
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Restore, plan_restore
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.archiving.store import Store
from tests.node.core.world import World

NODE = NodeId("n1")


def restored(
    store: Store,
    number: int = 1,
    at_ms: float = math.inf,
    *,
    latest: bool = False,
    before_gaps: bool = False,
    skip_unreadable: bool = False,
    **more: object,
) -> World:
    """A world of one node, which starts from what was restored. number: how often that was done."""
    archive = Archive(store, store.world.cluster_id.hex())
    plan = plan_restore(archive, at_ms, latest=latest, before_gaps=before_gaps, skip_unreadable=skip_unreadable)
    engine = MemoryEngine()
    owner = RegisteredNode(NODE, MembershipState.ACTIVE, b"", "0.0.0.0", 7401, 7402, 7400)
    progress = list(Restore(archive, plan, number, engine, owner).run(store.world.wall_ms))
    assert progress == plan.objects
    world = World(1, shards=len(plan.shard_map.shards) - 1, seed=2, registry=True, **more)  # type: ignore[arg-type]
    world.now_ms = store.world.now_ms
    world.first = []
    node = world.nodes[NODE]
    node.crash(lose_unsynced=False)  # a restored directory has had no power loss
    node.engine = engine.crash()  # everything was synced
    node.boot()
    world.run_until(lambda: all(each.serves and each.applied == each.raft.last_index for each in node.core.replicas.values()))
    return world


def comparable(body: bytes) -> DocumentCheckpoint:
    """A record without its epoch and without the entry at which it was last changed: a restore changes these."""
    return replace(decode_record(body), epoch=0, applied_through=0, upgraded_index=0)


def record(world: World, key: str, space: str = "tally") -> DocumentCheckpoint:
    """What the leader of a document has, as `comparable`."""
    shard = next(iter(world.nodes.values())).core.routing.shard_of(space, key)
    live = world.leader_of(shard).core.replicas[shard].cache.get(space, key)
    return comparable(live.record())
