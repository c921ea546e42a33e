"""Checks that replica moves, shard splits, node removals and the loss of one node lose neither history nor code.

At the end of a run, some disk holds each command of each document's history, and all code that checkpoints and histories
reference.

The check excludes:
- Runs with corruption or divergence.
- A second loss. If several nodes are gone, their disks still count, unless they were wiped.
- History that has expired or was left to the archive (see `old_history.py`), and history before an erasure or a thaw.

The checker only inspects disks and memory. It loads no document, because that would trigger a code fetch.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.disk_contents import DiskContents
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from chaos.plans.faults import COSTLY, Wipe
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId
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
        self.needed = not any(isinstance(fault, COSTLY) and not isinstance(fault, Wipe) for fault in scenario.faults)
        offloads = scenario.archive is not None and scenario.archive.config.cold_after_ms > 0
        self._whole = scenario.history_ms == math.inf and not offloads
        """Whether the complete history is required."""
        self._calm_ms = scenario.lasts_ms + CALM_AFTER_MS if scenario.faults or scenario.aimed else 0.0
        self._deleted: set[NodeId] = set()
        """Nodes that left while no fault was active. Their directories count as deleted."""

    def turned(self, node: SimulatedNode) -> None:
        world = self.world
        if node.name in world.story.leaving and world.now_ms > world.safety_ms(self._calm_ms):
            self._deleted.add(node.name)

    def behind(self) -> list[str]:
        """Check for lost code early, because other checkers would wait indefinitely for a document whose code is lost."""
        if self._deleted:
            self._find_code({code: name for name, _, code in self._documents()})
        return []

    def finished(self) -> None:
        rows = _rows(self._disks())
        named: dict[bytes, Name] = {}
        for name, chain, code in self._documents():
            history = self._history(name, chain[:CHAIN_MARK_BYTES], rows)
            named |= {code: name} | {command.code_hash: name for row in history for command in row.commands}
        self._find_code(named)
        if self._whole:
            self.world.marks["histories_kept"] += 1

    def _disks(self) -> list[Disk]:
        nodes = [node for node in self.world.nodes.values() if node.name not in self._deleted]
        is_one_loss = sum(node.gone for node in nodes) == 1
        return [node.disk for node in nodes if not (is_one_loss and node.gone)]

    def _documents(self) -> Iterator[tuple[Name, bytes, bytes]]:
        """Each document at its leader, with its chain, and its code if it is alive."""
        leaders = [replica for node in self.world.running() for replica in node.core.replicas.values() if replica.serves]
        for replica in leaders:
            for name in self.world.documents_of(replica.id) if replica.id != SYSTEM_SHARD else ():
                live = replica.cache.peek(*name)
                body = replica.cache.read_checkpoint(DocumentId(*name)) if live is None else None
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
        while mark != _BEGINNING:
            if (row := rows.get(mark)) is not None:
                found.append(row)
                mark = _BEGINNING if any(command.kind in _ENDS for command in row.commands) else row.before
            elif not self._whole:
                break
            elif (earlier := self._before_pending(DocumentId(*name), mark)) is not None:
                mark = earlier
            else:
                before = f" before entry {found[-1].log_index}" if found else ""
                raise Violation("kept", f"no node has the last command of {'/'.join(name)}{before}")
        return found

    def _before_pending(self, document: DocumentId, mark: bytes) -> bytes | None:
        """The previous mark, if a disk has the command as an unapplied entry. A run can end before a retired copy replays."""
        applied = self.world.deletions.commands[document]
        if (link := applied.link(mark)) is None:
            return None
        copies = (DiskContents(disk, counts_moved=True).of(document, applied) for disk in self._disks())
        return link[1] if any(link[0] in each.pending for each in copies) else None


def _rows(disks: list[Disk]) -> dict[bytes, HistoryRow]:
    """The history rows on these disks, by the chain mark after each row. The system shard's large history is omitted."""
    system = keys.history_shard(SYSTEM_SHARD)
    values = (
        disk.peek(Family.HISTORY, key) for disk in disks for key in disk.keys(Family.HISTORY) if not key.startswith(system)
    )
    rows = (decode_row(value[keys.CHECKSUM_BYTES + keys.HISTORY_COUNT_BYTES :]) for value in dict.fromkeys(values) if value)
    return {row.after: row for row in rows}
