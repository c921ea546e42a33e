"""Events that handlers emitted, on their way from apply to the viewers of a document.

Every replica notes them, because apply does not know who leads. A replica without viewers drops them at once. The leader drops
them when the fanout has served the viewers that had credit. So each viewer gets an event at most once, and events cannot be
resumed.

Viewers are served after a batch of commands, and a gate or policy may close and reopen within it. So the buffer asks about the
viewers right after the command that emits an event, unless their answers are known.

Invariants
- The buffer is bounded. When it is full, new events are dropped.
- A viewer gets an event only if it is known to have been admitted at the event's position. Beyond ASKING_STEPS_MAX, a viewer
  misses an event if a later command of the batch writes what the gate or the policy reads.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

from cluster.documents.runtime import Emission, Instance
from cluster.ids import Principal
from cluster.session.operations import Emitted
from cluster.shard.model.document import LiveDocument

EVENTS_MAX = 256
EVENTS_BYTES_MAX = 64 * 1024
"""Limits for the events of one document between two flushes of the fanout."""
ASKING_STEPS_MAX = 200_000
"""Steps for asking about viewers between two flushes. Apply cannot pause for them."""
CALL_STEPS = 20
"""What one question counts beside the steps of the author's code."""


class Watchers(Protocol):
    """The viewers of a document."""

    def principals(self) -> Iterable[Principal]:
        """Who they are."""
        ...

    def were_served_with(self, instance: Instance) -> bool:
        """Whether no gate or policy of this instance can have changed its answer since they were last served."""
        ...


@dataclass(slots=True)
class _Pending:
    """An event. rights: the instance's `rights_revision` after its command. admitted: whether viewers could get it then."""

    event: Emitted
    emission: Emission
    made_by: Instance
    rights: int
    admitted: dict[Principal, bool]


class EventBuffer:
    """Events of one document, in order."""

    __slots__ = ("_asked", "_bytes", "_events", "_steps")

    def __init__(self) -> None:
        self._events: list[_Pending] = []
        self._bytes = 0
        self._steps = 0
        self._asked: dict[tuple[int, int, Principal], bool] = {}
        """What the policy of each event has said about a principal, by the `rights_revision` at that time."""

    def add(self, live: LiveDocument, emitted: list[Emission]) -> None:
        """Add what the document's newest command emitted."""
        instance = live.instance
        assert instance is not None, "a deleted document emits nothing"
        for emission in emitted:
            self._bytes += len(emission.body)
            if len(self._events) >= EVENTS_MAX or self._bytes > EVENTS_BYTES_MAX:
                return
            event = Emitted(emission.name, emission.body, live.epoch, live.index)
            admitted = self._admitted(emission, instance, live.watchers)
            self._events.append(_Pending(event, emission, instance, instance.rights_revision, admitted))

    def _admitted(self, emission: Emission, instance: Instance, watchers: Watchers | None) -> dict[Principal, bool]:
        """Ask which viewers may get an event that was just emitted, as far as that is needed and the budget allows."""
        admitted: dict[Principal, bool] = {}
        if emission.audience is None or watchers is None:
            return admitted
        if emission.admits is None:  # only the gate decides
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
        """Whether some event is not for everybody."""
        return any(pending.emission.admits is not None for pending in self._events)

    def after(self, epoch: int, index: int, who: Principal, instance: Instance, rights: int = -1) -> list[Emitted] | None:
        """Events after a position that a viewer may see whom the gate admits now. Events of an earlier instance are dropped,
        because it can no longer say who may see them.

        rights: a `rights_revision` of the instance at which the gate has admitted the viewer.
        """
        found = [
            pending.event
            for place, pending in enumerate(self._events)
            if (pending.event.epoch, pending.event.index) > (epoch, index)
            and pending.made_by is instance
            and self._reaches(place, who, rights)
        ]
        return found or None

    def _reaches(self, place: int, who: Principal, rights: int) -> bool:
        pending = self._events[place]
        admits, audience, admitted = pending.emission.admits, pending.emission.audience, pending.admitted.get(who)
        if admits is None:
            if admitted is not None:
                return admitted
            return audience is None or rights == pending.rights or audience.is_current()
        if admitted is not None and (not admitted or (audience is not None and audience.is_current())):
            return admitted
        key = (place, pending.made_by.rights_revision, who)
        if key not in self._asked:
            self._asked[key] = admits(who)
        return self._asked[key] and (audience is None or admitted or audience.is_current())


def note_events(live: LiveDocument, emitted: list[Emission]) -> None:
    """Note what the document's newest command emitted."""
    if live.events is None:
        live.events = EventBuffer()
    live.events.add(live, emitted)
