"""Keeps the data of replicas that have left service, and is the only place that destroys it.

**Retire freely.** Data that leaves service becomes a *retired copy*, whatever the reason: a move, a recovery, a lost log, or a
split or snapshot that takes a range away (`cluster.node.core.replicas.split_cleanup`). It takes no part in its shard. It serves
its command history, and a recovery can continue from it. Its record (`ReplicaRecord.reserve`) calls it a reserve, as release
0.4 did.

**Destroy in one place.** `_collect` destroys a retired copy only if the operator has given it up, or if each of its hash ranges

- is covered by this node's running replica (`cluster.node.core.replicas.labels`), or
- is covered by running replicas on `replication_factor` other nodes (`cluster.node.core.replicas.witnesses`). If a full disk
  blocks a replacement, which counts as a fault, a majority of them is enough.

A copy that no replica can cover is corrupt, or from an abandoned timeline. It counts as given up once its ranges have been
healthy for `KEPT_MS`.

Invariant: only faults reduce the number of copies of a command. A wrong removal, split or recovery plan cannot.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidRequest
from cluster.ids import ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.replicas.labels import labels_of, labels_of_stopped
from cluster.node.core.replicas.registry import ReplicaRegistry, is_faulty, retired_record
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.shard.faults.salvage import ReadSalvage
from cluster.shard.messages.copies import Label

RECOVERED = "it was removed by a recovery"
REMOVED = "it was removed from its shard"
"""Reasons for `ReplicaRecord.why`."""
KEPT_MS = 7 * 24 * 3_600_000
SAVE_EVERY_MS = 600_000
"""How often the healthy time of a copy is stored. A restart loses the rest, which only delays the copy's expiry."""
ROUND_MS_MAX = 5_000
"""The most healthy time that one round adds, in case the process was paused."""


class RetiredCopy(NamedTuple):
    """The state of a retired copy, for operators.

    left_ms: how much longer its ranges must be healthy before it expires.
    is_healthy: whether they were healthy in the last round. No replica covers the copy then.
    """

    record: ReplicaRecord
    left_ms: int
    is_healthy: bool


