"""A client that consumes the feed of an aggregate throughout a run, and maintains a copy of all documents' exports.

It occasionally resumes from an earlier copy and its token, as if it had restarted. It must never receive an older value after a
newer one, and its copy must match the documents once the cluster has converged. Whenever the feed has caught up, the copy must
have every write that was acknowledged before the last request.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers import aggregates
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.sim.clients import UnaryCall
from cluster.errors import HistoryTrimmed, StorageDamaged, UnknownSpace
from cluster.foundation.access import NODE_AUTHORITY
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal

if TYPE_CHECKING:
    from chaos.sim.world import World

PAUSE_MS = 100.0
SAVED_SHARE = 0.1
"""The probability that the client saves its copy after a response, and the probability that it restores the saved one."""
_WHO = str(Principal("follower", NODE_AUTHORITY))
"""In a secure cluster, a feed requires the right to list the space. This authority has it without a grant."""


class FeedConsumer(Observer):
    """A simulated feed consumer that checks that values never regress and that its copy converges to the documents.

    It is active in seeds whose workload has an aggregate.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("following")
        asked = any(work.space == aggregates.SPACE for work in world.scenario.work)
        self.needed = asked and world.scenario.authored is None
        self._after = ""
        self._copy: dict[str, int] = {}
        self._saved: tuple[str, dict[str, int]] = ("", {})
        self._newest: dict[str, int] = {}
        """The last number received for each document."""
        self._rests = False
        self._due: dict[str, int] = {}
        """The numbers that were acknowledged before the current request."""

    def begin(self) -> None:
        self.world.after(PAUSE_MS, "call", self._ask)

    @contextmanager
    def resting(self) -> Iterator[None]:
        """Suspend polling inside the block, so that leaders may drop their totals.

        The next query would make them recount and update all watchers, including those that they had failed to notify.
        """
        self._rests = True
        yield
        self._rests = False

    def _ask(self) -> None:
        if self._rests:
            self.world.after(PAUSE_MS, "call", self._ask)
            return
        self._due = self.world.aggregates.acknowledged()
        payload = msgspec.json.encode(self._after)
        operation = Operation(0, Kind.QUERY, aggregates.SPACE, "", _WHO, aggregates.AGGREGATE, payload)
        UnaryCall(self.world, self._source, operation, self._answered).start()

    def _answered(self, reply: Reply) -> None:
        if reply.failure is not None:
            if reply.failure.reason == HistoryTrimmed.reason and self._may_have_missed_erasure:
                self._start_over()
            elif reply.failure.reason != UnknownSpace.reason:
                raise Violation("feeds", f"a feed request was rejected: {reply.failure}")
            self.world.after(PAUSE_MS, "call", self._ask)  # a wiped node knows of no space; the next one does
            return
        page = msgspec.json.decode(reply.payload)
        if "changes" not in page:
            raise Violation("feeds", f"a feed received the response to a different query: {page}")
        for change in page["changes"]:
            self._on_change(change["document"], change["value"]["number"] if change["value"] else 0)
        self._after = page["after"]
        if not page["more"]:
            self._check_caught_up()
        chance = self._source.random()
        if chance < SAVED_SHARE:
            self._saved = (self._after, dict(self._copy))
        elif chance < 2 * SAVED_SHARE:
            self._after, self._copy = self._saved[0], dict(self._saved[1])
        self.world.after(0.0 if page["more"] else PAUSE_MS, "call", self._ask)

    def _check_caught_up(self) -> None:
        for key, due in self._due.items():
            number = self._copy.get(key, 0)
            if number < due and not self._may_lack(key, number):
                raise Violation("feeds", f"a feed has caught up with {number} for {key}, which had {due} before the request")

    def _may_lack(self, key: str, number: int) -> bool:
        """Whether a document may have a lower number than before, because it is omitted or was deleted."""
        return (not number and self.world.aggregates.may_omit) or self._deleted(key)

    @property
    def _may_have_missed_erasure(self) -> bool:
        """Whether the copy has not been told of an erasure. The feed cannot name that document once its key is purged."""
        return any(self._copy.get(key) != 0 for key in self.world.live_pages.erased)

    def _start_over(self) -> None:
        """Discard the copy. The new one begins after the erasures, so the feed must not reject it."""
        self._after = ""
        self._copy = dict.fromkeys(self.world.live_pages.erased, 0)

    def _on_change(self, key: str, number: int) -> None:
        """Apply one change from the feed. number: 0 if the document does not contribute to the aggregate."""
        if number < self._newest.get(key, 0) and not self._may_lack(key, number):
            raise Violation(
                "feeds", f"a feed went backwards: its consumer received {number} for {key} after {self._newest[key]}"
            )
        self.world.marks["feeds_told"] += 1
        self._newest[key] = self._copy[key] = number

    def holds(self) -> list[str]:
        """The documents that have a value in the client's copy."""
        return [key for key, number in self._copy.items() if number]

    def _deleted(self, key: str) -> bool:
        """Whether any client has tried to delete a document."""
        name = (aggregates.SPACE, key)
        return any(call.kind is Kind.DELETE and call.name == name for call in self.world.history.calls)

    def behind(self) -> list[str]:
        """Documents that differ from the client's copy."""
        if self._rests:
            return []
        found = []
        for name in self.world.aggregates.names:
            try:
                view = self.world.final_view(name, self.world.clients[0].name)
            except StorageDamaged:
                continue  # latent corruption that the node has not read yet
            number = view["number"] if view is not None else 0
            if self._copy.get(name[1], 0) != number:
                found.append(f"{name[1]} has {number}, but the feed consumer has {self._copy.get(name[1], 0)}")
        return found
