"""Accounting for the gates that the client's node runs without a document: those of aggregates and of listings."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cluster.documents.runtime import GateResult
from cluster.ids import DocumentId, Principal
from cluster.shard.model.failures import OnFailure, record_failure
from cluster.shard.model.usage import Usage
from cluster.shard.scheduling.scheduler import Scheduler


@dataclass(frozen=True, slots=True)
class StatelessGates:
    """Runs the stateless gates of spaces, charges their steps and records their failures.

    time_ms: returns the cluster time.
    """

    scheduler: Scheduler
    usage: Usage
    on_failure: OnFailure
    time_ms: Callable[[], int]

    def admits(self, gate: Callable[[Principal], GateResult], space: str, caller: str) -> bool:
        """Whether a gate of `space` admits `caller`. Raises Overloaded."""
        with self.scheduler.inline(space):
            result = gate(Principal.parse(caller))
        if result.steps:
            self.usage.charge_read(space, "", caller, result.steps)
        if result.failure is not None:
            record_failure(self.on_failure, result.failure, DocumentId(space, ""), caller, self.time_ms())
        return result.admitted
