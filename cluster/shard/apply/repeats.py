"""Records the failed commands that nobody retries, and applies an operator's order to repeat or dismiss one.

`cluster.documents.execution.unattended` defines which failures these are. The leader copies the failed call into the REPEAT
command, so replay needs neither the record nor the log version.

Invariant: a failure is repeated at most once. A repeat runs only while the record has its position, and removes that entry. If
it fails too, it is recorded at its own position, which no earlier order can name.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from cluster.documents.runtime import Code, Outcome
from cluster.errors import InvalidRequest, UnknownFailure
from cluster.shard.apply.run import Run, check_usable
from cluster.shard.model.decoders import of_json
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import RULES, CommandKind
from cluster.shard.model.failed_commands import Dropped, FailedCommand


class FailureOrder(Struct, frozen=True):
    """An operator's request about the failure at a position, and the payload of the command that dismisses it."""

    position: tuple[int, int]


order_of: Final = of_json(FailureOrder, InvalidRequest, "invalid position of a failed command")
repeated_in: Final = of_json(FailedCommand, InvalidRequest, "invalid REPEAT payload")


def find(live: LiveDocument, payload: bytes) -> FailedCommand | Dropped:
    """Return the entry that an order or a command names. Raises UnknownFailure, or like `check_usable`."""
    check_usable(live)
    epoch, index = order_of(payload).position
    found = live.failed.find((epoch, index))
    if found is None:
        raise UnknownFailure(f"{live.id} has no failed command at {epoch}.{index}; it may have been repeated or dismissed")
    return found


def repeat_payload(live: LiveDocument, order: bytes) -> bytes:
    """Return the payload of the command that carries out an order to repeat. Raises InvalidRequest, or like `find`."""
    found = find(live, order)
    if isinstance(found, Dropped):
        raise InvalidRequest(f"these failed commands of {live.id} were only counted, so they can only be dismissed")
    return msgspec.json.encode(found)


def check_repeat(live: LiveDocument, run: Run) -> None:
    """Raise UnknownFailure unless the document still keeps the command's call. An erasure may have removed it."""
    if find(live, run.payload) != repeated_in(run.payload):
        raise UnknownFailure(f"{live.id} no longer keeps the failed command")


def repeat(live: LiveDocument, run: Run) -> Outcome:
    """Make the failed call again."""
    assert live.instance is not None, "the document exists"
    failed = repeated_in(run.payload)
    outcome = live.instance.repeat(failed.call, run.invocation(live))
    outcome.series = failed.series
    live.failed = live.failed.without(failed.position)
    return outcome


def check_dismissal(live: LiveDocument, run: Run) -> None:
    """Raise UnknownFailure unless the document has a failure at the command's position."""
    find(live, run.payload)


def dismiss(live: LiveDocument, run: Run) -> Outcome:
    """Forget a failure."""
    live.failed = live.failed.without(order_of(run.payload).position)
    return Outcome(Code.OK, b"null")


def record(live: LiveDocument, run: Run, outcome: Outcome) -> None:
    """Update a document's record with the outcome of the command that has just run."""
    if outcome.series and live.failed:
        live.failed = live.failed.without_series(outcome.series)
    # A new leader may log a repeat before it knows that the cluster has been upgraded.
    if outcome.lost is not None and (RULES[run.semantics].keeps_failures or run.command.kind == CommandKind.REPEAT):
        position = (live.epoch, live.index + 1)
        live.failed = live.failed.add(FailedCommand(position, run.now_ms, outcome.error_id, outcome.lost, outcome.series))
