"""Episodes in which a restore replays commands that were logged around an offload. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim.disasters.strikes import until
from chaos.sim.disasters.traffic import CLIENT, KEYS
from cluster.archive.names import BASES
from cluster.documents.deploy.bundle import from_source
from cluster.session.operations import Kind, Operation
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.proposals.links import Links

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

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


async def link_behind_offload(stage: Stage) -> None:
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
        while not offloads:
            await stage.write(KEYS[:1])  # a document is cold once a later base is old enough
            await stage.housekeep()
    stage.stall_uploads(*world.names, prefix=BASES)  # the restore must replay the offload
    with patch.object(Links, "take", offload_with_update):
        await call(Kind.SEND, SHOP, "raise_price")
        await until(lambda: not offloads)
    await call(Kind.SEND, CART, "buy")
    before = (await call(Kind.READ, CART))["paid"]
    await stage.ship()
    stage.destroy_all()
    await stage.let_operator_work(lambda: any(node.up for node in world.machines.existing))
    if (after := (await call(Kind.READ, CART))["paid"]) != before:
        raise Violation("states", f"a document had paid {before}, but has paid {after} after a restore")
