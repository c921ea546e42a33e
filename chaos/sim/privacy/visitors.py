"""Scripted clients for privacy runs. The viewer's clients record everything that arrives on their streams."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from chaos.plans.privacy import VIEWER
from chaos.sim.clients import SessionClient
from chaos.sim.gateway import Stream
from cluster.errors import PermissionDenied
from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import (
    Answered,
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Consumed,
    Frame,
    Intent,
    Submitted,
    WatchClosed,
    WatchEnded,
    WatchOpened,
)
from cluster.foundation.session.operations import Delta, Kind, Reply

if TYPE_CHECKING:
    from chaos.sim.privacy.world import PrivacyWorld

CREDIT_BYTES = 1 << 16
GROUP_CREDIT_BYTES = 1 << 20
"""The credit that a watch needs to join a watch group."""


@dataclass(slots=True)
class WatchedView:
    """A scripted client's state for one watched document or query.

    watch: the watch number, or 0 if no watch is open.
    index: the document index of the current view, or -1 before the first view.
    asked: the version number of the latest view arguments that the client has sent.
    shown: the version number of the view arguments that the current view reflects.
    """

    watch: int = 0
    epoch: int = 0
    index: int = -1
    asked: int = 0
    shown: int = 0


class ScriptedClient(SessionClient):
    """A scripted client session in a privacy run. If it belongs to the viewer, it records every event that it receives.

    stalls: whether each watch runs out of flow-control credit after its first delta.
    """

    world: PrivacyWorld

    def __init__(
        self, world: PrivacyWorld, number: int, principal: str, *, credit_bytes: int = CREDIT_BYTES, stalls: bool = False
    ) -> None:
        super().__init__(world, number)
        self.principal = principal
        self._settings = replace(self._settings, watch_credit_bytes=1 if stalls else credit_bytes)
        self.machine = ClientSession(self._make_session, self._source.random, self._settings)
        self.screens: dict[Name, WatchedView] = {}
        self._stalls = stalls
        self._unconsumed: Counter[int] = Counter()
        self._by_watch: dict[int, WatchedView] = {}
        self._answers: dict[int, asyncio.Future[Reply]] = {}
        self._subjects: dict[int, Name] = {}
        """The document of each operation, by its id on the wire."""
        self.start()

    async def call(self, kind: Kind, name: Name, messages: Sequence[tuple[str, bytes]] = (("", b""),)) -> list[Reply]:
        """Send operations in one frame, and wait for their replies. messages: the channel and the payload of each."""
        intents = []
        for channel, payload in messages:
            self._ticket += 1
            self._answers[self._ticket] = asyncio.get_running_loop().create_future()
            intents.append(Intent(self._ticket, kind, *name, channel, payload))
        answers = [self._answers[intent.ticket] for intent in intents]
        self._step(Submitted(intents))
        return [await answer for answer in answers]

    def watch(self, name: Name, query: str = "") -> None:
        """Watch a document or a query, unless a watch is open. It resumes where the last one ended."""
        screen = self.screens.setdefault(name, WatchedView())
        if not screen.watch:
            self._ticket += 1
            screen.watch = self._ticket
            self._by_watch[screen.watch] = screen
            index = -1 if screen.asked else screen.index  # a view that was made with other arguments cannot be resumed
            screen.asked = screen.shown = 0
            self._step(WatchOpened(screen.watch, *name, screen.epoch, index, b"{}" if query else b"", query))

    def ask(self, name: Name, arguments: bytes) -> None:
        """Change the arguments of a watch, if it is open."""
        screen = self.screens[name]
        if screen.watch:
            screen.asked += 1
            self._step(ArgumentsChanged(screen.watch, arguments, screen.asked))

    def leave(self) -> None:
        """End all watches."""
        for screen in self.screens.values():
            watch, screen.watch = screen.watch, 0
            if watch:
                self._step(WatchClosed(watch))

    def catch_up(self) -> None:
        """Stop stalling."""
        self._stalls = False
        self._consume_all()

    def _consume_all(self) -> None:
        while self._unconsumed:
            self._step(Consumed(*self._unconsumed.popitem()))

    def _send(self, stream: Stream, frame: Frame) -> None:
        for operation in frame.operations:
            self._subjects.setdefault(operation.id, (operation.space, operation.key))
        super()._send(stream, frame)

    def _on_events(self, stream: Stream, events: list[Reply | Delta]) -> None:
        if self.principal == VIEWER:
            for event in events:
                subject = self._subjects[event.id if isinstance(event, Reply) else event.watch]
                self.world.transcript.add(subject, self.world.now_ms, event)
        super()._on_events(stream, events)

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if isinstance(each, Answered):
                self._answers.pop(each.ticket).set_result(each.reply)
            elif isinstance(each, Changed):
                screen, delta = self._by_watch[each.watch], each.delta
                screen.epoch, screen.index, screen.shown = delta.epoch, delta.index, delta.arguments
                self._unconsumed[each.watch] += delta.credit_bytes
            elif isinstance(each, WatchEnded) and each.failure.reason == PermissionDenied.reason:
                self._by_watch[each.watch].watch = 0
            else:
                raise Violation("watches", f"a watch of {self.principal} ended: {each}")
        if self._unconsumed and not self._stalls:
            self.world.after(0.0, "call", self._consume_all)
