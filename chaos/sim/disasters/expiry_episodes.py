"""Episodes in which documents with `delete_after` outlive a disaster."""

from __future__ import annotations

import asyncio
from itertools import count
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT
from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3 = map(NodeId, ("n1", "n2", "n3"))
FIRST = ShardId(1)
SPACE = "rooms"
PERIOD_S = 30
READS_MAX = 10
SOURCE = """
from datetime import timedelta
from cluster import Command, Document, anyone, on

class Room(Document, version={version}{options}):
    gate = anyone
    {fields}
"""
RETYPED = """topic: str = ""

    @on.upgrade(since=2)
    def skip_topic(self, ctx: Command) -> None:
        pass

    @on.upgrade(since=3)
    def name_topic(self, ctx: Command) -> None:
        self.topic = "general"
"""
"""A field with a new type. A later hook mentions it, but the hook for version 2 does not convert it."""
REVERTED = """topic: int = 1

    @on.upgrade(since=4)
    def number_topic(self, ctx: Command) -> None:
        self.topic = 1
"""


def _room(version: int, *, expires: bool, fields: str = "topic: int = 1") -> bytes:
    options = f", delete_after=timedelta(seconds={PERIOD_S})" if expires else ""
    return from_source(SOURCE.format(version=version, options=options, fields=fields), name="room").encode()


async def withdrawn_expiry(stage: EpisodeContext) -> None:
    """A recovery keeps a document but loses the deployment of its code. The next deployment removes `delete_after`.

    That deployment also lacks a field, and the second gives that field another type, so the document must wait for the third.
    """
    traffic, survivor = stage.traffic, stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N3)
    await traffic.deploy_space(SPACE, _room(2, expires=False))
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

    async def code_after(wait_s: float) -> bytes | None:
        """Read the document and wait. Return its code, or None if it has expired."""
        await traffic.insist(Operation(0, Kind.READ, SPACE, key, CLIENT, "", b""))
        await asyncio.sleep(wait_s)
        live = survivor.core.replicas[FIRST].cache.find_even_if_cold(SPACE, key)
        return live.code_hash if live is not None and live.alive else None

    lost = code_hash(_room(2, expires=True))
    if await code_after(1) != lost:
        raise Violation("losses", "a document returned to code that is older than its lost deployment")
    await traffic.deploy_space(SPACE, _room(3, expires=False, fields=""))
    if (code := await code_after(PERIOD_S + 2)) is None:
        raise Violation("losses", "a document expired after a deployment had removed its `delete_after`")
    if code != lost:
        raise Violation("losses", "a document lost a field to a deployment that was not checked against its code")
    await traffic.deploy_space(SPACE, _room(4, expires=False, fields=RETYPED))
    for _ in range(2):  # the first read may only make the leader compile the new code
        if await code_after(1) != lost:
            raise Violation("losses", "a document's field was reset by a deployment whose hook does not convert it")
    suitable = _room(5, expires=False, fields=REVERTED)
    await traffic.deploy_space(SPACE, suitable)
    for _ in range(READS_MAX):
        if await code_after(1) == code_hash(suitable):
            return
    raise Violation("losses", "a document is never upgraded after its deployment was lost")
