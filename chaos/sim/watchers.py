"""Clients that watch aggregates and index pages throughout a run, while their streams break and the documents are upgraded.

They open, close and resize pages. After convergence, the pages stay unchanged for longer than leaders keep unused totals. One
more write follows, and all pages must reflect it.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers import aggregates
from chaos.checkers.live_pages import LiveQuery
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.clients import SessionClient
from cluster.documents.deploy.bundle import Bundle, decode
from cluster.errors import StorageDamaged, UnknownSpace
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    WatchClosed,
    WatchEnded,
    WatchOpened,
)
from cluster.foundation.session.operations import Kind, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

WATCHERS = 3
FIRST_NUMBER = 100
"""The first client number of the watchers. The workload's clients have lower numbers."""
PACE_MS = 150.0
DEPLOYS = 0.5
"""Share of these seeds in which the documents get new code."""
QUIET_MS = 6_000.0
"""Longer than `totals.FORGOTTEN_AFTER` housekeepings, as `chaos.sim.bounds` sets it."""
IDLE = 20
"""The number of documents created during the quiet period, to keep the leaders active."""
_QUESTIONS = ("Scores.ranked", "Scores.ranked", "Scores.own", "Scores", *aggregates.SEARCHED)


def edited(bundle: bytes, edit: Callable[[bytes], bytes]) -> bytes:
    """The same bundle with a change to its source."""
    before = decode(bundle)
    files = tuple((path, edit(content) if path.endswith(".py") else content) for path, content in before.files)
    assert files != before.files
    return Bundle(before.entry, files, before.format).encode()


def newer(bundle: bytes) -> bytes:
    """The same bundle with one more exported field, so that all rows change without a write."""
    return edited(bundle, lambda source: source.replace(b"field.private()\n\n", b"field.private()\n    grade: int = 2\n\n", 1))


class Watcher(SessionClient):
    """A client session that randomly opens, resizes and closes watches of aggregates and index pages."""

    def __init__(self, world: World, number: int) -> None:
        super().__init__(world, number)
        self._pages: dict[int, LiveQuery] = {}
        """The open pages, by watch number."""

    def act(self) -> None:
        """Perform one random action."""
        chance = self._source.random()
        if chance < 0.15 and self.stream is not None:
            self.lose_stream()
        elif self._pages and chance < 0.3:
            self._leave(self._source.choice(list(self._pages)))
        elif self._pages and chance < 0.45:
            self._ask_for_another()
        elif len(self._pages) < 4:
            self.open_page(self._source.choice(_QUESTIONS))

    def open_page(self, name: str, asked: dict[str, Any] | None = None) -> None:
        """Open a watch. asked: the page to request; random by default."""
        self._ticket += 1
        page = LiveQuery(self.name, self.principal, name, {0: asked or self._drawn(name)})
        self._pages[self._ticket] = page
        self.watching[(aggregates.SPACE, str(self._ticket))] = self._ticket
        self.world.live_pages.opened(page)
        self._step(WatchOpened(self._ticket, aggregates.SPACE, "", arguments=msgspec.json.encode(page.asked), query=name))

    def _drawn(self, name: str) -> dict[str, Any]:
        where = aggregates.SEARCHED.get(name, {})
        return {"where": where, "limit": self._source.choice((1, 2, 5, 30)), "reverse": self._source.random() < 0.5}

    def _leave(self, watch: int) -> None:
        self._forget(watch)
        self._step(WatchClosed(watch))

    def _forget(self, watch: int) -> LiveQuery:
        del self.watching[(aggregates.SPACE, str(watch))]
        page = self._pages.pop(watch)
        self.world.live_pages.open.remove(page)
        return page

    def _ask_for_another(self) -> None:
        watch = self._source.choice(list(self._pages))
        page = self._pages[watch]
        version = max(page.pages) + 1
        page.pages[version] = self._drawn(page.name)
        self._step(ArgumentsChanged(watch, msgspec.json.encode(page.pages[version]), version))

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if isinstance(each, Changed):
                self.world.live_pages.shown(self._pages[each.watch], each.delta)
                size = each.delta.credit_bytes
                self.world.after(self.world.scenario.limits.consume_ms, "call", self._consume, each.watch, size)
            elif isinstance(each, WatchEnded) and each.failure.reason == UnknownSpace.reason:
                self.world.after(PACE_MS, "call", self.open_page, self._forget(each.watch).name)  # the node was wiped
            else:
                raise Violation("live pages", f"a watch of {self.name} ended: {each}")


class Watchers(Observer):
    """The driver of the clients that watch aggregates and index pages, in seeds whose workload has an aggregate.

    bundle: the code of the aggregated documents.
    """

    def __init__(self, world: World, bundle: bytes) -> None:
        super().__init__(world)
        self.bundle = bundle
        self._source = world.streams.named("watchers")
        counted = any(work.space == aggregates.SPACE for work in world.scenario.work) and world.scenario.authored is None
        self.all = [Watcher(world, FIRST_NUMBER + number) for number in range(WATCHERS if counted else 0)]

    def begin(self) -> None:
        for watcher in self.all:
            watcher.start()
            for name in dict.fromkeys(_QUESTIONS):
                self.world.after(self._source.uniform(0.0, 500.0), "call", watcher.open_page, name)
            at_ms = 500.0
            while at_ms < SAFETY_MS:
                self.world.after(at_ms, "call", watcher.act)
                at_ms += self._source.expovariate(1 / PACE_MS)
        if self.all and self._source.random() < DEPLOYS:
            self.world.after(self._source.uniform(500.0, SAFETY_MS), "call", self._deploy)

    def _deploy(self) -> None:
        payload = {"space": aggregates.SPACE, "bundle": base64.b64encode(newer(self.bundle)).decode()}
        self.world.operate("deploy", Kind.SEND, msgspec.json.encode(payload), self._deployed)

    def _deployed(self, reply: Reply) -> None:
        assert reply.failure is None, reply.failure
        self.world.marks["scores_upgraded"] += 1

    def rest_and_write(self) -> None:
        """Leave the pages idle while unrelated documents are created, then change or delete a document that they include.

        Some pages end just before the last document.
        """
        ranked: list[dict[str, Any]] = []
        with suppress(DocumentNotReady, StorageDamaged):  # then there are fewer pages
            views = self.world.live_pages.documents().values()
            ranked = sorted(views, key=lambda view: (view["number"], view["name"]))
        for reverse in (False, True) if len(ranked) > 1 else ():
            self.all[0].open_page("Scores.ranked", {"limit": len(ranked) - 1, "reverse": reverse})
        for number in range(IDLE):
            self.world.run_until(self.world.now_ms + QUIET_MS / IDLE)
            self._do(Kind.CREATE, f"idle{number}", "", b'{"name":"idle%d"}' % number)
        self.world.run_until(self.world.now_ms + QUIET_MS / IDLE)
        if ranked and self._source.random() < 0.5:
            self._do(Kind.DELETE, self._source.choice((ranked[0], ranked[-1]))["name"])
        else:
            key = self._source.choice([name[1] for name in self.world.aggregates.names] or ["s0"])
            self._do(Kind.CREATE, key, "", b'{"name":"%s"}' % key.encode())
            self._do(Kind.SEND, key, "put", b'{"number":1000000}')
        self.world.run_until(self.world.now_ms)  # the run waits only for calls that have begun

    def _do(self, kind: Kind, key: str, channel: str = "", payload: bytes = b"") -> None:
        self.world.after(0.0, "work", ScheduledOperation(SAFETY_MS, 0, kind, aggregates.SPACE, key, channel, payload))
