"""Keeps a leader from using links that are not current (`cluster.shard.model.link_freshness`).

It queues the operations that wait for a confirmation, and acts on each change of a document's freshness: it retries those
operations, ends the watches of a document that is not current, and notifies the document's subscribers and its aggregates.

It does all its work in `step`, because copies must also go stale while the leader cannot propose anything.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.errors import ClusterError, Overloaded
from cluster.errors.obstacles import Obstacle
from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Operation
from cluster.ids import Name
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.link_freshness import CHANGES_AT_ONCE, SHARED, AccessChecks, Freshness, has_links, stale_link
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage, look_up
from cluster.shard.proposals.leader_task import LeaderTask, Occasion
from cluster.shard.proposals.links import LATER_MS, OPENED_AT_ONCE, Links
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.totals import Totals
from cluster.shard.refusals import not_leader, redirect, refuse
from cluster.shard.waiting.table import WaitingTable
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.proposals.leader_tasks import LeaderTasks
    from cluster.shard.replica import ShardReplica

WAITING_MAX: Final = 16_384
"""The maximum number of operations per shard that wait for links."""


class LinkGuard(LeaderTask):
    """Enforces the freshness of links on one shard. It runs once `AccessChecks.freshness` exists.

    retry: requeues operations whose wait is over.
    get_totals: returns the shard's aggregates, if any have been queried.
    waiting: the operations whose documents are being confirmed.
    """

    __slots__ = (
        "_absent",
        "_fanout",
        "_freshness",
        "_get_totals",
        "_leader_tasks",
        "_retry",
        "_retry_ms",
        "_unloaded",
        "waiting",
    )

    def __init__(
        self,
        cache: DocumentCache,
        damage: Damage,
        checks: AccessChecks,
        fanout: Fanout,
        leader_tasks: LeaderTasks,
        waiting: WaitingTable,
        retry: Callable[[list[Waiting]], None],
        get_totals: Callable[[], Totals | None],
    ) -> None:
        super().__init__(cache, damage)
        self._retry = retry
        self._get_totals = get_totals
        self._fanout = fanout
        self._leader_tasks = leader_tasks
        self._freshness = checks.get_freshness()
        self._freshness.keeps = self._is_needed
        self._freshness.hurry = self._hurry
        self.waiting = waiting.row(Obstacle.LINKS)
        self._unloaded: dict[Name, None] = {}
        """The requested documents that could not be loaded. They are requested again at `_retry_ms`."""
        self._retry_ms = math.inf
        self._absent: set[Name] = set()
        """The documents that `_follow` did not find, until they are reported."""

    @classmethod
    def begin(cls, replica: ShardReplica) -> LinkGuard:
        """See LeaderTask."""
        return cls(
            replica.cache,
            replica.damage,
            replica.access_checks,
            replica.fanout,
            replica.leader_tasks,
            replica.read_server.reader.waiting,
            replica.request_tracker.retry,
            lambda: replica.reader.totals,
        )

    def wait(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder) -> None:
        """Queue an operation until its document's links are confirmed or stale. Raises Overloaded."""
        name = (operation.space, operation.key)
        if self.waiting.is_full(WAITING_MAX):
            if name not in self.waiting:
                self._freshness.queued.pop(name, None)
            raise Overloaded("too many operations are waiting for links", retry_after_ms=100, bound="links_waiting_max")
        self.waiting.add(stream, operation)
        if not self._freshness.follows(name):
            self._follow(name, turn)
        self._hurry(name)

    def end(self, error: ClusterError, leader: str, turn: ReadyBuilder) -> list[Waiting]:
        """Break the reference cycle with the freshness, and redirect the operations that still wait."""
        self._freshness.keeps = lambda name: False
        self._freshness.hurry = lambda name: None
        redirect(self.waiting.release_all(), leader, turn)
        return NO_ITEMS

    def _hurry(self, name: Name) -> None:
        if (links := self._leader_tasks.find(Links)) is not None:
            links.hurry(name)

    @property
    def awaited(self) -> bool:
        """See LeaderTask."""
        return bool(self.waiting)

    @property
    def step_ms(self) -> float:
        """When `step` next has work."""
        return -math.inf if self._freshness.changed or self._may_load else min(self._freshness.deadline_ms, self._retry_ms)

    def step(self, now_ms: float, time_ms: int, turn: ReadyBuilder) -> None:
        """Advance the grace periods, act on the changes of freshness, and retry the operations that waited for them."""
        freshness = self._freshness
        budget = self._cache.begin_slice()
        if now_ms >= self._retry_ms:
            freshness.requested.update(self._unloaded)
            self._unloaded = {}
            self._retry_ms = math.inf

        while self._may_load and budget.take_row():
            name, _ = freshness.requested.popitem(last=False)
            if self._is_needed(name):
                self._follow(name, turn)
        if self._unloaded:
            self._retry_ms = min(self._retry_ms, now_ms + LATER_MS)

        freshness.tick(now_ms)
        changed = [freshness.changed.popitem(last=False)[0] for _ in range(min(len(freshness.changed), CHANGES_AT_ONCE))]
        for name in changed:
            freshness.queued.pop(name, None)
            self._notify(name, turn)
        self._absent.difference_update(changed)
        self._retry(self.waiting.release(changed))

    @property
    def _may_load(self) -> bool:
        """Whether to follow more documents. Otherwise their grace periods would end before their watches are even opened."""
        return bool(self._freshness.requested) and len(self._freshness.confirming) < OPENED_AT_ONCE

    def _is_needed(self, name: Name) -> bool:
        """Return whether an operation, an ask, another document or an aggregate may depend on a document's links."""
        totals = self._get_totals()
        subscribers = self._fanout.subscribers
        links = None if totals is None else totals.counted_links(name[0])
        if name[1].startswith(SHARED):
            return links is not None and name[1].removeprefix(SHARED) in links.sources
        counted = links is not None and name[1] in links.followed
        waits = name in self.waiting or name in self._freshness.asking
        return counted or waits or (subscribers is not None and subscribers.depends_on_links(name))

    def _follow(self, name: Name, turn: ReadyBuilder) -> None:
        """Start following a document's links, loading it if necessary."""
        self._freshness.changed[name] = None
        if self._freshness.follows(name):
            return
        if name[1].startswith(SHARED):
            self._leader_tasks.get(Links).share(name)
            return
        if not self._cache.is_readable(name):
            return  # the tasks are notified when its run ends

        self._absent.add(name)
        live = look_up(self._cache, name, self._damage)
        if live is Obstacle.COLD:
            self._cache.want(name)
        if isinstance(live, Obstacle):
            if live.is_transient:
                self._unloaded[name] = None
        elif live is not None:
            self._absent.remove(name)
            self._leader_tasks.on_change(live, Occasion.LOADED, turn)

    def _notify(self, name: Name, turn: ReadyBuilder) -> None:
        freshness = self._freshness
        live = self._cache.peek_metadata(*name)
        program = live.program if live is not None and live.alive else None
        if program is not None and freshness.has_unusable_value(name, program.link_uses.watch):
            self._fanout.end_viewers(name, stale_link(), turn, lost=True)
        subscribers = self._fanout.subscribers
        if subscribers is not None and subscribers.depends_on_links(name):
            subscribers.note_change(name)

        totals = self._get_totals()
        key = name[1]
        if totals is None:
            return
        counted = totals.counted_links(name[0])
        if counted is None or not counted.sources:
            return

        if key in counted.followed:
            is_unlinked = name in self._absent or (live is not None and self._cache.is_readable(name) and not has_links(live))
            if name in self._unloaded:
                counted.followed[key] = Freshness.STALE
            elif is_unlinked and not freshness.follows(name):
                counted.followed[key] = Freshness.CURRENT
            else:
                counted.followed[key] = Freshness.CONFIRMING
        if (link := key.removeprefix(SHARED)) == key:
            counted.note_document(key, totals.last_change)
        elif freshness.follows(name):
            state = freshness.of(name, frozenset([link.partition("/")[0]]))
            counted.note_source(link, state, self._leader_tasks.get(Links).shared[name], totals.last_change)


def await_links(replica: ShardReplica, unconfirmed: list[Waiting], turn: ReadyBuilder) -> None:
    """Queue operations until their documents' links are confirmed."""
    for stream, operation in unconfirmed:
        try:
            if not replica.serves or not replica.leader_tasks.guards_links:
                raise replica.proposer.refusal() or not_leader(replica)
            replica.leader_tasks.get(LinkGuard).wait(stream, operation, turn)
        except ClusterError as error:
            refuse(stream, operation, error, turn)
