"""Ephemeral events (`ctx.emit`), which are delivered once to current viewers and are not stored.

    class Rolled(Event):
        face: int

    ctx.emit(Rolled(ctx.random.integer(1, 6)), to=self.may_hear)

An event is published only if its command succeeds. It is encoded as JSON immediately, so later changes to the object have no
effect. The gate and the policy `to` must admit a viewer both right after the command and at delivery. The policy receives a
copy of the event object, because the JSON omits some data, such as the bytes of a Blob.

Invariant: events do not affect the state, the result or the digest chain, so replicas without viewers can ignore them. The
shard's feed delivers events to viewers.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.documents.api.document import Document, anyone, is_policy
from cluster.documents.api.policies import NOBODY
from cluster.documents.api.policy_signatures import takes_subject, wrong_parameters, wrong_self
from cluster.documents.handlers.event_encoding import encode_event
from cluster.documents.meter import METER, charge, charge_items, uncounted
from cluster.documents.runtime import Emission
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.state import Event, Record
from cluster.documents.stored_formats.rules import EVENT_POLICIES
from cluster.foundation.payloads import Redacted
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator

EVENTS_MAX: Final = 32
"""The maximum number of events per command."""
EVENTS_BYTES_MAX: Final = 16 * 1024
"""The maximum total size of one command's events, as JSON."""
EMIT_STEPS: Final = 8


@dataclass(frozen=True, slots=True)
class _Emitted:
    """An event that the running command has emitted, buffered until the command succeeds.

    size: the size of the body, including hidden fields.
    shown: a copy of the event as emitted, if the policy that selects its viewers takes the event as an argument.
    is_bound: whether the policy was passed as a bound method, so that Python has already resolved overrides.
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
    METER.emitted = [*emitted, _Emitted(type(event).__name__, body, size, policy, shown, is_bound)]


def take(evaluator: Evaluator) -> list[Emission]:
    """Remove and return the events of a command that has just succeeded, each with its access check."""
    emitted = METER.emitted
    METER.emitted = []
    emissions = []
    for one in emitted:
        policy = one.policy if one.policy is None or one.is_bound else evaluator.resolve(one.policy)
        admits = _question(policy, one.shown, evaluator)
        audience = None if admits is None and evaluator.gate is anyone else _Audience(evaluator, policy, admits)
        emissions.append(Emission(one.name, one.body, admits, audience))
    return emissions


class _Audience:
    """The access check for one event's viewers, which combines the gate and the event's policy.

    Implements `runtime.Audience`.
    """

    __slots__ = ("_admits", "_evaluator", "_policy", "_revision")

    def __init__(
        self, evaluator: Evaluator, policy: Callable[..., bool] | None, admits: Callable[[Principal], bool] | None
    ) -> None:
        self._evaluator = evaluator
        self._policy = policy
        self._admits = admits
        self._revision = evaluator.mark()

    def ask(self, who: Principal) -> tuple[bool, int]:
        evaluator = self._evaluator
        steps = self._evaluator.steps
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
