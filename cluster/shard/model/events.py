"""Buffers the events that handlers emit until they are sent to a document's viewers.

Every replica buffers events, because apply does not know which replica is the leader. A replica without viewers drops them
immediately. The leader drops them once the fan-out has served the viewers that had flow control credit. Events are therefore
delivered at most once, and cannot be resumed.

Viewers are served after a batch of commands, within which a gate or policy may deny and then readmit a viewer. The buffer
therefore evaluates access right after the emitting command, unless the results are already known.

Invariants
- The buffer is bounded. When it is full, new events are dropped.
- A viewer receives an event only if it is known to have been admitted at the event's position. Once ASKING_STEPS_MAX is used
  up, a viewer misses an event if a later command in the batch writes a value that the gate or policy reads.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

from cluster.documents.runtime import Emission, Instance
from cluster.foundation.session.operations import Emitted
from cluster.ids import Principal
from cluster.shard.model.document import LiveDocument

EVENTS_MAX = 256
EVENTS_BYTES_MAX = 64 * 1024
"""The limits on one document's events between two fan-out flushes."""
ASKING_STEPS_MAX = 200_000
"""The step budget for access checks between two flushes. Apply cannot yield during these checks."""
CALL_STEPS = 20
"""The fixed cost of one access check, in addition to the steps of the document's code."""


class Watchers(Protocol):
    """The viewers of one document, as needed to decide who receives its events."""

    def principals(self) -> Iterable[Principal]:
        """Return the viewers' principals."""
        ...

    def were_served_with(self, instance: Instance) -> bool:
        """Whether this instance's gate and policies are certain to decide as they did when the viewers were last served."""
        ...


@dataclass(slots=True)
class _Pending:
    """An emitted event that has not been sent to viewers yet.

    rights: the document's `rights_revision` after the command that emitted the event.
    admitted: whether each viewer was allowed to receive the event at that point.
    """

    event: Emitted
    emission: Emission
    made_by: Instance
    rights: int
    admitted: dict[Principal, bool]


class EventBuffer:
    """A bounded buffer of one document's events that have not been sent to its viewers yet, in emission order."""

    __slots__ = ("_asked", "_bytes", "_events", "_steps")

    def __init__(self) -> None:
        self._events: list[_Pending] = []
        self._bytes = 0
        self._steps = 0
        self._asked: dict[tuple[int, int, Principal], bool] = {}
        """Cached policy decisions, keyed by the event's index, the `rights_revision` at the time and the principal."""

    def add(self, live: LiveDocument, emitted: list[Emission]) -> None:
        """Add the events that the document's latest command emitted."""
        instance = live.instance
        assert instance is not None, "a deleted document emits nothing"
        for emission in emitted:
            self._bytes += len(emission.body)
            if len(self._events) >= EVENTS_MAX or self._bytes > EVENTS_BYTES_MAX:
                return
            event = Emitted(emission.name, emission.body, live.epoch, live.index)
            admitted = self._evaluate_audience(emission, instance, live.watchers)
            self._events.append(_Pending(event, emission, instance, instance.rights_revision, admitted))

    def _evaluate_audience(self, emission: Emission, instance: Instance, watchers: Watchers | None) -> dict[Principal, bool]:
        """Evaluate which viewers may receive a new event, unless that is already known or the step budget is used up."""
        admitted: dict[Principal, bool] = {}
        if emission.audience is None or watchers is None:
            return admitted

        if emission.admits is None:  # only the gate applies
            if watchers.were_served_with(instance):
                return admitted
            for earlier in reversed(self._events):
                if earlier.emission.admits is None and (earlier.made_by, earlier.rights) == (
                    instance,
                    instance.rights_revision,
                ):
                    return earlier.admitted

        for who in watchers.principals():
            if self._steps >= ASKING_STEPS_MAX:
                break
            admitted[who], steps = emission.audience.ask(who)
            self._steps += CALL_STEPS + steps
        return admitted

    @property
    def selective(self) -> bool:
        """Whether any event is restricted to some viewers."""
        return any(pending.emission.admits is not None for pending in self._events)

    def after(self, epoch: int, index: int, who: Principal, instance: Instance, rights: int = -1) -> list[Emitted] | None:
        """Return the events after a position that a viewer may see, given that the gate currently admits the viewer.

        Events of an earlier instance are dropped, because its policies can no longer be evaluated.

        rights: a `rights_revision` of the instance at which the gate admitted the viewer.
        """
        found = [
            pending.event
            for offset, pending in enumerate(self._events)
            if (pending.event.epoch, pending.event.index) > (epoch, index)
            and pending.made_by is instance
            and self._reaches(offset, who, rights)
        ]
        return found or None

    def _reaches(self, index: int, who: Principal, rights: int) -> bool:
        pending = self._events[index]
        admits = pending.emission.admits
        audience = pending.emission.audience
        admitted = pending.admitted.get(who)
        if admits is None:
            if admitted is not None:
                return admitted
            return audience is None or rights == pending.rights or audience.is_current()
        if admitted is not None and (not admitted or (audience is not None and audience.is_current())):
            return admitted
        key = (index, pending.made_by.rights_revision, who)
        if key not in self._asked:
            self._asked[key] = admits(who)
        return self._asked[key] and (audience is None or admitted or audience.is_current())


def note_events(live: LiveDocument, emitted: list[Emission]) -> None:
    """Buffer the events that the document's latest command emitted."""
    if live.events is None:
        live.events = EventBuffer()
    live.events.add(live, emitted)
