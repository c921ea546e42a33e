"""Delivers late duplicates of messages between documents, as a slow node or a deposed leader would.

Some are verbatim copies. Others are delivered by a real `DeliveryStateMachine` that is unaware of what has happened to the
message since. `chaos.checkers.sends` detects a message that runs twice.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.documents.handlers.outbox import decode_delivery
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.model.causes import NO_CAUSE
from cluster.shard.model.entries import CommandKind, LogCommand, is_document, principal_of, sender_in
from cluster.shard.model.outbox_queries import HEARD_CHANNEL, WAITS_CHANNEL, PendingQuery, decode_memory, encode
from cluster.shard.proposals.delivery import DeliveryAction, DeliveryStateMachine

if TYPE_CHECKING:
    from chaos.sim.world import World

SHARE = 0.3
"""Share of messages that are duplicated."""
WITHIN_MS = (0.0, 1_500.0)


class LateDuplicates(Observer):
    """An observer that redelivers some committed messages between documents after a delay, to test deduplication."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("late items")
        self._waiting = 0

    def entry_committed(self, commands: list[LogCommand]) -> None:
        for command in commands:
            creates = command.kind == CommandKind.CREATE and is_document(command.principal)
            if not (creates or command.kind == CommandKind.DELIVER) or self.world.now_ms > self.world.safety_ms(SAFETY_MS):
                continue
            if self._source.random() < SHARE:
                again = self._create if creates else self._deliver if self._source.random() < 0.5 else self._bring
                self._waiting += 1
                self.world.after(self._source.uniform(*WITHIN_MS), "call", self._begin, again, command)

    def unfinished(self) -> list[str]:
        """Duplicates that still await a response."""
        return [f"{self._waiting} late messages between documents are pending"] if self._waiting else []

    def _begin(self, again: Callable[[LogCommand], None], command: LogCommand) -> None:
        self._waiting -= 1
        again(command)

    def _create(self, command: LogCommand) -> None:
        self._ask(Kind.CREATE, f"{command.space}/{command.key}", command.principal, "", b"{}")

    def _deliver(self, command: LogCommand) -> None:
        self._ask(Kind.DELIVER, f"{command.space}/{command.key}", command.principal, "", command.payload)

    def _bring(self, command: LogCommand) -> None:
        """Deliver the message as a leader would if it found the message in the sender's outbox."""
        machine, target, sender = DeliveryStateMachine(), f"{command.space}/{command.key}", sender_in(command.principal)
        delivery = decode_delivery(command.payload)

        def go_on(act: DeliveryAction) -> None:
            if act is DeliveryAction.CONFIRM:
                question = encode(PendingQuery(delivery.item))
                self._ask(Kind.READ, sender, principal_of(sender), WAITS_CHANNEL, question, confirmed)
            elif act is DeliveryAction.DELIVER and machine.fence is not None:
                again = msgspec.structs.replace(delivery, fence=machine.fence)
                self._deliver(msgspec.structs.replace(command, payload=msgspec.json.encode(again)))

        def on_reply(reply: Reply) -> None:
            go_on(machine.on_dedup_state(decode_memory(reply.payload)))

        def confirmed(reply: Reply) -> None:
            if reply.payload == b"true":
                go_on(machine.on_confirmation())

        first = machine.begin(delivery.item, cut=False, creates=False)
        assert first is DeliveryAction.GLANCE, "it knows no fence"
        self._ask(Kind.READ, target, command.principal, HEARD_CHANNEL, b"", on_reply)

    def _ask(
        self, kind: Kind, document: str, who: str, channel: str, payload: bytes, then: Callable[[Reply], None] | None = None
    ) -> None:
        """Send an operation. then: called with the response if the operation succeeds."""
        space, _, key = document.partition("/")
        self._waiting += 1
        operation = Operation(0, kind, space, key, who, channel, payload, cause=NO_CAUSE)  # the original entry has the cause
        UnaryCall(self.world, self._source, operation, partial(self._answered, then), once=True).start()

    def _answered(self, then: Callable[[Reply], None] | None, reply: Reply) -> None:
        self._waiting -= 1
        if then is not None and reply.failure is None:
            then(reply)
