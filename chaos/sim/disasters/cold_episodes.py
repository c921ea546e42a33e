"""Episodes in which faults and commands coincide with an offload. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import msgspec

from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT
from chaos.sim import divergence
from chaos.sim.disasters.archive_episodes import FIRST, KEY, N1, N2, N3, _diverge
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.machines import Stores
from chaos.sim.disasters.traffic import KEYS
from chaos.sim.store import Bucket, SimulatedStore
from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.divergence.detector import DivergenceDetector
from cluster.shard.archive.names import BASES, PACKS
from cluster.shard.model.document import packs_of
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.proposals.links import Links

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.disasters.episode_context import EpisodeContext
    from chaos.sim.node import SimulatedNode
    from cluster.node.archive.object_store import ObjectStore
    from cluster.node.core.node_core import NodeCore
    from cluster.shard.archive.objects import Download

SPACE, CART, SHOP = "shops", "cart", "shop"
SOURCE = """
from cluster import Command, Document, anyone, field, link, on, read

class Shop(Document):
    gate = anyone
    price: int = field.public(1)
    shop: str = field.public("")
    paid: list[int] = field.public()

    @read.export
    def quote(self) -> int:
        return self.price

    offer = link(quote, key=lambda self: self.shop or None)

    @on.message
    def enter(self, ctx: Command, shop: str) -> None:
        self.shop = shop

    @on.message
    def raise_price(self, ctx: Command) -> None:
        self.price += 1

    @on.message
    def buy(self, ctx: Command) -> None:
        self.paid.append(self.offer.value or 0)
"""


async def link_behind_offload(stage: EpisodeContext) -> None:
    """A link update is ready when its document is offloaded. The document is used again, and then all nodes are destroyed.

    The restored cluster ignores the offload, so it would run an update that the stub rejected.
    """
    world = stage.world

    async def call(kind: Kind, key: str, channel: str = "", **parameters: object) -> Any:
        payload = b"" if kind is Kind.READ else msgspec.json.encode(parameters)
        reply = await stage.traffic.insist(Operation(0, kind, SPACE, key, CLIENT, channel, payload))
        return msgspec.json.decode(reply.payload or b"null")

    await stage.traffic.deploy_space(SPACE, from_source(SOURCE, name="shop").encode())
    await stage.complete_archive()
    propose, take, offloads = ColdStorageQueue.propose, Links.take, []

    def hold_offload(queue: ColdStorageQueue, commands: list[LogCommand]) -> None:
        if any(command.kind == CommandKind.SHELVE and command.key == CART for command in commands):
            offloads.append((queue, commands))
        else:
            propose(queue, commands)

    def offload_with_update(links: Links, now_ms: float, time_ms: int) -> list[LogCommand]:
        """Release the offload in the turn that takes the update, as if both had waited for an entry in flight."""
        while links._ready and offloads:
            propose(*offloads.pop())
        return take(links, now_ms, time_ms)

    with patch.object(ColdStorageQueue, "propose", hold_offload):
        for key in (CART, SHOP):
            await call(Kind.CREATE, key)
        await call(Kind.SEND, CART, "enter", shop=SHOP)
        await _idle_until(stage, lambda: bool(offloads))
    stage.stall_uploads(*world.names, prefix=BASES)  # the restore must replay the offload
    with patch.object(Links, "take", offload_with_update):
        await call(Kind.SEND, SHOP, "raise_price")
        await until(lambda: not offloads)
    await call(Kind.SEND, CART, "buy")
    before = (await call(Kind.READ, CART))["paid"]
    await _restore(stage)
    if (after := (await call(Kind.READ, CART))["paid"]) != before:
        raise Violation("states", f"a document had paid {before}, but has paid {after} after a restore")


async def heal_of_cold_document(stage: EpisodeContext) -> None:
    """A replica is outvoted after its document was offloaded. All nodes are destroyed before the document is healed.

    In between, a new leader that has no report acknowledges a command for the old epoch. A restored cluster would reject that
    command if it ran a heal that the stub rejected.
    """
    world, traffic, name = stage.world, stage.traffic, (divergence.SPACE, KEY)
    queue = DivergenceDetector._queue

    def examine(core: NodeCore, now_ms: float) -> None:
        replica = core.replicas[FIRST]
        queue(core.replica_set.divergences, replica, core.replica_set.divergences._state_of(replica), name)

    with patch.object(DivergenceDetector, "_queue", lambda *_: None):
        await _diverge(stage, N3, informed=False)
        stage.ignore_verdicts(N2)
        leader = world.nodes[N1]
        await _idle_until(stage, lambda: leader.core.replicas[FIRST].cache.is_cold(*name))
        stage.stall_uploads(*world.names, prefix=BASES)  # the restore must replay what follows
        await stage.elect(FIRST, N1)
        leader.ask(examine)
        await until(lambda: any(each.right for each in leader.core.replica_set.divergences.reports.all()))
        await until(lambda: not leader.core.replicas[FIRST].cache.is_cold(*name))
        await stage.elect(FIRST, N2)
        read = Operation(0, Kind.READ, *name, CLIENT)
        epoch = world.nodes[N2].core.replicas[FIRST].cache.get(*name).epoch
        payload = msgspec.json.encode({"number": traffic.next_number(), "seen": "between"})
        edit = Operation(0, Kind.SEND, *name, CLIENT, "note", payload)
        edit.pin, edit.pin_is_exact = epoch, 1
        await traffic.insist(edit)
        await _restore(stage)
    if "between" not in msgspec.json.decode((await traffic.insist(read)).payload)["sights"]:
        raise Violation("losses", f"a restore has lost a command that {divergence.SPACE}/{KEY} acknowledged before its heal")


async def pack_under_mount_point(stage: EpisodeContext) -> None:
    """The archive is unmounted while packs are written and read back, and is mounted at every periodic check of its id."""
    world = stage.world
    bare = SimulatedStore(Bucket(world)).of(world.machines.cluster.hex())
    create, read, reads = Stores._create, Stores._read, []

    def create_unmounted(stores: Stores, node: SimulatedNode, life: int, store: ObjectStore, name: str, body: bytes) -> None:
        create(stores, node, life, bare if name.startswith(PACKS) else store, name, body)

    def read_unmounted(stores: Stores, node: SimulatedNode, life: int, store: ObjectStore, download: Download) -> None:
        if download.name in bare.names(PACKS):
            reads.append(download)
            store = bare
        read(stores, node, life, store, download)

    with patch.object(Stores, "_create", create_unmounted), patch.object(Stores, "_read", read_unmounted):
        await stage.write()
        await _idle_until(stage, lambda: bool(reads))
        await stage.ship()
    for node in world.machines.existing:
        for replica in node.core.replicas.values():
            needed = packs_of([body for _, body in replica.stored.read(replica.cache.generation, b"", 1 << 30)])
            if hidden := needed.intersection(bare.names(PACKS)):
                raise Violation(
                    "losses", f"{node.name} has replaced a document by a stub, but the archive is missing {min(hidden)}"
                )


async def _idle_until(stage: EpisodeContext, done: Callable[[], bool]) -> None:
    """Let all documents but one become cold, until `done` returns true."""
    while not done():
        await stage.write(KEYS[:1])  # a document is cold once a later base is old enough
        await stage.housekeep()


async def _restore(stage: EpisodeContext) -> None:
    """Archive all entries, destroy the cluster, and wait until the operator has restored it."""
    await stage.ship()
    stage.destroy_all()
    await stage.let_operator_work(lambda: any(node.up for node in stage.world.machines.existing))
