"""Counts a coverage mark for each pair of action and circumstance in which a leader actually serves the viewer.

A script only attempts to produce its circumstance. Only the leader's `Fanout` shows whether it succeeded, so this module wraps
two of its methods.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from chaos.checkers.history import Name
from chaos.plans.privacy import VIEWER, Circumstance, Interruption
from chaos.sim.privacy.actions import ACTIONS
from cluster.ids import NodeId, ShardId
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.viewers import Viewer, WatchGroup
from cluster.shard.reads.watched import WatchedDocument

if TYPE_CHECKING:
    from chaos.sim.privacy.world import PrivacyWorld

PAIRS = tuple(f"{action}/{path}" for action in ACTIONS for path in (*Circumstance, *Interruption))
"""The marks that a batch of seeds must reach."""


class PathCoverage:
    """A coverage tracker that records which code paths delivered data to the viewer during each script of a privacy run."""

    def __init__(self, world: PrivacyWorld) -> None:
        self._world = world
        self._actions = {episode.name: episode.action for episode in world.plan.episodes if episode.action in ACTIONS}
        self._lives: dict[NodeId, int] = {}
        """The process incarnation of each node when the watched steps began; empty until then."""
        self._first_served: dict[Name, tuple[NodeId, ShardId]] = {}
        self._opened: dict[Name, tuple[object, int]] = {}
        """The batch in which each document was last opened, and the position from which that viewer resumed."""

    def begin(self) -> None:
        """Start counting, once all viewers have their first views."""
        self._lives = {name: node.lives for name, node in self._world.nodes.items()}

    @contextmanager
    def observed(self) -> Iterator[None]:
        """Inside the block the fanouts count into the world's marks."""
        send, leave_group = Fanout._send, WatchedDocument.leave_group

        def observed_send(fanout: Fanout, watched: WatchedDocument, viewer: Viewer, shared: Any, turn: Any, **how: Any) -> None:
            index, version, is_late = viewer.index, viewer.held_version, viewer.late
            send(fanout, watched, viewer, shared, turn, **how)
            name = watched.live.id
            if viewer.who == VIEWER and not isinstance(viewer, WatchGroup):
                if viewer.held_version != version:
                    self._mark(name, Circumstance.CHANGES_ARGUMENTS)
                if viewer.index != index or (viewer.stream, viewer.watch) not in watched.viewers | watched.members:
                    self._mark_interruptions(fanout, watched)
                    if index >= 0:
                        self._mark(name, self._circumstance(watched, index, shared, how | {"late": is_late}))
            elif viewer.index != index and any(
                each.who == VIEWER and each.watch_group is viewer for each in watched.members.values()
            ):
                self._mark(name, Circumstance.IN_A_CROWD)
            if how["opening"]:
                self._opened[name] = (shared, index)

        def observed_leave(watched: WatchedDocument, viewer: Viewer) -> None:
            """A change of permissions dissolves a watch group instead of being sent to it."""
            leave_group(watched, viewer)
            if viewer.who == VIEWER and viewer.index < watched.live.index:
                self._mark(watched.live.id, Circumstance.IN_A_CROWD)

        Fanout._send, WatchedDocument.leave_group = observed_send, observed_leave  # type: ignore[method-assign, assignment]
        try:
            yield
        finally:
            Fanout._send, WatchedDocument.leave_group = send, leave_group  # type: ignore[method-assign]

    def _circumstance(self, watched: WatchedDocument, index: int, shared: object, how: dict[str, Any]) -> Circumstance:
        """The circumstance in which the viewer at `index` was sent a delta or the end of its watch."""
        if not how["opening"]:
            return Circumstance.OUT_OF_CREDIT if how["late"] else Circumstance.LIVE
        batch, other_index = self._opened.get(watched.live.id, (None, -1))
        if batch is shared and other_index == index:
            return Circumstance.RESUMES_IN_A_BATCH
        lags = any(other.index == index and other.credit_bytes <= 0 for other in watched.viewers.values())
        return Circumstance.RESUMES_BESIDE_A_LAGGARD if lags else Circumstance.RESUMES_ALONE

    def _mark_interruptions(self, fanout: Fanout, watched: WatchedDocument) -> None:
        """Mark what has happened to a document since the viewer's first view of it."""
        name = watched.live.id
        node, shard = next(
            (node, shard)
            for node in self._world.running()
            for shard, replica in node.core.replicas.items()
            if replica.fanout is fanout
        )
        first_node, first_shard = self._first_served.setdefault(name, (node.name, shard))
        if node.lives != self._lives.get(node.name):
            self._mark(name, Interruption.RESTART)
        elif node.name != first_node and shard == first_shard:
            self._mark(name, Interruption.FAILOVER)
        if shard != first_shard:
            self._mark(name, Interruption.SPLIT)
        if watched.live.upgraded_index:
            self._mark(name, Interruption.UPGRADE)

    def _mark(self, name: Name, path: Circumstance | Interruption) -> None:
        if self._lives and name in self._actions:
            self._world.marks[f"{self._actions[name]}/{path}"] += 1
