"""Ephemeral events (`ctx.emit`), which are delivered once to current viewers and are not stored.

    class Rolled(Event):
        face: int

    ctx.emit(Rolled(ctx.random.integer(1, 6)), to=self.may_hear)

An event is published only if its command succeeds. It is encoded as JSON immediately, so later changes to the object have no
effect. The gate, the policy `to` and the policies of the stored values in the event must admit a viewer both right after the
command and at delivery. All but the gate must also admit the viewer at the `emit`, with the rows as they were then. That state
is rebuilt only if the command then wrote what a policy reads. A value that was copied or removed before the `emit` needs its
policies at that moment too. `to` receives a copy of the event object, because the JSON omits some data, such as a Blob's bytes.

Invariant: events do not affect the state, the result or the digest chain, so replicas without viewers can ignore them. The
shard's feed delivers events to viewers.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.documents.api.document import Document, anyone, is_policy
from cluster.documents.api.policies import NOBODY
from cluster.documents.api.policy_signatures import takes_subject, wrong_parameters, wrong_self
from cluster.documents.guards.earlier_state import EarlierState, History, current_version
from cluster.documents.guards.origins import Check
from cluster.documents.guards.screening import find_guarded
from cluster.documents.handlers.event_encoding import encode_event
from cluster.documents.meter import METER, charge, charge_items, charge_since, uncounted
from cluster.documents.runtime import Emission
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.state import Changes, Event, FieldSpec, Record
from cluster.documents.state.locations import WRITTEN_SHIFT
from cluster.documents.state.values.record import record_type_of
from cluster.documents.stored_formats.rules import EVENT_POLICIES, GUARDED_RESULTS
from cluster.foundation.payloads import Redacted
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator

EVENTS_MAX: Final = 32
"""The maximum number of events per command."""
EVENTS_BYTES_MAX: Final = 16 * 1024
"""The maximum total size of one command's events, as JSON."""
EMIT_STEPS: Final = 8

_ADMITTED_LATE: Final = (
    "a policy admits a viewer only because of a write after the emit: emit after that write to reach this viewer, "
    "or store the recipient in the event and use a policy that takes (self, event, who)"
)
_HOLDS_HIDDEN: Final = (
    "it holds stored data that a policy hides from a viewer: exclude such viewers with to=, or write disclose=True"
)


@dataclass(frozen=True, slots=True)
class _Emitted:
    """An event that the running command has emitted, buffered until the command succeeds.

    size: the size of the body, including hidden fields.
    shown: a copy of the event as emitted, if the policy that selects its viewers takes the event as an argument.
    is_bound: whether the policy was passed as a bound method, so that Python has already resolved overrides.
    writes_before: the number of writes that the command had made.
    checks: those of the stored values in the event.
    as_emitted: the same checks, with copies of their rows and records.
    as_taken: the same for the moments at which values were copied or removed, each with the number of writes before it.
    """

    name: str
    body: Redacted
    size: int
    policy: Callable[..., bool] | None
    shown: Record | None
    is_bound: bool
    writes_before: int
    checks: tuple[Check, ...]
    as_emitted: tuple[Check, ...]
    as_taken: tuple[tuple[Check, int], ...]


def emit(event: Event, to: Callable[..., bool] | None, writes_before: int, *, discloses: bool) -> None:
    """Add an event to the running command. Raises TypeError. Exhausts the budget `events` when there are too many."""
    charge(EMIT_STEPS)
    if not isinstance(event, Event) or type(event) is Event:
        raise TypeError(f"an event must be an instance of a subclass of Event, not {type(event).__name__}")

    policy = None if to is None else getattr(to, "__func__", to)
    if policy is not None and not (is_policy(policy) and callable(policy)):
        raise TypeError("the `to` of an event must be a @read.policy, such as self.may_hear")
    is_bound = policy is not to
    is_own = isinstance(getattr(to, "__self__", None), Document)
    if is_bound and METER.semantics >= EVENT_POLICIES and not is_own:
        raise TypeError("the `to` of an event must be a policy of the document, not of another object")
    if inspect.isfunction(policy) and (
        misuse := wrong_parameters(policy) or (None if is_own else wrong_self(policy, Document))
    ):
        if METER.semantics >= EVENT_POLICIES:
            raise TypeError("; ".join(misuse))
        # Older formats must replay unchanged, so withhold the event instead of failing.
        policy = NOBODY
        is_bound = True

    charge_traversal(event)
    body, size = encode_event(event)
    charge_items(size)
    emitted = METER.emitted
    if len(emitted) >= EVENTS_MAX or sum(one.size for one in emitted) + size > EVENTS_BYTES_MAX:
        METER.exhaust("events")

    shown = None
    if policy is not None and policy is not NOBODY and takes_subject(policy):
        with uncounted():  # already charged with the body
            shown = event._clone()
    guarded = None if discloses else find_guarded(event)
    found = () if guarded is None else tuple(dict.fromkeys(guarded.all_checks()))
    checks = tuple(dict.fromkeys(check.on(check.subject) for check in found))
    as_emitted = tuple(map(_with_current_version, checks))
    as_taken = tuple(_as_taken(found))
    name = type(event).__name__
    METER.emitted = [*emitted, _Emitted(name, body, size, policy, shown, is_bound, writes_before, checks, as_emitted, as_taken)]


