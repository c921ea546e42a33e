"""Checks presence cursors and ephemeral events.

A viewer never sees a cursor that no client has set, or one whose connection is permanently gone. At the end of a run, every
viewer sees the last cursor of every connection. An event is delivered at most once, and only to its intended recipients.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.history import Call, Name, Revision
from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Delta, Kind

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE, FIELD = "notes", "cursors"
Cursor = tuple[str, int]
"""A principal, and the number that one of its connections shows as its cursor."""


class Presence(WorkloadChecker):
    """A checker that verifies that viewers see the correct presence cursors, and that events reach only their recipients, at
    most once.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._shows: dict[tuple[str, int], int] = {}
        """The current cursor of each client and watch."""
        self._ever: set[Cursor] = set()
        self._said: dict[int, tuple[str, bool]] = {}
        """By event number: the sender, and whether the event is addressed only to the sender."""
        self._heard: dict[tuple[str, int, Revision], set[int]] = {}
        self._fields = {SPACE: FIELD} if world.scenario.authored is None else world.scenario.authored.presence_fields

    def lasting(self, name: Name, view: Any) -> Any:
        """The part of a view that comes from the document's state, without cursors."""
        cursors = self._fields.get(name[0])
        return {field: value for field, value in view.items() if field != cursors} if cursors and view is not None else view

    def changes_state(self, name: Name, patch: list[dict[str, Any]]) -> bool:
        """Whether a patch changes more than cursors."""
        cursors = self._fields.get(name[0])
        return any(not cursors or operation["path"].split("/")[1] != cursors for operation in patch)

    def shows(self, client: str, watch: int, payload: bytes) -> None:
        """Record that a client sets its cursor. An empty payload removes it."""
        if not payload:
            self._shows.pop((client, watch), None)
            return
        number: int = msgspec.json.decode(payload)["number"]
        self._shows[(client, watch)] = number
        self._ever.add((self.world.principals[client], number))

    def asked(self, call: Call) -> None:
        """Record a message that will emit an event."""
        if call.name[0] == SPACE and call.kind is Kind.SEND:
            number: int = msgspec.json.decode(call.payload)["number"]
            self._said[number] = (self.world.principals[call.client], call.channel == "whisper")

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        if self.world.watches.name_of(client, watch)[0] != SPACE:
            return
        for cursor in _cursors(self.world.watches.view_of(client, watch)):
            if cursor not in self._ever:
                raise Violation("passing", f"{client} received the cursor {cursor}, which no client set")
            self.world.marks["cursors_shown"] += 1
        for emitted in delta.emitted or ():
            place = (emitted.epoch, emitted.index)
            if not (delta.from_epoch, delta.from_index) < place <= (delta.epoch, delta.index):
                raise Violation(
                    "passing", f"{client} received at {(delta.epoch, delta.index)} an event that was emitted at {place}"
                )
            self._hears(client, watch, place, msgspec.json.decode(emitted.payload))

    def _hears(self, client: str, watch: int, place: Revision, said: dict[str, Any]) -> None:
        number, who = said["number"], self.world.principals[client]
        by, hidden = self._said[number]
        if said["by"] != by or (hidden and who != by):
            raise Violation("passing", f"{who} received the event {said}, which {by} {'sent privately' if hidden else 'sent'}")
        heard = self._heard.setdefault((client, watch, place), set())
        if number in heard:
            raise Violation("passing", f"{client} received event {number} twice")
        heard.add(number)
        self.world.marks["events_heard"] += 1

    def behind(self) -> list[str]:
        """Viewers that do not see the current cursors yet."""
        viewers = {
            (client.name, watch): name
            for client in self.world.clients
            for name, watch in client.watching.items()
            if name[0] == SPACE
        }
        shown: dict[Name, Counter[Cursor]] = {}
        for (client, watch), name in viewers.items():
            number = self._shows.get((client, watch))
            cursors = shown.setdefault(name, Counter())
            if number is not None:
                cursors[(self.world.principals[client], number)] += 1
        late = []
        for (client, watch), name in viewers.items():
            sees = Counter(_cursors(self.world.watches.view_of(client, watch)))
            if sees != shown[name]:
                late.append(f"{client} has the cursors {dict(sees)} of {'/'.join(name)} instead of {dict(shown[name])}")
        return late


def _cursors(view: Any) -> list[Cursor]:
    """The cursors in a view. Their names begin with the principal."""
    return [(name.rpartition("#")[0], cursor["number"]) for name, cursor in (view or {}).get(FIELD, {}).items()]
