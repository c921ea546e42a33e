"""Episodes in which documents with `delete_after` outlive a disaster."""

from __future__ import annotations

import asyncio
from itertools import count
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim.disasters.traffic import CLIENT
from cluster.documents.deploy.bundle import from_source
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.session.operations import Kind, Operation

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3 = map(NodeId, ("n1", "n2", "n3"))
FIRST = ShardId(1)
SPACE = "rooms"
PERIOD_S = 30
SOURCE = """
from datetime import timedelta
from cluster import Document, anyone

class Room(Document, version={version}{options}):
    gate = anyone
"""


def _room(version: int, *, expires: bool) -> bytes:
    options = f", delete_after=timedelta(seconds={PERIOD_S})" if expires else ""
    return from_source(SOURCE.format(version=version, options=options), name="room").encode()


async def withdrawn_expiry(stage: Stage) -> None:
    """A recovery keeps a document but loses the deployment of its code. The next deployment removes `delete_after`."""
    traffic, survivor = stage.traffic, stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N3)
    await traffic.deploy_space(SPACE, _room(1, expires=True))
    await stage.complete_archive()
    stage.partition(N1)
    stage.stall_uploads(N2)
    await traffic.deploy_space(SPACE, _room(2, expires=True))
    await stage.housekeep()
    key = next(key for key in map(str, count()) if survivor.core.replicas[FIRST].cache.owns(SPACE, key))
    await traffic.insist(Operation(0, Kind.CREATE, SPACE, key, CLIENT, "", b"{}"))
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.recover()
    await traffic.deploy_space(SPACE, _room(3, expires=False))
    await traffic.insist(Operation(0, Kind.READ, SPACE, key, CLIENT, "", b""))
    await asyncio.sleep(PERIOD_S + 2)
    live = survivor.core.replicas[FIRST].cache.find_shelved(SPACE, key)
    if live is None or not live.alive:
        raise Violation("losses", "a document expired after a deployment had removed its `delete_after`")
