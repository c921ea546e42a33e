"""Follows the log of the document during a run, and checks every position.

The log is run again in this process, as `moot doc replay` does it. So the checks see the whole state, and cost the nodes
nothing but the reading.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

from chaos.authored.checks import check, fail_handler
from chaos.authored.code import Version
from chaos.authored.effects import Effect, effect_in
from chaos.authored.handlers import handler_of
from chaos.authored.live.findings import BEFORE, Findings
from chaos.authored.live.record import Ran
from chaos.checkers.violation import Violation
from cluster.chaos.declaration import Chaos, Declaration
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.runtime import OpenAsk, Outcome
from cluster.ids import DocumentId, Position, Principal
from cluster.overview.history import Ask, read_history, what_of
from cluster.replay.file import command_row, exported
from cluster.replay.verify import Replay, instance_in
from cluster.shard.apply.applier import HandlerFailure
from cluster.shard.model.entries import CommandKind

_KINDS: Final = {"alarm": CommandKind.ALARM, "answer": CommandKind.ANSWER}
FAILURES: Final = 100
"""So many of a node are looked at. It keeps each text once."""


class Log:
    """The log of a document, as far as it is known here. effects: the messages that took effect. ran: its alarms and answers.
    positions: how many states were checked.
    """

    def __init__(
        self, document: DocumentId, test: Chaos[Any], declaration: Declaration, versions: Sequence[Version], findings: Findings
    ) -> None:
        bundles = {version.program.code_hash.hex(): version.bundle for version in versions}
        self.document = document
        self.exported = exported(document, Position(0, 0), b"", [], bundles, whole=True)
        self._rows: list[dict[str, Any]] = self.exported["commands"]
        self.effects: list[Effect] = []
        self.ran: list[Ran] = []
        self.positions = 0
        self._test = test
        self._declaration = declaration
        self._findings = findings
        self._replay = Replay(self.exported)
        self._reading = asyncio.Lock()

    @property
    def instance(self) -> DocumentInstance | None:
        """The document at the end of the log. None if it does not exist there."""
        return instance_in(self._replay.live)

    def open_asks(self, who: str) -> list[OpenAsk]:
        """What the document asks somebody, at the end of the log."""
        return self._replay.live.open_asks(Principal.parse(who))

    async def read(self, ask: Ask) -> None:
        """Take over what a node has beyond the end of the log, and which views have failed there. Raises ClusterError."""
        async with self._reading:
            commands, _ = await read_history(ask, self.document, 0, len(self._rows) + 1, 0)
            for command in commands:
                self.take(command_row(command))
                await asyncio.sleep(0)  # connections between nodes pass through this event loop
            failures = await ask("ListSpaceErrors", space=self.document.space, limit=FAILURES)
            for failure in reversed(failures.errors):
                here = failure.document.key == self.document.key
                if here and failure.position.index <= len(self._rows):  # `take` reports handlers that failed, with the state
                    try:
                        fail_handler(failure)
                    except Violation as broken:
                        position = Position(failure.position.epoch, failure.position.index)
                        self._findings.add(broken, self._at_s(failure.time_ms), position, before=self._told(position.index))

    def take(self, row: dict[str, Any]) -> None:
        """Run the next command, and check what it did."""
        self._rows.append(row)
        if told := handler_of(self._replay.live, _KINDS.get(row["kind"], 0), row["payload"].encode()):
            self.ran.append(Ran(what=told, at_s=self._at_s(row["time_ms"])))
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
        """How the state at the end of the log breaks a promise, if it does."""
        if self.instance is None:
            return None
        try:
            check(self._test, (promise,), self.instance.document, *given)
        except Violation as broken:
            return broken
        return None

    def report(self, broken: Violation) -> None:
        """Report a promise that is broken at the end of the log."""
        state = None if self.instance is None else self.instance.state()
        at_s = self._at_s(self._rows[-1]["time_ms"])
        self._findings.add(broken, at_s, self._replay.live.position, state, self._told(len(self._rows)))

    def _told(self, index: int) -> list[str]:
        """The last commands up to an index, line by line."""
        return [
            f"{self._at_s(row['time_ms']):7.1f} s  {row['position']['epoch']}.{row['position']['index']}  {row['sender']}  "
            f"{what_of(row)} -> {row['code']}"
            for row in self._rows[max(0, index - BEFORE) : index]
        ]

    def _at_s(self, time_ms: int) -> float:
        """A time of the log, in seconds since the run began."""
        return round(time_ms / 1000 - self._findings.began_at_s, 3)

    def _check_outcome(self, row: dict[str, Any], outcome: Outcome, position: Position) -> None:
        """Raises Violation if the handler failed, or if the command had another outcome than in the cluster."""
        for difference in self._replay.verdict.differences:
            found = f"{difference.what} was {difference.logged}, and is {difference.replayed} when the log runs again"
            raise Violation("replay", f"at {position} {found}")
        if outcome.error_id:
            place = (self.document, position.epoch, position.index)
            details = (row["channel"] or row["kind"], row["sender"], row["time_ms"], outcome.error)
            fail_handler(HandlerFailure(outcome.error_id, *place, *details))
