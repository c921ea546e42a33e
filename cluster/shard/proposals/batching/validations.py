"""Validates large payloads in fibers, one time slice per step, while their operations wait in the admission queue.

Validation uses only the code and the payload, so its document stays in use, and a cancelled one leaves nothing behind.

Invariant: a validation is paused only while its operation is queued.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.documents.execution.expanded_input import check_message
from cluster.documents.fibers import FIBERS, Fiber, Paused, pausable
from cluster.documents.runtime import Limits, Program
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.operations import Operation

PAUSED_MAX: Final = 4
"""A validation runs without pauses if the node has this many paused fibers, because each holds all of its decoded values."""


class Inputs(NamedTuple):
    """Everything that the result of a validation depends on."""

    program: Program
    channel: str
    payload: bytes
    limits: Limits | None


@pausable
def validate(inputs: Inputs) -> bytes:
    """Return the canonical form of a payload. Raises the errors of `check_message` and `Program.check_sent`."""
    program, channel, payload, limits = inputs
    check_message(program, channel, payload, limits)
    return program.check_sent(channel, payload, limits)


class _Unfinished(NamedTuple):
    operation: Operation  # this reference keeps its ID from being reused
    inputs: Inputs
    fiber: Fiber


class Validations:
    """The paused validations of one shard's leader, by the object IDs of their operations."""

    __slots__ = ("paused",)

    def __init__(self) -> None:
        self.paused: dict[int, _Unfinished] = NO_ENTRIES

    def advance(self, operation: Operation, inputs: Inputs) -> bytes | None:
        """Like `validate`, but return None if the time slice ends first. The next call for the operation continues."""
        unfinished = self.paused.get(id(operation))
        if unfinished is not None and unfinished.inputs == inputs:
            if not FIBERS.resume(unfinished.fiber):
                return None
            del self.paused[id(operation)]
            canonical: bytes = unfinished.fiber.outcome()
            return canonical

        self.cancel(operation)  # the code or the limits have changed
        if len(FIBERS.paused) >= PAUSED_MAX:
            return validate(inputs)
        try:
            return FIBERS.run(validate, inputs)
        except Paused as paused:
            self.paused = {**self.paused, id(operation): _Unfinished(operation, inputs, paused.fiber)}
            return None

    def cancel(self, operation: Operation) -> None:
        """Drop the validation of an operation that leaves the queue, if it has one."""
        if id(operation) in self.paused:
            FIBERS.cancel(self.paused.pop(id(operation)).fiber)

    def cancel_all(self) -> None:
        """Drop all validations, because the queue is being emptied."""
        for unfinished in list(self.paused.values()):
            self.cancel(unfinished.operation)
