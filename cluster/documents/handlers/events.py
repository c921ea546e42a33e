"""`ctx.emit`: events that are shown once to those who watch, and are not stored.

    class Rolled(Event):
        face: int

    ctx.emit(Rolled(ctx.random.integer(1, 6)), to=self.may_hear)

An event leaves with its command; a command that is rolled back emits nothing. Its JSON form is made at once, so later
changes of the object have no effect. The gate and the policy `to` must admit a viewer both right after the command and when the
event is delivered. The policy gets a copy of the event: JSON does not tell everything, such as the bytes of a Blob.

Invariant: emitting changes neither the state nor the answer nor the chain, so replicas without viewers need not know of it.
The shard's feed delivers events to viewers.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.documents.declaration.document import Document, anyone, is_policy
from cluster.documents.declaration.policies import NOBODY
from cluster.documents.declaration.policy_signatures import takes_subject, wrong_parameters, wrong_self
from cluster.documents.meter import METER, charge, charge_items, uncounted
from cluster.documents.runtime import Emission
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.state import Event, Record
from cluster.documents.views.events import encode_event
from cluster.ids import Principal
from cluster.payloads import Redacted

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator

EVENTS_MAX: Final = 32
"""Events of one command."""
EVENTS_BYTES_MAX: Final = 16 * 1024
"""Bytes of all events of one command, as JSON."""
EMIT_STEPS: Final = 8


@dataclass(frozen=True, slots=True)
class _Emitted:
    """size: of the body with its hidden fields. shown: the event as it was emitted, for a policy that takes it.
    is_bound: Python has resolved the policy already.
    """

    name: str
    body: Redacted
    size: int
    policy: Callable[..., bool] | None
    shown: Record | None
    is_bound: bool


def emit(event: Event, to: Callable[..., bool] | None) -> None:
    """Add an event to the running command. Raises TypeError. Exhausts the budget `events` when there are too many."""
    charge(EMIT_STEPS)
    if not isinstance(event, Event) or type(event) is Event:
        raise TypeError(f"what is emitted is an object of a class that derives from Event, not {type(event).__name__}")
    policy = None if to is None else getattr(to, "__func__", to)
    if policy is not None and not (is_policy(policy) and callable(policy)):
        raise TypeError("whom an event is for is said by a @read.policy, such as self.may_hear")
    is_bound = policy is not to
    is_own = isinstance(getattr(to, "__self__", None), Document)
    if is_bound and METER.semantics >= 4 and not is_own:
        raise TypeError("whom an event is for is said by a policy of the document, and not by that of another object")
    if inspect.isfunction(policy) and (
        misuse := wrong_parameters(policy) or (None if is_own else wrong_self(policy, Document))
    ):
        if METER.semantics >= 4:
            raise TypeError("; ".join(misuse))
        policy, is_bound = NOBODY, True  # the command of older code must replay, so only its event is withheld
    charge_traversal(event)
    body, size = encode_event(event)
    charge_items(size)
    emitted = METER.emitted
    if len(emitted) >= EVENTS_MAX or sum(one.size for one in emitted) + size > EVENTS_BYTES_MAX:
        METER.exhaust("events")
    shown = None
    if policy is not None and policy is not NOBODY and takes_subject(policy):
        with uncounted():  # it was paid for with the body
            shown = event._clone()
    METER.emitted = [*emitted, _Emitted(type(event).__name__, body, size, policy, shown, is_bound)]


def take(evaluator: Evaluator) -> list[Emission]:
    """The events of a command that has just ended in OK, each with the check who gets it."""
    emitted, METER.emitted = METER.emitted, []
    emissions = []
    for one in emitted:
        policy = one.policy if one.policy is None or one.is_bound else evaluator.resolved(one.policy)
        admits = _question(policy, one.shown, evaluator)
        audience = None if admits is None and evaluator.gate is anyone else _Audience(evaluator, policy, admits)
        emissions.append(Emission(one.name, one.body, admits, audience))
    return emissions


class _Audience:
    """See runtime.Audience."""

    __slots__ = ("_admits", "_evaluator", "_policy", "_revision")

    def __init__(
        self, evaluator: Evaluator, policy: Callable[..., bool] | None, admits: Callable[[Principal], bool] | None
    ) -> None:
        self._evaluator = evaluator
        self._policy = policy
        self._admits = admits
        self._revision = evaluator.mark()

    def ask(self, who: Principal) -> tuple[bool, int]:
        evaluator, steps = self._evaluator, self._evaluator.steps
        admitted = evaluator.allows(evaluator.gate, who) and (self._admits is None or self._admits(who))
        return admitted, evaluator.steps - steps

    def is_current(self) -> bool:
        evaluator = self._evaluator
        written = evaluator.written_since(self._revision)
        return not (evaluator.may_differ(evaluator.gate, written) or evaluator.may_differ(self._policy, written))


def _question(
    policy: Callable[..., bool] | None, event: Record | None, evaluator: Evaluator
) -> Callable[[Principal], bool] | None:
    if policy is None:
        return None
    if event is None:
        return lambda who: evaluator.allows(policy, who)
    return lambda who: evaluator.admits_event(policy, event, who)
