"""Checks the deltas that watches deliver.

A viewer receives a full view, followed by patches that each start where the previous one ended. Positions never decrease. All
viewers see the same content at a position, and every viewer has caught up by the end of a run.

Resets are allowed and counted: a viewer receives a full view again if it lags too far or the epoch changes.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec

from chaos.checkers.answers import ResponseChecker
from chaos.checkers.checker import Checker
from chaos.checkers.connections import may_end_so
from chaos.checkers.history import NOWHERE, Name, Revision
from chaos.checkers.violation import Violation
from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Delta, Failure

if TYPE_CHECKING:
    from chaos.sim.world import World


@dataclass(slots=True)
class _Viewer:
    """The client-side state of one watch: its view and position, and the reason why it ended (`over`), if it has."""

    name: Name
    place: Revision = NOWHERE
    view: Any = None
    begun: bool = False
    over: str = ""


class Watches(Checker):
    """A checker that rebuilds each viewer's view from its deltas, and verifies that it matches the document."""

    def __init__(self, world: World, answers: ResponseChecker) -> None:
        super().__init__(world)
        self._answers = answers
        self._viewers: dict[tuple[str, int], _Viewer] = {}
        self._patched: tuple[Any, bytes, Any] = (None, b"", None)
        """A cache of the last (view, patch, result).

        In a watch group, thousands of consecutive viewers apply the same patch.
        """

    def opened(self, client: str, watch: int, name: Name) -> None:
        self._viewers[(client, watch)] = _Viewer(name)

    def name_of(self, client: str, watch: int) -> Name:
        """The document that a watch follows."""
        return self._viewers[(client, watch)].name

    def view_of(self, client: str, watch: int) -> Any:
        """A viewer's current view, or None if it has not received one yet."""
        return self._viewers[(client, watch)].view

    def place_of(self, client: str, watch: int) -> Revision:
        """The position that a viewer has seen."""
        return self._viewers[(client, watch)].place

    def closed(self, client: str, watch: int) -> None:
        self._viewers.pop((client, watch), None)

    def changed(self, client: str, watch: int, delta: Delta) -> None:
        viewer = self._viewers[(client, watch)]
        start, end = (delta.from_epoch, delta.from_index), (delta.epoch, delta.index)
        may_differ = self.world.divergences.differs(viewer.name, end[0])  # a new leader may then show another state
        if viewer.begun and end < viewer.place and not may_differ:
            raise Violation(
                "watches",
                f"the watch of {client} went backwards: it was at {viewer.place} of {viewer.name}, and received {end}",
            )
        if delta.reset:
            if viewer.begun:
                self.world.marks["resets"] += 1
            viewer.view = msgspec.json.decode(delta.body)
        else:
            if end < start or (
                end == start and self.world.presence.changes_state(viewer.name, msgspec.json.decode(delta.body))
            ):
                raise Violation("watches", f"{client} received an invalid patch of {viewer.name} from {start} to {end}")
            if not viewer.begun or start != viewer.place:
                raise Violation("watches", f"{client} is at {viewer.place} of {viewer.name}, but received a patch from {start}")
            before, patch, _ = self._patched
            if before is not viewer.view or patch != delta.body:
                try:
                    self._patched = (viewer.view, delta.body, apply_patch(viewer.view, msgspec.json.decode(delta.body)))
                except ValueError as error:
                    raise Violation(
                        "watches", f"a patch of {viewer.name} at {end} does not apply to {client}'s view: {error}"
                    ) from error
            viewer.view = self._patched[2]
        viewer.begun, viewer.place = True, end
        self._answers.shown(viewer.name, end, client, self.world.presence.lasting(viewer.name, viewer.view))

    def finished(self) -> None:
        """Check that a view built from patches equals the document's own view."""
        views: dict[tuple[Name, str], Any] = {}
        for (client, _), viewer in self._viewers.items():
            if viewer.begun and not viewer.over and not self.world.divergences.undecided(viewer.name):
                asked = (viewer.name, self.world.principals[client])
                if asked not in views:
                    views[asked] = self.world.final_view(viewer.name, client)
                shown = views[asked]
                if shown is not None and shown != self.world.presence.lasting(viewer.name, viewer.view):
                    raise Violation("watches", f"{client} has the view {viewer.view} of {viewer.name} instead of {shown}")

    def ended(self, client: str, watch: int, failure: Failure) -> None:
        viewer = self._viewers[(client, watch)]
        viewer.over = failure.reason
        own = self.world.scenario.authored is None
        if failure.reason not in ("DOCUMENT_DELETED", "UNKNOWN_DOCUMENT") and not may_end_so(viewer.name, failure, own=own):
            raise Violation("watches", f"{client}'s watch of {viewer.name} ended with {failure.reason}: {failure.message}")

    def behind(self) -> list[str]:
        """Viewers that have not seen the newest state yet."""
        final = self.world.final_places()
        living = self.world.final_views()
        late = []
        for (client, _), viewer in self._viewers.items():
            end = final.get(viewer.name)
            if viewer.over or self.world.divergences.undecided(viewer.name):
                continue
            if viewer.name in living and (not viewer.begun or viewer.place != end):
                stands = viewer.place if viewer.begun else "nothing"
                late.append(f"{client} is at {stands} of {'/'.join(viewer.name)}, but the document is at {end}")
            elif viewer.begun and self._awaits_restart(client, viewer):
                late.append(f"{client} has a view of {'/'.join(viewer.name)} that does not match its verdicts")
        return late

    def _awaits_restart(self, client: str, viewer: _Viewer) -> bool:
        """Whether a viewer lacks the full view that follows a change of verdict, which does not move the position."""
        plan = self.world.scenario.authored
        if plan is None or not plan.has_remote_policies(viewer.name[0]):
            return False
        return self.world.final_view(viewer.name, client) not in (None, self.world.presence.lasting(viewer.name, viewer.view))
