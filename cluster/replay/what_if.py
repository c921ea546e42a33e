"""Counterfactual replay: computes what would have happened if one command in a history had carried a different payload.

External inputs are replayed at their original times. The document's own activity follows from its state: an alarm fires only if
it is armed, and an answer takes effect only if its ask is open. The alarms that fire may therefore differ from the log.

Invariant: commands keep their logged positions, so the two histories can be compared. An alarm that exists only in the changed
history fires between two positions.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any, Final

from cluster.documents.runtime import Code, Instance, Invocation, Outcome, ScheduledCommand
from cluster.errors import InvalidRequest, RejectedError
from cluster.ids import Principal
from cluster.replay.verify import Replay
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind

__all__ = ["WhatIf"]

OWN_ALARMS_MAX: Final = 10_000
"""The maximum number of alarms that may fire without appearing in the log."""
_ALL: Final = 1 << 30
_ALWAYS_RUN: Final = (CommandKind.THAW, CommandKind.FORK, CommandKind.IMPORT, CommandKind.HEAL)


class WhatIf(Replay):
    """Replays a history in which one command's payload was changed.

    absent: the number of commands in the original history that did not run in this replay.
    added: the number of alarms that fired in this replay but not in the original history.
    """

    def __init__(self, exported: dict[str, Any]) -> None:
        super().__init__(exported)
        self.absent = 0
        self.added = 0

    def _run(self, row: dict[str, Any], kind: CommandKind, payload: bytes, seed: bytes) -> Outcome:
        exists = self.live.instance is not None
        if kind in _ALWAYS_RUN or exists != (kind is CommandKind.CREATE):
            try:
                return super()._run(row, kind, payload, seed)
            except RejectedError:  # its alarm is not armed, or its ask is not open, in this history
                pass
        self.absent += 1
        return Outcome(Code.REJECTED, b"{}")

    def catch_up(self, logged: Instance | None, row: dict[str, Any], until_ms: int) -> Iterator[tuple[Instance, Outcome]]:
        """Fire the alarms that are due by `until_ms` in this history but not in the logged one, yielding after each.

        row: the command that precedes them.

        Raises InvalidRequest if there are too many.
        """
        while (instance := self.live.instance) is not None and (due := self._own(instance, logged, until_ms)) is not None:
            self.added += 1
            if self.added > OWN_ALARMS_MAX:
                raise InvalidRequest(f"the changed history would fire more than {OWN_ALARMS_MAX} additional alarms")
            seed = hashlib.blake2b(f"{row['seed']} {self.added}".encode(), digest_size=len(row["seed"]) // 2).digest()
            now_ms = max(due.due_ms, row["time_ms"])
            who = Principal.parse(TIME_PRINCIPAL)
            position = (self.live.index, self.live.epoch)
            rings = Invocation(due.channel, due.payload, who, now_ms, seed, *position)
            outcome = instance.fire(rings)
            if outcome.deletes:
                self.live.instance = None
            yield instance, outcome

    def _own(self, instance: Instance, logged: Instance | None, until_ms: int) -> ScheduledCommand | None:
        """Return the first item that is due only in this history. For items due in both, the log determines when they run."""
        pending = instance.pending
        if pending is None or pending.due_ms is None or pending.due_ms > until_ms:
            return None
        both = [] if logged is None or logged.pending is None else logged.pending.due(until_ms, _ALL)
        return next((one for one in pending.due(until_ms, _ALL) if one not in both), None)
