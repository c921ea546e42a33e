"""Follows the histories of the documents under test, merges them by cause, and checks the state after every command.

Some causes leave no trace in a history, such as another document's verdict. For those, the merge falls back on timestamps. So
that no earlier command can still be unread, a command of a `World` waits until every history has been read once more.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from chaos.authored.checks import fail_handler
from chaos.authored.effects import effect_in
from chaos.authored.handlers import handler_of
from chaos.authored.subject import Subject
from chaos.checkers.violation import Violation
from chaos.live.authored.findings import BEFORE, Findings, place_of
from chaos.live.authored.log import Log, Row
from chaos.live.authored.merge import Command, Merge, Place, Sending, document_of
from chaos.live.authored.record import HandlerRun
from cluster.chaos.actor import Call
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import OpenAsk, Outcome
from cluster.errors import ClusterError, NoReplica
from cluster.ids import DocumentId, Position, Principal
from cluster.replay.verify import instance_in
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.failures import HandlerFailure
from cluster.simulate.node import give_verdicts
from cluster.tools.admin.history import Ask, what_of

FAILURES: Final = 100
"""The maximum number of handler failures to fetch from a node. The node deduplicates them by message."""


class Histories:
    """The histories of the documents that a test's subject covers, as far as actors or other documents have reached them.

    logs: the history of each document.
    merge: their causal order.
    ran: the alarm and answer handlers that ran.
    positions: the number of states checked.
    checks_from: a command that the checks wait for, because they rely on the documents in `given`.
    stuck: the commands that the last complete read could not merge, because no history had their causes.
    """

    def __init__(self, subject: Subject, findings: Findings) -> None:
        self.subject = subject
        self.logs: dict[DocumentId, Log] = {}
        self.merge = Merge()
        self.ran: list[HandlerRun] = []
        self.positions = 0
        self.checks_from: Place | None = None
        self.stuck: list[Command] = []
        self._findings = findings
        self._reading = asyncio.Lock()
        self._newest_ms = 0
        """The latest timestamp that has been read."""
        self._matched = -1
        """The value of `positions` when the calls were last matched."""
        self._last: Command | None = None
        """The last command in the cut."""
        self._unsettled: dict[DocumentId, None] = {}
        """The documents that have changed since the previous settled cut, in the order of their last commands."""
        if subject.watched is not None:
            self.follow(subject.watched)

    def follow(self, document: DocumentId) -> None:
        """Read a document's history from now on, if the subject covers it."""
        if document not in self.logs and self.subject.covers(document):
            self.logs[document] = Log(document, self.subject.versions(document))

    def open_asks(self, document: DocumentId, who: str) -> list[OpenAsk]:
        """Return the asks that are open for a principal at the end of a document's history."""
        self.follow(document)
        live = self.logs[document].newest
        if live.instance is not None and live.instance.pending:
            give_verdicts(live.instance, document.space, Principal.parse(who), self._newest_instance)
        return live.open_asks(Principal.parse(who))

    def _newest_instance(self, document: DocumentId) -> DocumentInstance | None:
        self.follow(document)
        return instance_in(self.logs[document].newest) if document in self.logs else None

    def match(self, calls: list[Call]) -> None:
        """Set `applied` on every call."""
        if self._matched != self.positions:
            self._matched = self.positions
            self.subject.match(calls, lambda document: map(effect_in, self.logs[document].exported["commands"]))

    # -- reading -----------------------------------------------------------------------------------------------------

    async def read(self, nodes: Mapping[str, Ask], everyone: Iterable[str]) -> bool:
        """Fetch the new commands from some nodes, and check them. Returns whether `everyone` has responded."""
        async with self._reading:
            until_ms = self._newest_ms
            responding = dict(nodes)
            read: set[DocumentId] = set()
            while unread := sorted(self.logs.keys() - read):  # a history can lead to further documents
                read.update(unread)
                for node, ask in list(responding.items()):
                    if not await self._read_from(ask, unread):
                        del responding[node]

            is_complete = responding.keys() >= set(everyone)
            if self.subject.watched is not None:
                await self.check(math.inf)
            elif is_complete:
                await self.check(until_ms)
            for ask in responding.values():
                with suppress(ClusterError):
                    await self._read_failures(ask)
                    continue
                is_complete = False
            return is_complete

    async def _read_from(self, ask: Ask, documents: Iterable[DocumentId]) -> bool:
        """Fetch these documents' new commands from one node. Returns whether it has responded for all."""
        for document in documents:
            try:
                rows = await self.logs[document].fetch(ask)
            except NoReplica:
                continue
            except ClusterError:
                return False
            for row in rows:
                self.add(document, row)
                await asyncio.sleep(0)  # yield, because this event loop also proxies the traffic between nodes
        return True

    def add(self, document: DocumentId, row: Row) -> None:
        """Append a command to the history of a followed document, and follow the documents that it refers to."""
        command = self.logs[document].add(row)
        for alias in command.aliases:
            if isinstance(alias, Sending):
                self.follow(alias.target)
        if command.cause is not None and self.subject.watched is None and self.subject.covers(document_of(command.cause)):
            self.follow(document_of(command.cause))
        else:
            command.cause = None
        self._newest_ms = max(self._newest_ms, command.time_ms)
        self.merge.add(command)

    async def _read_failures(self, ask: Ask) -> None:
        """Report the failures that no history has, such as those of views. Raises ClusterError."""
        for space in sorted({document.space for document in self.logs}):
            for failure in reversed((await ask("ListSpaceErrors", space=space, limit=FAILURES)).errors):
                place = Place(DocumentId(space, failure.document.key), Position(failure.position.epoch, failure.position.index))
                self.follow(place.document)
                log = self.logs.get(place.document)
                # `check` reports a failed handler first, with the state
                if log is not None and (not place.position.epoch or place.position <= log.checked.live.position):
                    try:
                        fail_handler(failure)
                    except Violation as broken:
                        where = place_of(self.subject, *place)
                        self._findings.add(broken, self._at_s(failure.time_ms), where, before=self._leading_to([place]))

    # -- checking ----------------------------------------------------------------------------------------------------

    async def check(self, until_ms: float) -> None:
        """Add the commands up to a time to the cut, and check the state after each."""
        for command in self.merge.take(until_ms):
            self._check(command)
            await asyncio.sleep(0)
        self.stuck = self.merge.waiting(until_ms)

    def _check(self, command: Command) -> None:
        document, position = command.place
        log = self.logs[document]
        live = log.checked.live
        row = log.next_row
        at_s = self._at_s(command.time_ms)
        kind = CommandKind[row["kind"].upper()]
        payload = row["payload"].encode()
        if handler_run := handler_of(live, kind, payload):
            self.ran.append(HandlerRun(what=handler_run if self.subject.watched else f"{document} {handler_run}", at_s=at_s))
        command.line = f"{at_s:7.1f} s  {position}  {self._describe(log, kind)} -> {row['code']}"

        if self.subject.is_settled:
            self._unsettled.clear()
        self._unsettled.pop(document, None)
        self._unsettled[document] = None
        self._last = command
        outcome = log.advance()
        self.subject.observe(live)
        try:
            _check_outcome(log, row, outcome)
        except Violation as broken:
            self.report(broken, command.place)

        if command.place == self.checks_from:
            self.checks_from = None
        if self.checks_from is None:
            self.positions += 1
            for found in self.subject.broken():
                self.report(found)

    def _describe(self, log: Log, kind: CommandKind) -> str:
        """Format a document's next command."""
        row = log.next_row
        if self.subject.watched is not None:
            return f"{row['sender']}  {what_of(row)}"
        what = f"create {row['payload']}" if kind is CommandKind.CREATE else what_of(row)
        announced = self.subject.announce(log.checked.live, kind, row["sender"], row["payload"].encode())
        return announced or f"{log.document} {what} by {row['sender']}"

    def report(self, broken: Violation, place: Place | None = None) -> None:
        """Record a violation in the cut. `place` is the command at fault, unless a check has failed."""
        if self._last is None:
            self._findings.add(broken)
        elif not self._findings.has(broken):
            live = self.logs[self._last.place.document].checked.live
            before = self._leading_to(self._suspects() if place is None else [place])
            self._findings.add_state(broken, self.subject, live, before, self._at_s(self._last.time_ms))

    def _suspects(self) -> list[Place]:
        """Return the last commands of the documents that the failed check was reading, or else of those that just changed."""
        examined = [DocumentId(*each) for each in self.subject.examined.items()]
        if self._unsettled.keys().isdisjoint(examined):
            examined = list(reversed(self._unsettled))
        return [Place(document, self.subject.positions[document]) for document in examined]

    def _leading_to(self, places: Iterable[Place]) -> list[str]:
        return [command.line for command in self.merge.leading_to(places, BEFORE)]

    def _at_s(self, time_ms: int) -> float:
        """Convert a command's timestamp to seconds since the start of the run."""
        return round(time_ms / 1000 - self._findings.began_at_s, 3)


def _check_outcome(log: Log, row: Row, outcome: Outcome) -> None:
    """Raise Violation if the handler failed, or if the replayed outcome differs from the outcome in the cluster."""
    position = log.checked.live.position
    for difference in log.checked.verdict.differences:
        found = f"{difference.what} was {difference.logged} in the cluster, but is {difference.replayed} on replay"
        raise Violation("replay", f"at {position} {found}")
    if outcome.error_id:
        details: tuple[Any, ...] = (row["channel"] or row["kind"], row["sender"], row["time_ms"], outcome.error)
        fail_handler(HandlerFailure(outcome.error_id, log.document, position.epoch, position.index, *details))
