"""Checks the history that remains after a document's old commands are deleted.

The remaining history has no gaps, starts with the checkpoint at its first position, and ends at the document's current state.
No command is deleted before it expires. Each row carries marks of the document's hash chain before and after it, so rows with
different commands would not connect.

If the cluster has an archive, it holds the rest, back to the command that created the document. A document that is loaded from
the archive regains its last command.
"""

from __future__ import annotations

import math
from itertools import pairwise
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from chaos.plans.faults import ClocksAhead
from cluster.documents.runtime import Code
from cluster.errors import HistoryTrimmed, StorageError
from cluster.errors.obstacles import DocumentNotReady
from cluster.ids import DocumentId
from cluster.node.restore.catalog.history import read_older
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CHAIN_MARK_BYTES, CommandKind, HistoryRow, decode_first_row, decode_row, is_cut
from cluster.shard.persistence.history_truncation import first_record
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.history import StoredCommands

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode

ALL = 1 << 30
BEGINNINGS = (CommandKind.CREATE, CommandKind.FORK, CommandKind.IMPORT, CommandKind.ERASE)
"""The kinds of commands that start a history: nothing before them is retained."""


class OldHistory(Checker):
    """A checker that verifies that a truncated document history is contiguous, starts at a valid checkpoint, and was not
    truncated early.
    """

    def finished(self) -> None:
        archive = self.world.scenario.archive
        offloads = archive is not None and archive.config.cold_after_ms > 0
        if self.world.scenario.history_ms == math.inf and not offloads:
            return
        for node in self.world.running():
            for replica in node.core.replicas.values():
                cuts = offloads or replica.stored.old_history is not None
                if cuts and replica.stored.lacking is None and not replica.health.damaged:
                    for name in self.world.documents_of(replica.id):
                        self._look_at(node, replica, name)

    def _look_at(self, node: SimulatedNode, replica: ShardReplica, name: Name) -> None:
        history, document = replica.stored.history, DocumentId(*name)
        installed = self.world.replicas.has_installed(node.name, replica.id)
        try:
            live = replica.cache.get(*name)
            first, epochs = history.first(document), history.epochs(document)
            # the archive has every epoch
            if any(self.world.divergences.differs(name, epoch) for epoch in range(live.epoch + 1)):
                return
            if first is None:
                if live.index and not installed:
                    raise Violation("old history", f"{node.name} has {live.id} at {live.position} without any history")
                return
            rows = [
                decode_row(body)
                for epoch in epochs
                for _, _, body in history.read(document, epoch, history.earliest_index(document, epoch) or 0, ALL)
            ]
            record = first_record(replica.cache, history, document)
        except HistoryTrimmed as error:
            if not installed:
                raise Violation("old history", f"{node.name}: {error.message}") from None
            return  # peers deleted the history during its transfer, which can outlast the short retention of simulated runs
        except (StorageError, DocumentNotReady):
            return  # the disk has a fault, or the node never needed the code
        if is_cut(first.body) and self.world.scenario.archive is not None and not installed:
            rows = self._archived(document, first) + rows
            if any(row.commands[0].kind == CommandKind.ERASE and row.codes[0] == Code.OK for row in rows[1:]):
                raise Violation("old history", f"the erased history of {name} is still readable")
            if rows[0].commands[0].kind not in BEGINNINGS:
                raise Violation("old history", f"{node.name} deleted commands of {name} that the archive does not have")
            self.world.marks["histories_read_on_in_the_archive"] += 1
        elif rows[0].commands[0].kind not in BEGINNINGS and not is_cut(first.body) and not installed:
            raise Violation("old history", f"{node.name} is missing the history of {live.id} before {rows[0]}")
        self._check_rows(node, live, rows)
        if decode_first_row(first.body).record is None:
            return
        self.world.marks["histories_cut"] += 1
        self.world.marks["histories_cut_in_use"] += len(rows) > 1
        self._check_time(node, name, decode_row(first.body))
        if record:
            self.world.replicas.kept(node.name, replica.id, name, first.last, record)
        elif not installed:
            raise Violation(
                "old history", f"the history of {name} on {node.name} starts at {first.last}, but has no checkpoint there"
            )

    def _check_rows(self, node: SimulatedNode, live: LiveDocument, rows: list[HistoryRow]) -> None:
        for before, after in pairwise(rows):
            if before.after != after.before and after.commands[0].kind != CommandKind.THAW:
                raise Violation("old history", f"{node.name} is missing commands of {live.id} between {before} and {after}")
        if rows[-1].after != live.chain[:CHAIN_MARK_BYTES]:
            raise Violation("old history", f"{node.name} has {live.id} at {live.position}, but its history ends earlier")

    def _archived(self, document: DocumentId, own: StoredCommands) -> list[HistoryRow]:
        """The archived history before the locally stored commands `own`, read through the same code that operators use."""
        rows: list[HistoryRow] = []
        store = self.world.archiving.store
        for epoch in read_older("", document, own, own.epoch, 0, 1, store).epochs:
            following = 0
            while page := read_older("", document, own, epoch, following, 50, store).rows:
                rows += [decode_row(body) for _, _, body in page]
                following = page[-1][0] + page[-1][1]
        return rows

    def _check_time(self, node: SimulatedNode, name: Name, first: HistoryRow) -> None:
        """Check that the first row, and so all deleted history, had expired. An erasure deletes history of any age."""
        erased = first.commands[0].kind == CommandKind.ERASE
        if erased or any(isinstance(fault, ClocksAhead) for fault in self.world.scenario.faults):
            return
        newest_ms = max(self.world.injector.jumped_from_ms, *(each.wall_ms for each in self.world.nodes.values()))
        if first.now_ms > newest_ms - self.world.scenario.history_ms:
            raise Violation("old history", f"{node.name} deleted commands of {name} too early: the history starts at {first}")
