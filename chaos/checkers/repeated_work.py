"""Checks the bound on the steps that a restart would repeat for one document."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import Name, NodeId, ShardId
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.model.document import ExecutedBatch, LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.persistence import cache as caching

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

STEPS_PER_BYTE: Final = 4
"""The steps that the manual allows for each byte of a checkpoint."""


class _Unsaved(NamedTuple):
    """The entries that a document's checkpoint lacks, their steps, and whether those have reached the bound."""

    first: int
    last: int
    steps: int
    is_due: bool


class RepeatedWork(Checker):
    """A checker that fails the run if a document runs another entry although its unsaved steps have reached the bound.

    Documents whose checkpoints are encoded in slices are exempt, because they keep running meanwhile.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._unsaved: dict[tuple[NodeId, Name], _Unsaved] = {}

    def booted(self, node: SimulatedNode) -> None:
        count = self._count

        class CountedWork(RecentWork):
            """A node's record of its work, which shows the outcomes of commands to the checker."""

            __slots__ = ()

            def ran_entry(
                self,
                began_s: float,
                shard: ShardId,
                commands: Sequence[LogCommand],
                rows: Sequence[tuple[LiveDocument, ExecutedBatch]],
                spent: Mapping[Name, float],
            ) -> None:
                if not node.replays_retired_copy:
                    for live, executed in rows:
                        count(node, live.id, sum(outcome.steps for outcome in executed.outcomes))
                super().ran_entry(began_s, shard, commands, rows, spent)

        node.core.context.work.__class__ = CountedWork

    def _count(self, node: SimulatedNode, name: Name, steps: int) -> None:
        caches = [replica.cache for replica in node.core.replicas.values() if name in replica.cache.documents]
        if len(caches) == 1 and caches[0].writes_checkpoints:  # a replica that lags behind a split may have the document too
            self._check(node, caches[0].documents[name], steps, caches[0].budget.slice_bytes)

    def _check(self, node: SimulatedNode, live: LiveDocument, steps: int, slice_bytes: int) -> None:
        before = self._unsaved.get((node.name, live.id))
        if (
            before is not None and before.first == live.first_unsaved and before.last < live.applied_through
        ):  # or it is a replay
            if before.is_due:
                raise Violation("repeated work", f"{node.name} wrote no checkpoint of {live.id} after {before.steps} steps")
            steps += before.steps

        is_sliced = live.tree is not None and live.tree.size_bytes() > slice_bytes
        allowed = STEPS_PER_BYTE * max(caching.CHECKPOINT_BYTES_MIN, live.record_bytes())
        is_due = steps >= allowed and not is_sliced
        self._unsaved[node.name, live.id] = _Unsaved(live.first_unsaved, live.applied_through, steps, is_due)
