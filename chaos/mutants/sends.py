"""Mutants in messages between documents."""

from __future__ import annotations

import math
from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import SENDS, SENDS_AND_FORKS
from cluster.documents.handlers.outbox import OUTBOX_FIELD, DocumentOutbox
from cluster.documents.runtime import ABSENT, Item, ItemId
from cluster.foundation.session.operations import Reply
from cluster.shard.apply import forks, kinds, runner
from cluster.shard.model.deduplication import DedupTable, Verdict
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.outbox_queries import DedupState, Fence, decode_memory
from cluster.shard.persistence.pending_work import PendingWorkScanner
from cluster.shard.proposals import outbox_relay
from cluster.shard.proposals.dedup_gc import DedupGC
from cluster.shard.proposals.delivery import DeliveryAction, DeliveryOutcome, DeliveryStateMachine
from cluster.shard.proposals.outbox_relay import OutboxRelay

MUTANTS, mutant = collector()


def _judge_otherwise(patch: Patch, wrong: Verdict) -> None:
    """Let items run that should not for this reason."""

    def judge(heard: DedupTable, sender: str, item: ItemId, fence: Fence, epoch: int, senders_max: int) -> Verdict:
        verdict: Verdict = original(heard, sender, item, fence, epoch, senders_max)
        return Verdict.RUN if verdict is wrong else verdict

    original = patch.set(DedupTable, "judge", judge)


@mutant("a message runs again if its acknowledgement is lost", SENDS)
def item_runs_again(patch: Patch) -> None:
    _judge_otherwise(patch, Verdict.REPEAT)


@mutant("a purged document is treated as new, whatever messages it had received", SENDS)
def fences_ignored(patch: Patch) -> None:
    _judge_otherwise(patch, Verdict.FENCED)


@mutant("senders are evicted while their messages are pending", SENDS)
def forgotten_unasked(patch: Patch) -> None:
    def take(forgetting: DedupGC, now_ms: float) -> Any:
        for name, crowded in forgetting._crowded.items():
            live = forgetting._cache.peek(*name)
            if live is not None and live.heard is not None:
                crowded.concluded = [(heard.sender, heard.item) for heard in live.heard.quietest(0, 64)]
        return original(forgetting, now_ms)

    original = patch.set(DedupGC, "take", take)


@mutant("a leader delivers messages with a fence that it never confirmed", SENDS)
def fence_unconfirmed(patch: Patch) -> None:
    def told(machine: DeliveryStateMachine, memory: DedupState) -> DeliveryAction:
        act: DeliveryAction = original(machine, memory)
        return machine.confirmed() if act is DeliveryAction.CONFIRM else act

    original = patch.set(DeliveryStateMachine, "told", told)


@mutant("a message that was sent before counts as undelivered if a nearby replica has not seen it", SENDS)
def replica_believed(patch: Patch) -> None:
    def glanced(relay: OutboxRelay, lane: Any, reply: Reply, now_ms: float) -> None:
        item = (lane.name, lane.to, lane.item.id)
        if item in sent and reply.failure is None and decode_memory(reply.payload).item != lane.item.id:
            lane.machine.ending = DeliveryOutcome(ABSENT)
            relay._do(lane, DeliveryAction.CONCLUDE, now_ms)
        else:
            sent.add(item)
            original[DeliveryAction.GLANCE](relay, lane, reply, now_ms)

    sent: set[tuple[Any, ...]] = set()
    original = OutboxRelay._TOLD
    patch.set(OutboxRelay, "_TOLD", {**original, DeliveryAction.GLANCE: glanced})


@mutant("a document's pending messages are lost when it is deleted", SENDS)
def outbox_deleted(patch: Patch) -> None:
    def end_changes(live: LiveDocument, command: LogCommand) -> None:
        parting = live.parting
        original(live, command)
        live.parting = parting

    original = patch.set(runner, "_end_changes", end_changes)


@mutant("a late message recreates its deleted target", SENDS)
def target_comes_back(patch: Patch) -> None:
    patch.set(kinds, "is_document", lambda principal: False)


@mutant("a withdrawn message immediately counts as undelivered", SENDS)
def taken_back_unasked(patch: Patch) -> None:
    def take_back(outbox: DocumentOutbox, id: str) -> int:
        found: int = original(outbox, id)
        if found:
            outbox._items[id].to = "purse/-"
            outbox._count_again()
        return found

    original = patch.set(DocumentOutbox, "take_back", take_back)


@mutant("a leader is not notified that a document has another message for the same target", SENDS)
def next_item_unheard(patch: Patch) -> None:
    def news(outbox: DocumentOutbox) -> dict[str, Item | None] | None:
        found: dict[str, Item | None] | None = original(outbox)
        return None if found is None else dict.fromkeys(found)

    original = patch.set(DocumentOutbox, "news", news)


@mutant("a new leader does not scan for pending messages", SENDS)
def outboxes_unread(patch: Patch) -> None:
    patch.set(
        outbox_relay, "PendingWorkScanner", lambda cache, index, first: PendingWorkScanner(cache, index, first, due_ms=math.inf)
    )


@mutant("a fork resends the payments that its source has in flight", SENDS_AND_FORKS)
def fork_pays_again(patch: Patch) -> None:
    def disarmed(state: bytes) -> bytes:
        fields = msgspec.msgpack.decode(original(state), type=dict[str, msgspec.Raw])
        before = msgspec.msgpack.decode(state, type=dict[str, msgspec.Raw])
        return msgspec.msgpack.encode(fields | {name: before[name] for name in before if name == OUTBOX_FIELD})

    original = patch.set(forks, "disarmed", disarmed)
