"""Runs the overdue alarms of an earlier state on a local copy, so that expired access has ended before anyone sees it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Code, Invocation
from cluster.documents.seeds import SEED_BYTES
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId, Position, Principal
from cluster.shard.model.entries import TIME_PRINCIPAL

FIRINGS_MAX: Final = 10_000
"""The bound for handlers that keep setting alarms in the past."""

_TIME: Final = Principal.parse(TIME_PRINCIPAL)


def run_overdue(
    program: DocumentProgram, document: DocumentId, state: bytes, at: Position, now_ms: int, entropy: Callable[[int], bytes]
) -> tuple[bytes, Position]:
    """Return a state and its position after its overdue alarms have run. Raises InvalidRequest if one of them does not succeed.

    state: the encoded state at the position `at`, whose only pending work is alarms.
    """
    instance = program.load(document, state)
    pending = instance.pending
    for index in range(at.index, at.index + FIRINGS_MAX):
        due = []
        if pending is not None:
            due = pending.due(now_ms, 1)
        if not due:
            return instance.dump(), Position(at.epoch, index)

        alarm = due[0]
        outcome = instance.fire(
            Invocation(alarm.channel, alarm.payload, _TIME, now_ms, entropy(SEED_BYTES), index + 1, at.epoch)
        )
        if outcome.deletes:
            raise InvalidRequest(f"an overdue alarm of that state deletes {document}")
        if outcome.code not in (Code.OK, Code.REFUSED):
            raise InvalidRequest(f"an overdue alarm of that state fails, and may leave expired access:\n{outcome.error}")
    raise InvalidRequest(f"the alarms of that state are still overdue after {FIRINGS_MAX:,} firings")
