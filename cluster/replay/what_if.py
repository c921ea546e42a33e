"""What would have happened if one command of a history had said something else.

What came from outside comes again, at the same times. What the document does by itself follows from its state: an alarm runs
if it is set, and an answer counts if it was asked for. So other alarms may run than in the log.

Invariant: commands keep the positions of the log, so both histories can be compared. An alarm that only this one has runs
between two of them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any, Final

from cluster.documents.runtime import Code, Due, Instance, Invocation, Outcome
from cluster.errors import InvalidRequest, RejectedError
from cluster.ids import Principal
from cluster.replay.verify import Replay
from cluster.shard.model.entries import TIME_PRINCIPAL, CommandKind

OWN_ALARMS_MAX: Final = 10_000
"""How many alarms may run that the log does not have."""
_ALL: Final = 1 << 30
_ALWAYS_RUN: Final = (CommandKind.THAW, CommandKind.FORK, CommandKind.HEAL)


class WhatIf(Replay):
    """Runs the changed history.

    absent: how many commands of the log did not come to run. added: how many alarms ran that the log does not have.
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
            except RejectedError:  # its alarm is not set here, or nobody was asked
                pass
        self.absent += 1
        return Outcome(Code.REJECTED, b"{}")

    def catch_up(self, logged: Instance | None, row: dict[str, Any], until_ms: int) -> Iterator[tuple[Instance, Outcome]]:
        """Run the alarms that are due before `until_ms` here, and not in the logged history. Yields after each of them.

        row: the command before them. Raises InvalidRequest if there are too many.
        """
        while (instance := self.live.instance) is not None and (due := self._own(instance, logged, until_ms)) is not None:
            self.added += 1
            if self.added > OWN_ALARMS_MAX:
                raise InvalidRequest(f"more than {OWN_ALARMS_MAX} alarms would have run that the history does not have")
            seed = hashlib.blake2b(f"{row['seed']} {self.added}".encode(), digest_size=len(row["seed"]) // 2).digest()
            now_ms = max(due.due_ms, row["time_ms"])
            who, place = Principal.parse(TIME_PRINCIPAL), (self.live.index, self.live.epoch)
            rings = Invocation(due.channel, due.payload, who, now_ms, seed, *place)
            yield instance, instance.fire(rings)

    def _own(self, instance: Instance, logged: Instance | None, until_ms: int) -> Due | None:
        """The first item that is due here alone. Where both have one, the log says when it ran."""
        pending = instance.pending
        if pending is None or pending.due_ms is None or pending.due_ms > until_ms:
            return None
        both = [] if logged is None or logged.pending is None else logged.pending.due(until_ms, _ALL)
        return next((one for one in pending.due(until_ms, _ALL) if one not in both), None)
