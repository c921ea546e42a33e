"""Gates that are evaluated without a document: an aggregate's gate and feed policy, and the policy for listing."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from cluster.documents.api.document import anyone
from cluster.documents.handlers.author_errors import budget_error, check_no_fault, read_error_id, traceback_of, verdict_of
from cluster.documents.meter import METER, Exhausted
from cluster.documents.quarantine import ALL_DOCUMENTS, QUARANTINE, ReadAborted
from cluster.documents.runaways import FAULTS, halt_for
from cluster.documents.runtime import CodeFailure, GateResult, Settings
from cluster.errors import shortened
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

GATE_STEPS_MAX: Final = 10_000
GATE_DEPTH_MAX: Final = 64


class StatelessGate:
    """An access policy that depends only on the principal, not on any document's state.

    kind: `gate`, `feed` or `listing`.
    function: the policy, which takes (self, who).
    owner: the object passed as `self`.
    semantics: the bundle format of the policy's code (see meter.py).
    files: maps the file names in tracebacks to paths in the bundle. The program sets it.
    """

    __slots__ = ("_owner", "_semantics", "_what", "files", "function")

    def __init__(self, kind: str, function: Callable[..., bool], owner: object, semantics: int) -> None:
        self._what = f"{kind} {type(owner).__name__}"
        self.function = function
        self._owner = owner
        self._semantics = semantics
        self.files: Mapping[str, str] = NO_ENTRIES

    @property
    def is_open(self) -> bool:
        """Whether the policy is `anyone`."""
        return self.function is anyone

    def admits(self, who: Principal) -> GateResult:
        """Whether a principal passes the gate. Raises ApplyHalted for a fault in the runtime."""
        if self.is_open:
            return GateResult(True)
        try:
            return QUARANTINE.run((type(self._owner).__module__, ALL_DOCUMENTS, self._what), partial(self._run, who))
        except ReadAborted as aborted:
            return self._failure_result(aborted.diagnostic, 0)

    def _run(self, who: Principal) -> GateResult:
        """Evaluate the policy under a budget. Raises Runaway or another ApplyHalted."""
        try:  # the guard may raise anywhere between `begin` and `end`
            METER.begin(GATE_STEPS_MAX, GATE_DEPTH_MAX, self._semantics)
            admitted = False
            try:
                admitted = verdict_of(self.function(self._owner, who))
                failed: BaseException | None = METER.refusal or (Exhausted(METER.limit) if METER.limit else None)
            except FAULTS:
                raise
            except (Exception, Exhausted) as error:
                failed = error
            text = "" if failed is None else self._describe(failed)
            steps = METER.end()
            check_no_fault()
        except FAULTS as error:
            METER.end()
            raise halt_for(error, "a gate") from error
        return GateResult(admitted, steps) if failed is None else self._failure_result(text, steps)

    def _describe(self, error: BaseException) -> str:
        """Format an error. This may run author code, so call it while metering."""
        if isinstance(error, Exhausted):
            return budget_error(error, self.files, Settings(steps_max=GATE_STEPS_MAX, call_depth_max=GATE_DEPTH_MAX))
        return shortened(traceback_of(error, self.files, self.function))

    def _failure_result(self, text: str, steps: int) -> GateResult:
        return GateResult(False, steps, CodeFailure(self._what, read_error_id(type(self._owner).__module__, self._what), text))
