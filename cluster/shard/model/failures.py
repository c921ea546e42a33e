"""The one path by which failures of author code reach `moot space errors`, whatever ran the code."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cluster.documents.runtime import CodeFailure
from cluster.ids import DocumentId, Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.usage import Usage


@dataclass(frozen=True, slots=True)
class HandlerFailure:
    """A report for operators about a bug in document code or in message validation, or about an exceeded limit.

    document: its key is empty if the code belongs to no document, such as the gate of an aggregate.
    trace: the ID of the command's trace, if it was recorded.
    flow_waits: whether a flow is blocked until its code is fixed.
    """

    error_id: str
    document: DocumentId
    epoch: int
    index: int
    channel: str
    sender: str
    time_ms: int
    traceback: str
    trace: str = ""
    flow_waits: bool = False


OnFailure = Callable[[HandlerFailure], None]


def record_failure(
    on_failure: OnFailure,
    failure: CodeFailure,
    document: DocumentId,
    sender: str,
    time_ms: int,
    position: tuple[int, int] = (0, 0),
    *,
    trace: str = "",
    flow_waits: bool = False,
) -> None:
    """Record a failure of author code that ran for `sender`."""
    on_failure(
        HandlerFailure(failure.error_id, document, *position, failure.what, sender, time_ms, failure.error, trace, flow_waits)
    )


def settle_reads(on_failure: OnFailure, usage: Usage, live: LiveDocument, who: Principal | None, time_ms: int) -> None:
    """Charge for the read-only code that a document has run since the last call, and record its failures.

    who: the viewer, or None if the code ran for the document itself, as exports and link keys do. All replicas run those, so
    they are not charged here.
    """
    if live.instance is None:
        return
    if who is not None and (steps := live.instance.steps_read()):
        usage.charge_read(live.id.space, live.id.key, str(who), steps)
    if failures := live.instance.read_failures():
        record_read_failures(on_failure, failures, live, who, time_ms)


def record_read_failures(
    on_failure: OnFailure, failures: list[CodeFailure], live: LiveDocument, who: Principal | None, time_ms: int
) -> None:
    """Record failures of a document's read-only code. See `settle_reads`."""
    reader = f"document:{live.id}@moot" if who is None else str(who)
    for failure in failures:
        record_failure(on_failure, failure, live.id, reader, time_ms, (live.epoch, live.index))
