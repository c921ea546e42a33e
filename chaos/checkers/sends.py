"""Checks messages (items) between documents, using coin transfers between `purse` documents as the workload.

An item runs at most once, despite leader changes, lost responses and deleted documents. The outcome reported to its sender is
true and final: an item that is reported as not run never runs. No item recreates a deleted purse. After all faults are healed,
no item is in flight and the number of coins is conserved, so no item was lost, or both delivered and returned.

A restore that includes a delivery includes its send, and one that includes a conclusion includes its delivery. It therefore
conserves coins too.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from cluster.documents.handlers.outbox import decode_conclusion, decode_delivery
from cluster.documents.runtime import ItemId
from cluster.shard.apply.forks import order_of
from cluster.shard.model.entries import CommandKind, LogCommand, is_document, sender_in

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World
    from cluster.shard.model.document import DocumentCheckpoint, LiveDocument

SPACE = "purse"
COINS = 1_000
"""The initial number of coins in a purse."""


class Sends(WorkloadChecker):
    """A checker that verifies that messages between documents run at most once, report their true outcome, and are
    never lost.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._used = any(work.space == SPACE for work in world.scenario.work)
        self._ran: dict[tuple[str, ItemId], tuple[int, int, int]] = {}
        """By sender and item: the log location at which the item ran."""
        self._fences: dict[tuple[str, str], tuple[int, int]] = {}
        """By sender and target: the fencing token of the last item that ran."""
        self._undone: set[tuple[str, ItemId]] = set()
        """Items that were reported to their senders as not run."""
        self._concluded_at: dict[tuple[str, ItemId], tuple[int, int, int]] = {}
        """By sender and item: the log location at which the sender learned the outcome."""
        self._made: dict[tuple[int, int, int], int] = {}
        """The coins of each creation, by its place in the log."""
        self._first: dict[str, tuple[int, int, int]] = {}
        """Where each purse was first created."""

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        if not self._used or command.space != SPACE:
            return
        place = (shard, index, offset)
        if command.kind == CommandKind.CREATE:
            self._made[place] = COINS
            if self._first.setdefault(command.key, place) != place and is_document(command.principal):
                raise Violation(
                    "sends", f"{command.key} was deleted, but a message sent before the deletion recreated it at {place}"
                )
        elif command.kind == CommandKind.FORK:
            self._made[place] = msgspec.msgpack.decode(order_of(command.payload).state)["coins"]
        elif command.kind == CommandKind.DELIVER:
            delivery, sender = decode_delivery(command.payload), sender_in(command.principal)
            if (sender, delivery.item) not in self._ran:
                if self._fences.get((sender, command.key), delivery.fence) != delivery.fence:
                    self.world.marks["items_refenced"] += 1
                self._fences[sender, command.key] = delivery.fence
            self._check_run((sender, delivery.item), place)
        elif command.kind == CommandKind.SENT:
            self._check_conclusion(f"{SPACE}/{command.key}", command.payload)
            self._concluded_at.setdefault((f"{SPACE}/{command.key}", decode_conclusion(command.payload).item), place)
        elif command.kind == CommandKind.FORGET:
            self.world.marks["senders_forgotten"] += 1

    def _check_run(self, item: tuple[str, ItemId], place: tuple[int, int, int]) -> None:
        if item in self._undone:
            raise Violation("sends", f"message {item} ran at {place}, although it was reported to its sender as not delivered")
        if self._ran.setdefault(item, place) != place:
            raise Violation("sends", f"message {item} ran twice: at {place}, and earlier at {self._ran[item]}")
        self.world.marks["items_run"] += 1

    def _check_conclusion(self, sender: str, payload: bytes) -> None:
        conclusion = decode_conclusion(payload)
        item = (sender, conclusion.item)
        if (conclusion.code >= 0) != (item in self._ran):
            raise Violation(
                "sends",
                f"the sender of message {item} received the outcome {conclusion.code}, "
                f"but the message ran at {self._ran.get(item)}",
            )
        if conclusion.code < 0:
            self._undone.add(item)

    def restored(self, ends: Mapping[int, int], records: Mapping[Name, DocumentCheckpoint]) -> None:
        """Check a restore that claims to be consistent across shards.

        ends: the last entry of each shard.
        records: the restored checkpoints, with their epochs from before the restore.
        """

        def has(place: tuple[int, int, int] | None) -> bool:
            return place is not None and place[1] <= ends.get(place[0], 0)

        for (sender, item), place in self._ran.items():
            record = records.get((SPACE, sender.removeprefix(f"{SPACE}/")))
            if has(place) and record is not None and record.epoch and (record.epoch, record.index) < item[:2]:
                raise Violation("sends", f"the restore includes the delivery of {(sender, item)} at {place}, but not its send")
            if has(self._concluded_at.get((sender, item))) and not has(place):
                raise Violation(
                    "sends", f"the restore includes the outcome of {(sender, item)}, but not its delivery at {place}"
                )

    def behind(self) -> list[str]:
        """Documents with items in flight."""
        return [f"{'/'.join(name)} has messages in flight" for name, live in self._purses().items() if live.sends]

    def _purses(self) -> dict[Name, LiveDocument]:
        """All purses, including deleted ones."""
        leaders = [
            (shard, replica)
            for node in (self.world.running() if self._used else ())
            for shard, replica in node.core.replicas.items()
            if replica.serves
        ]
        names = [(replica, name) for shard, replica in leaders for name in self.world.documents_of(shard) if name[0] == SPACE]
        return {name: self.world.final_document(replica, name) for replica, name in names}

    def finished(self) -> None:
        """Check that the number of coins is conserved."""
        living = [name for name, live in self._purses().items() if live.instance is not None]
        views = {name: self.world.final_view(name, self.world.clients[0].name) for name in living}
        coins, made = sum(view["coins"] for view in views.values()), sum(self._made.values())
        if coins != made:
            raise Violation("sends", f"coins are not conserved: the purses began with {made}, and now hold {coins}: {views}")
