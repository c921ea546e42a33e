"""Gates that are evaluated without a document: the gate of an aggregate, and the policy for listing documents."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.documents.declaration.document import anyone
from cluster.documents.meter import METER, Exhausted, Fault
from cluster.documents.quarantine import ALL_DOCUMENTS, QUARANTINE, ReadAborted
from cluster.documents.runaways import FAULTS, halt_for
from cluster.ids import Principal

GATE_STEPS_MAX: Final = 10_000
GATE_DEPTH_MAX: Final = 64


class StatelessGate:
    """An access policy that depends only on the principal, not on any document's state.

    function: the policy, which takes (self, who).
    owner: the object passed as `self`.
    semantics: the bundle format of the policy's code (see meter.py).
    """

    __slots__ = ("_function", "_owner", "_semantics", "_steps")

    def __init__(self, function: Callable[..., bool], owner: object, semantics: int) -> None:
        self._function = function
        self._owner = owner
        self._semantics = semantics
        self._steps = 0

    @property
    def is_open(self) -> bool:
        """Whether the policy is `anyone`."""
        return self._function is anyone

    def admits(self, who: Principal) -> bool:
        """Whether a principal passes the gate.

        A gate that fails denies access. Raises ApplyHalted for a fault in the runtime.
        """
        if self.is_open:
            return True
        owner = type(self._owner)
        try:
            return QUARANTINE.run((owner.__module__, ALL_DOCUMENTS, f"gate {owner.__name__}"), partial(self._run, who))
        except ReadAborted:
            return False

    def _run(self, who: Principal) -> bool:
        """Evaluate the policy under a budget. Raises Runaway or another ApplyHalted."""
        try:  # the guard may raise anywhere between `begin` and `end`
            METER.begin(GATE_STEPS_MAX, GATE_DEPTH_MAX, self._semantics)
            try:
                admitted = self._function(self._owner, who) is True and not METER.limit and METER.refusal is None
            except FAULTS:
                raise
            except (Exception, Exhausted):
                admitted = False
            self._steps += METER.end()
            if METER.fault is not None:
                raise Fault(str(METER.fault))
        except FAULTS as error:
            self._steps += METER.end()
            raise halt_for(error, "a gate") from error
        return admitted

    def steps_read(self) -> int:
        """Return the steps used since the last call."""
        steps, self._steps = self._steps, 0
        return steps
