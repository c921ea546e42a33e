"""Follows the document's history during a run and checks every position.

The history is replayed in this process, as by `moot doc replay`. The checks therefore see the complete state, and the nodes
only have to serve the history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

from chaos.authored.checks import check, fail_handler
from chaos.authored.code import Version
from chaos.authored.effects import Effect, effect_in
from chaos.authored.handlers import handler_of
from chaos.checkers.violation import Violation
from chaos.live.authored.findings import BEFORE, Findings
from chaos.live.authored.record import HandlerRun
from cluster.chaos.declaration import Chaos, Declaration
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import OpenAsk, Outcome
from cluster.ids import DocumentId, Position, Principal
from cluster.replay.file import command_row, exported
from cluster.replay.verify import Replay, instance_in
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.failures import HandlerFailure
from cluster.tools.admin.history import Ask, read_history, what_of

_KINDS: Final = {"alarm": CommandKind.ALARM, "answer": CommandKind.ANSWER}
FAILURES: Final = 100
"""The maximum number of handler failures to fetch from a node. The node deduplicates them by message."""


class Log:
    """A local copy of a document's history, which is replayed and checked as it grows.

    effects: the messages that took effect.
    ran: the alarm and answer handlers that ran.
    positions: the number of states checked.
    """

    def __init__(
        self, document: DocumentId, test: Chaos[Any], declaration: Declaration, versions: Sequence[Version], findings: Findings
    ) -> None:
        bundles = {version.program.code_hash.hex(): version.bundle for version in versions}
        self.document = document
        self.exported = exported(document, Position(0, 0), b"", [], bundles, whole=True)
        self._rows: list[dict[str, Any]] = self.exported["commands"]
        self.effects: list[Effect] = []
        self.ran: list[HandlerRun] = []
        self.positions = 0
        self._test = test
        self._declaration = declaration
        self._findings = findings
        self._replay = Replay(self.exported)
        self._reading = asyncio.Lock()

    @property
    def instance(self) -> DocumentInstance | None:
        """The document at the end of the history, or None if it does not exist at that position."""
        return instance_in(self._replay.live)

    def open_asks(self, who: str) -> list[OpenAsk]:
        """Return the asks that are open for a principal at the end of the history."""
        return self._replay.live.open_asks(Principal.parse(who))

    async def read(self, ask: Ask) -> None:
        """Fetch and replay a node's new commands, and report the views that failed on it. Raises ClusterError."""
        async with self._reading:
            commands, _ = await read_history(ask, self.document, 0, len(self._rows) + 1, 0)
            for command in commands:
                self.take(command_row(command))
                await asyncio.sleep(0)  # yield, because this event loop also proxies the traffic between nodes
            failures = await ask("ListSpaceErrors", space=self.document.space, limit=FAILURES)
            for failure in reversed(failures.errors):
                here = failure.document.key == self.document.key
                if here and failure.position.index <= len(self._rows):  # `take` reports failed handlers, with the state
                    try:
                        fail_handler(failure)
                    except Violation as broken:
                        position = Position(failure.position.epoch, failure.position.index)
                        self._findings.add(
                            broken, self._at_s(failure.time_ms), position, before=self._last_commands(position.index)
                        )

    def take(self, row: dict[str, Any]) -> None:
        """Replay the next command and check the result."""
        self._rows.append(row)
        if handler_run := handler_of(self._replay.live, _KINDS.get(row["kind"], 0), row["payload"].encode()):
            self.ran.append(HandlerRun(what=handler_run, at_s=self._at_s(row["time_ms"])))
        outcome = self._replay.step(row)
        position = self._replay.live.position
        self.exported["position"] = {"epoch": position.epoch, "index": position.index}
        if (effect := effect_in(row)) is not None:
            self.effects.append(effect)
        self.positions += 1
        try:
            self._check_outcome(row, outcome, position)
        except Violation as broken:
            self.report(broken)
        for each in self._declaration.invariants:
            if (found := self.broken(each)) is not None:
                self.report(found)

    def broken(self, promise: Callable[..., None], *given: Any) -> Violation | None:
        """Run one check against the latest state. Returns its violation, if any."""
        if self.instance is None:
            return None
        try:
            check(self._test, (promise,), self.instance.document, *given)
        except Violation as broken:
            return broken
        return None

    def report(self, broken: Violation) -> None:
        """Record a violation at the latest position."""
        state = None if self.instance is None else self.instance.state()
        at_s = self._at_s(self._rows[-1]["time_ms"])
        self._findings.add(broken, at_s, self._replay.live.position, state, self._last_commands(len(self._rows)))

    def _last_commands(self, index: int) -> list[str]:
        """Format the last commands up to an index, one per line."""
        return [
            f"{self._at_s(row['time_ms']):7.1f} s  {row['position']['epoch']}.{row['position']['index']}  {row['sender']}  "
            f"{what_of(row)} -> {row['code']}"
            for row in self._rows[max(0, index - BEFORE) : index]
        ]

    def _at_s(self, time_ms: int) -> float:
        """Convert a command's timestamp to seconds since the start of the run."""
        return round(time_ms / 1000 - self._findings.began_at_s, 3)

    def _check_outcome(self, row: dict[str, Any], outcome: Outcome, position: Position) -> None:
        """Raise Violation if the handler failed, or if the replayed outcome differs from the outcome in the cluster."""
        for difference in self._replay.verdict.differences:
            found = f"{difference.what} was {difference.logged} in the cluster, but is {difference.replayed} on replay"
            raise Violation("replay", f"at {position} {found}")
        if outcome.error_id:
            place = (self.document, position.epoch, position.index)
            details = (row["channel"] or row["kind"], row["sender"], row["time_ms"], outcome.error)
            fail_handler(HandlerFailure(outcome.error_id, *place, *details))