def _as_taken(checks: Iterable[Check]) -> Iterator[tuple[Check, int]]:
    """Yield the checks of values that may have left their place, as of the moment at which they were copied or removed."""
    for check in checks:
        taken = check.taken
        if taken is None or taken.is_unchanged:
            continue
        try:
            earlier = check.on(None if check.subject is None else taken.lasting_subject())
        except LookupError:
            earlier = Check(NOBODY, "events", None)
        yield earlier, taken.moment.writes


def _with_current_version(check: Check) -> Check:
    """Return a check that later changes to its row or record do not affect. The copy is charged like a write."""
    subject = check.subject
    if subject is None:
        return check
    charge_since(GUARDED_RESULTS, record_type_of(type(subject)).size(subject) >> WRITTEN_SHIFT)
    return Check(check.policy, check.field, current_version(subject))


def take(evaluator: Evaluator, specs: Mapping[str, FieldSpec], changes: Changes | None) -> list[Emission]:
    """Remove and return the events of a command that has just succeeded, each with its access check."""
    emitted = METER.emitted
    METER.emitted = []
    writes = [] if changes is None else changes.operations
    history: History | None = None
    emissions = []
    for one in emitted:
        to = None
        if one.policy is not None:
            policy = one.policy if one.is_bound else evaluator.resolve(one.policy)
            to = Check(policy, "events", one.shown)

        is_restricted = to is not None or bool(one.checks)
        if not is_restricted and evaluator.gate is anyone:
            emissions.append(Emission(one.name, one.body, None))
            continue

        starts = [(check, start, _HOLDS_HIDDEN) for check, start in one.as_taken]
        if one.writes_before < len(writes):
            at_emit = one.as_emitted if to is None else (to, *one.as_emitted)
            starts += [(check, one.writes_before, _ADMITTED_LATE) for check in at_emit]
        earlier = []
        for check, start, why in starts:
            history = history or History(specs, lambda first: writes[first:], _pay_in_read)
            earlier.append((check, EarlierState(history, start), why))
        audience = _Audience(evaluator, one, to, earlier)
        admits = audience.admits if is_restricted else None
        emissions.append(Emission(one.name, one.body, admits, audience))
    return emissions


def _pay_in_read(steps: int) -> None:
    """Count the rebuilding of a field toward the steps of the read that causes it, but not toward its limit."""
    METER.grant(steps)
    charge(steps)


class _Audience:
    """The access check for one event's viewers, which combines the gate, `to` and the policies of its stored values.

    Implements `runtime.Audience`.

    earlier: the checks that must also pass in an earlier state of the command, each with that state and the report if not.
    """

    __slots__ = ("_admitted_earlier", "_checks", "_earlier", "_evaluator", "_name", "_revision", "_to")

    def __init__(
        self, evaluator: Evaluator, event: _Emitted, to: Check | None, earlier: list[tuple[Check, EarlierState, str]]
    ) -> None:
        self._evaluator = evaluator
        self._name = event.name
        self._to = to
        self._earlier = earlier
        self._checks = dict.fromkeys(event.checks + event.as_emitted)
        self._revision = evaluator.mark()
        self._admitted_earlier: dict[Principal, bool] = {}

    def ask(self, who: Principal) -> tuple[bool, int]:
        evaluator = self._evaluator
        steps = evaluator.steps
        admitted = evaluator.allows(evaluator.gate, who) and self.admits(who)
        return admitted, evaluator.steps - steps

    def is_current(self) -> bool:
        evaluator = self._evaluator
        written = evaluator.written_since(self._revision)
        if written and any(check.subject is not None for check in self._checks):  # the row itself may have changed
            return False
        policies = [evaluator.gate, *(check.policy for check in (self._to, *self._checks) if check is not None)]
        return not any(evaluator.may_differ(policy, written) for policy in policies)

    def admits(self, who: Principal) -> bool:
        """Whether a viewer that passes the gate receives the event."""
        evaluator = self._evaluator
        if self._to is not None and not evaluator.admits_event(self._to, who):
            return False

        if not all(evaluator.admits_event(check, who) for check in self._checks):
            evaluator.report_withheld(self._name, _HOLDS_HIDDEN)
            return False

        if not self._earlier:
            return True
        if who not in self._admitted_earlier:
            self._admitted_earlier[who] = all(self._was_admitted(*earlier, who) for earlier in self._earlier)
        return self._admitted_earlier[who]

    def _was_admitted(self, check: Check, earlier: EarlierState, why: str, who: Principal) -> bool:
        """Whether a check is known to have admitted a viewer in an earlier state. Call it once the current checks pass."""
        evaluator = self._evaluator
        passes_now = check is self._to or check in self._checks
        if passes_now and not evaluator.may_differ(check.policy, earlier.fields):
            return True
        written = evaluator.written_since(self._revision)
        if not written.isdisjoint(earlier.fields):
            return False

        admitted, reads = evaluator.passed_earlier(check, who, earlier)
        if not written.isdisjoint(reads):
            return False
        if not admitted:
            evaluator.report_withheld(self._name, why)
        return admitted