class Custody:
    """The component that retires a node's replicas, and destroys its retired copies."""

    def __init__(
        self, context: CoreContext, held: ReplicaRegistry, aside: CopyRelocator, witnesses: Witnesses, read_salvage: ReadSalvage
    ) -> None:
        self._context = context
        self._held = held
        self._aside = aside
        self._witnesses = witnesses
        self._read_salvage = read_salvage
        self._round_ms: float | None = None
        self._healthy: set[ShardId] = set()
        """The storage IDs of the copies whose ranges were healthy in the last round."""
        self._unsaved_ms: Counter[ShardId] = Counter()
        """The healthy time that the record of each copy does not include yet."""

    def retire(self, shard: ShardId, term: Term, why: str) -> None:
        """Turn a running or lost replica that was removed by `term` into a retired copy. Its data does not change."""
        record = self._held.records[shard]
        replica = self._context.replicas.get(shard)
        retired = retired_record(record, replica, term, why)
        if replica is not None:
            retired = replace(retired, labels=labels_of(replica))
            if is_faulty(replica):  # otherwise a salvage could hide the fault
                replica.stored.note_damage(replica.health.damaged or replica.health.diverged, self._context.turn.batch)
            replica.checkpoint(self._context.turn)
            self._held.stop(shard)
        self._held.save(retired)
        self._context.liveness.floor_term(shard, retired.term)
        self._context.liveness.accept(shard)

    def _collect(self, storage_id: ShardId, record: ReplicaRecord, *, is_given_up: bool) -> bool:
        """Destroy the retired copy with this storage ID if the rule allows it. Returns whether it did."""
        shard = record.shard.shard
        is_awaited = shard in self._held.lost or shard in self._held.narrowing or self._aside.is_moving(shard)
        is_blocking = is_awaited and self._aside.lacks_room
        if not (is_given_up or self.is_covered(self._labels(storage_id, record), is_blocking=is_blocking)):
            return False
        self._aside.destroy(storage_id)
        self._unsaved_ms.pop(storage_id, None)
        return True

    def is_covered(self, labels: Iterable[Label], *, is_blocking: bool) -> bool:
        """Whether this round's witnesses cover the labels. is_blocking: whether a full disk blocks a replica meanwhile."""
        wanted = self._replication_factor
        if is_blocking:
            wanted = wanted // 2 + 1
        covering = [self._witnesses.covering(part) for _, part in self._witnesses.parts(labels)]
        return all(self._context.node in nodes or len(nodes) >= wanted for nodes in covering)

    def begin_round(self, now_ms: float) -> None:
        """Destroy the copies that the last round has covered or expired, and ask about the others. Called by housekeeping."""
        passed_ms = 0 if self._round_ms is None else int(min(now_ms - self._round_ms, ROUND_MS_MAX))
        self._round_ms = now_ms
        self._healthy = set()

        remaining: list[Label] = []
        for storage_id, record in self._aside.retired_copies():
            labels = self._labels(storage_id, record)
            responding = [self._witnesses.responding(part) for _, part in self._witnesses.parts(labels)]
            if is_healthy := all(len(nodes) >= self._replication_factor for nodes in responding):
                self._unsaved_ms[storage_id] += passed_ms
            if not self._collect(storage_id, record, is_given_up=is_healthy and self._left_ms(storage_id, record) <= 0):
                remaining += labels
                self._healthy |= {storage_id} if is_healthy else set()
                if record.labels is None or self._unsaved_ms[storage_id] >= SAVE_EVERY_MS:
                    self._save(storage_id, replace(record, labels=labels), self._left_ms(storage_id, record))

        self._witnesses.begin_round()
        self._witnesses.ask(remaining)

    # -- operators ---------------------------------------------------------------------------------------------------

    def copies(self) -> list[RetiredCopy]:
        """Describe this node's retired copies."""
        retired = self._aside.retired_copies()
        return [
            RetiredCopy(record, self._left_ms(storage_id, record), storage_id in self._healthy)
            for storage_id, record in retired
        ]

    def keep(self, shard: ShardId, healthy_ms: int) -> None:
        """Let the retired copies of a shard expire only after this much further healthy time. Raises InvalidRequest."""
        for storage_id, record in self._copies_of(shard):
            self._save(storage_id, record, healthy_ms)

    def give_up(self, shard: ShardId) -> None:
        """Destroy the retired copies of a shard, whatever they hold. Raises InvalidRequest."""
        for storage_id, record in self._copies_of(shard):
            self._collect(storage_id, record, is_given_up=True)

    def _copies_of(self, shard: ShardId) -> list[tuple[ShardId, ReplicaRecord]]:
        found = [(storage_id, record) for storage_id, record in self._aside.retired_copies() if record.shard.shard == shard]
        if not found:
            raise InvalidRequest(f"{self._context.node} has no retired copy of shard {shard}")
        return found

    @property
    def _replication_factor(self) -> int:
        return self._context.metadata.current.placement.replication_factor

    def _left_ms(self, storage_id: ShardId, record: ReplicaRecord) -> int:
        return KEPT_MS - record.healthy_ms - self._unsaved_ms[storage_id]

    def _save(self, storage_id: ShardId, record: ReplicaRecord, left_ms: int) -> None:
        self._unsaved_ms.pop(storage_id, None)
        self._aside.update(storage_id, replace(record, healthy_ms=KEPT_MS - left_ms))

    def _labels(self, storage_id: ShardId, record: ReplicaRecord) -> tuple[Label, ...]:
        """Return the labels of a copy. Unless it was retired while it was running, they are first read from its data."""
        if record.labels is not None:
            return record.labels
        return labels_of_stopped(record.shard, self._read_salvage(storage_id, record.first))
