"""Checks that replica moves, shard splits and node removals lose neither history nor code.

At the end of a run, some disk holds each command of each document's history, and all code that checkpoints and histories
reference.

History and code reach a new replica only after it may vote, so there may briefly be a single copy. The check therefore
excludes:
- Runs in which a fault destroys data on a disk. The disk of a machine that died or left during the faults still counts.
- History, if a leader requested it without success, or lost contact with a member whose replica is gone at the end, because a
  move then proceeds without it. In runs with splits, losing contact with any member is enough. History that a node had when it
  applied a split is still required, unless the old or the new shard was moved off that node.
- History that has expired or was left to the archive (see `old_history.py`), and history before an erasure or a thaw.

The checker only inspects disks and memory. It loads no document, because that would trigger a code fetch.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from chaos.plans.faults import COSTLY
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ReplicaId, ShardId
from cluster.shard.model.document import NO_CHAIN, decode_record
from cluster.shard.model.entries import CHAIN_MARK_BYTES, CommandKind, HistoryRow, decode_row
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.disk import Disk
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

CALM_AFTER_MS = 2_000.0
"""The time after the last fault by which all nodes are in contact again."""
_BEGINNING = NO_CHAIN[:CHAIN_MARK_BYTES]
_ENDS = (CommandKind.ERASE, CommandKind.THAW)


class HistoryDurabilityChecker(Checker):
    """A checker that verifies that document history and code survive replica moves, shard splits and node removals."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        scenario = world.scenario
        self.needed = not any(isinstance(fault, COSTLY) for fault in scenario.faults)
        shelves = scenario.archive is not None and scenario.archive.config.cold_after_ms > 0
        self._whole = scenario.history_ms == math.inf and not shelves
        """Whether the complete history is required."""
        self._splits_whole = self._whole
        """Whether splits must preserve all history. It stays true when `_whole` becomes false."""
        self._passed: dict[tuple[NodeId, ShardId, ReplicaId, int], set[bytes]] = {}
        """The history rows that each replica had when it applied a split, identified by the chain mark after each row."""
        self._unheard: set[tuple[NodeId, ShardId, ReplicaId]] = set()
        """Replicas that were unreachable while their leader waited for history."""
        self._calm_ms = scenario.lasts_ms + CALM_AFTER_MS if scenario.faults or scenario.aimed else 0.0
        self._deleted: set[NodeId] = set()
        """Nodes that left while no fault was active. Their directories count as deleted."""

    def applied(self, node: SimulatedNode) -> None:
        """Record a replica's history when it applies a split, before it deletes the data that moved to the new shard."""
        for each in node.core.replicas.values() if self._splits_whole else ():
            if each.stored.leaving and (at := (node.name, each.id, each.replica, each.shard.end)) not in self._passed:
                own = [key for key in node.disk.keys(Family.HISTORY) if key.startswith(keys.history_shard(each.id))]
                self._passed[at] = set(_decoded(node.disk.durable(Family.HISTORY, key) for key in own))

    def turned(self, node: SimulatedNode) -> None:
        world = self.world
        if node.name in world.story.leaving and world.now_ms > world.safety_ms(self._calm_ms):
            self._deleted.add(node.name)
        for replica in node.core.replicas.values() if self._whole else ():
            stored = replica.stored
            if (stored.lacking or stored.leaving) and replica.leads and replica.id != SYSTEM_SHARD:
                heard = {node.name, *(name for name, peer in node.core.liveness._peers.items() if peer.acking)}
                places = replica.raft.configuration.places
                self._unheard |= {(name, replica.id, member) for member, name in places if name not in heard}
                if stored.asked_in_vain or (self._unheard and world.scenario.splits_ms):
                    self._whole = False

    def behind(self) -> list[str]:
        """Check for lost code early, because other checkers would wait indefinitely for a document whose code is lost."""
        if self._deleted:
            self._find_code({code: name for name, _, code in self._documents()})
        return []

    def finished(self) -> None:
        self._whole = self._whole and self._unheard <= self._held()
        rows = _rows(self._disks())
        named: dict[bytes, Name] = {}
        for name, chain, code in self._documents():
            history = self._history(name, chain[:CHAIN_MARK_BYTES], rows)
            named |= {code: name} | {command.code_hash: name for row in history for command in row.commands}
        self._find_code(named)
        if self._whole:
            self.world.marks["histories_kept"] += 1

    def _held(self) -> set[tuple[NodeId, ShardId, ReplicaId]]:
        return {(node.name, each.id, each.replica) for node in self.world.running() for each in node.core.replicas.values()}

    def _disks(self) -> list[Disk]:
        return [node.disk for node in self.world.nodes.values() if node.name not in self._deleted]

    def _documents(self) -> Iterator[tuple[Name, bytes, bytes]]:
        """Each document at its leader, with its chain, and its code if it is alive."""
        leaders = [replica for node in self.world.running() for replica in node.core.replicas.values() if replica.serves]
        for replica in leaders:
            for name in self.world.documents_of(replica.id) if replica.id != SYSTEM_SHARD else ():
                live = replica.cache.peek(*name)
                body = replica.cache.stored(DocumentId(*name)) if live is None else None
                known = decode_record(body) if body else live
                if known is not None:
                    yield name, known.chain, known.code_hash if known.alive else b""

    def _find_code(self, named: dict[bytes, Name]) -> None:
        disks = self._disks()
        for code, name in named.items():
            if code and all(disk.peek(Family.BUNDLES, code) is None for disk in disks):
                raise Violation(
                    "kept", f"no node has the code {code.hex()[:12]}, which {'/'.join(name)} or its history references"
                )

    def _history(self, name: Name, mark: bytes, rows: dict[bytes, HistoryRow]) -> list[HistoryRow]:
        """The rows that lead to a mark of the document's chain, the newest first."""
        found: list[HistoryRow] = []
        while mark != _BEGINNING and mark in rows:
            found.append(row := rows[mark])
            mark = _BEGINNING if any(command.kind in _ENDS for command in row.commands) else row.before
        if mark != _BEGINNING and (self._whole or self._left_by_split(name, mark)):
            before = f" before entry {found[-1].log_index}" if found else ""
            raise Violation("kept", f"no node has the last command of {'/'.join(name)}{before}")
        return found

    def _left_by_split(self, name: Name, mark: bytes) -> bool:
        """Whether a node had a row when its document left a shard, and still has replicas of that shard and the current one.

        Both replicas have the same ID. After several splits, only the last shard that had the row on that node counts, because
        a move of that shard takes the row with it.
        """
        owner = self.world.splits.shard_map.shard_of(*name)
        held = self._held()
        last = {
            (node, replica): shard
            for (node, shard, replica, _), marks in self._passed.items()
            if mark in marks and shard != owner
        }
        return any({(node, shard, replica), (node, owner, replica)} <= held for (node, replica), shard in last.items())


def _rows(disks: list[Disk]) -> dict[bytes, HistoryRow]:
    """The history rows on these disks, by the chain mark after each row. The system shard's large history is omitted."""
    system = keys.history_shard(SYSTEM_SHARD)
    values = (
        disk.peek(Family.HISTORY, key) for disk in disks for key in disk.keys(Family.HISTORY) if not key.startswith(system)
    )
    return _decoded(values)


def _decoded(values: Iterator[bytes | None]) -> dict[bytes, HistoryRow]:
    rows = (decode_row(value[keys.CHECKSUM_BYTES + keys.HISTORY_COUNT_BYTES :]) for value in dict.fromkeys(values) if value)
    return {row.after: row for row in rows}
