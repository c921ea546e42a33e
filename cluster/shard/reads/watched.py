"""One document with viewers: what each viewer may see, what each holds, and what their connections show each other.

Invariants
- A viewer's class always comes from the document's present instance, never from an earlier one.
- Everybody in a crowd is admitted by the gate, holds the crowd's view at its position, and may see its next one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator
from itertools import chain

from cluster.documents.runtime import Instance, Projection
from cluster.errors import InvalidArguments
from cluster.ids import NodeId, Principal
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.presence import PresenceValues
from cluster.shard.reads.viewers import Sight, Viewer, WatchGroup, WatchGroups

UNKNOWN: Hashable = "unknown"
"""The class of a view from before the viewer resumed. (UNKNOWN, class) is that of a view which another instance has made."""


class WatchedDocument:
    """One document with viewers.

    projections: the last views of classes whose patches cannot be derived from changes alone. Each is kept while some viewer
        holds that view.
    instance: the instance that the viewers' classes come from. If the document gets another one, because it was created again
        or upgraded, all classes are computed again. Otherwise a viewer could see what only others may see.
    before: the instance before the newest upgrade, until viewers are served after it.
    incomplete_at: the last position at which a read was aborted. Viewers of one class may hold different views up to there, so
        no patch can begin there.
    shown: what connections show each other; None if the document's class has no presence.
    told: whether the document wants, or wanted, to know its connections.
    unheard: the nodes that fell silent while they had viewers here, before that. They may be back.
    viewers: those that are served one by one. members: those in crowds. crowds: by node and sight.
    """

    __slots__ = (
        "_classified",
        "_holders",
        "_numbers",
        "_rights",
        "_served_rights",
        "before",
        "crowds",
        "incomplete_at",
        "instance",
        "live",
        "members",
        "projections",
        "shown",
        "told",
        "unheard",
        "viewers",
    )

    def __init__(self, live: LiveDocument, numbers: WatchGroups) -> None:
        self.live = live
        self._served_rights = -1 if live.instance is None else live.instance.rights_revision
        """The instance's `rights_revision` when the last round of deltas began."""
        self._numbers = numbers
        self._rights = -1
        """The instance's `rights_revision` when the viewers' classes were computed."""
        self.members: dict[tuple[StreamKey, int], Viewer] = {}
        self.crowds: dict[tuple[NodeId, Sight], WatchGroup] = {}
        self.instance = live.instance
        self._classified = (live.epoch, live.index)
        """The position at which the viewers' classes were computed. They depend on the state alone."""
        self._holders: Counter[Sight] = Counter()
        """How many viewers hold each view."""
        self.before: Instance | None = None
        self.incomplete_at = (0, -1)
        self.viewers: dict[tuple[StreamKey, int], Viewer] = {}
        self.projections: dict[Sight, tuple[int, int, Projection]] = {}
        self.shown = _shown_in(live.instance)
        self.told = live.instance is not None and live.instance.connections is not None
        self.unheard: tuple[NodeId, ...] = ()

    def follow(self, live: LiveDocument) -> None:
        """Take the document as it is in memory now, and let it know its viewers."""
        self.live = live
        live.watchers = self

    def principals(self) -> Iterator[Principal]:
        """See events.Watchers."""
        return (viewer.who for viewer in chain(self.viewers.values(), self.members.values()))

    def were_served_with(self, instance: Instance) -> bool:
        """See events.Watchers."""
        return instance is self.instance and instance.rights_revision == self._served_rights

    def begin_round(self) -> None:
        """Prepare to serve all viewers at the present position."""
        self.classify()
        self._served_rights = self._rights

    def classify(self) -> None:
        """Compute the class of every viewer again, if there is another instance, or if classes change with the state and the
        document has moved.
        """
        instance = self.live.instance
        now = (self.live.epoch, self.live.index)
        moved = now != self._classified
        continues = self._classified[0] >= self.live.uncut_epoch
        self._classified = now
        rights = -1 if instance is None else instance.rights_revision
        if instance is not self.instance or rights != self._rights:
            self._rights = rights
            self.disperse()
        if instance is self.instance:
            if moved and instance is not None and instance.classes_vary:
                for viewer in self.viewers.values():
                    viewer.sight = (instance.visibility_class(viewer.who), viewer.sight[1])
            return
        before = self.before = self.instance
        self.instance = instance
        self._served_rights = -1
        self.projections.clear()
        self._carry_over(instance, continues=continues)
        if instance is not None:
            for viewer in self.viewers.values():
                seen = before.visibility_class(viewer.who) if before is not None else None
                viewer.held, viewer.rights = ((UNKNOWN, seen), viewer.held[1]), -1
                viewer.sight = (instance.visibility_class(viewer.who), _still_taken(instance, viewer.sight[1]))
            self._holders = Counter([viewer.held for viewer in self.viewers.values()])

    def _carry_over(self, instance: Instance | None, *, continues: bool) -> None:
        """Keep what connections show if the new code has the same presence field. Otherwise all viewers get a whole view.

        continues: False for a document that has replaced the one in which they showed it, and may have other readers.
        """
        shown = self.shown
        presence = None if instance is None else instance.presence
        if continues and presence is not None and shown is not None and shown.name == presence.presence_name:
            shown.carry_over(presence)
            return
        self.shown = _shown_in(instance)
        if shown is not None or self.shown is not None:
            self.before = None

    def in_order(self) -> list[Viewer]:
        """The viewers and crowds in the order to serve them.

        Those that change their class come first, because their patch starts from the old class's projection before that
        advances. Then come crowds, so that others can join them.
        """
        viewers = [*self.crowds.values(), *self.viewers.values()]
        if any(viewer.held != viewer.sight for viewer in viewers):
            viewers.sort(key=lambda viewer: viewer.held == viewer.sight)
        return viewers

    def shows_others(self, viewer: Viewer) -> bool:
        """Whether this viewer is still here, and the document or other viewers can notice that."""
        return (self.told or self.shown is not None) and self.viewers.get((viewer.stream, viewer.watch)) is viewer

    def add(self, viewer: Viewer) -> None:
        """Add a viewer."""
        self.viewers[(viewer.stream, viewer.watch)] = viewer
        self._holders[viewer.held] += 1

    def remove(self, key: tuple[StreamKey, int]) -> None:
        """Remove a viewer. Without credit it is skipped by whatever still has it."""
        viewer = self.single(key)
        del self.viewers[key]
        viewer.credit_bytes = 0
        self._release(viewer.held)

    # -- crowds ------------------------------------------------------------------------------------------------------

    def join_crowd(self, viewer: Viewer) -> int:
        """Let a viewer that was just served join those at its node who see the same. Returns the number of their crowd; 0 if it
        stays alone.
        """
        limits = self._numbers.limits
        if not viewer.takes_crowds or viewer.credit_bytes < limits.joining_bytes or self.shown is not None or self.told:
            return 0
        place = (viewer.stream[0], viewer.sight)
        crowd = self.crowds.get(place)
        if crowd is None:
            if self._holders[viewer.sight] < limits.viewers_min:
                return 0
            crowd = self.crowds[place] = self._numbers.begin(viewer, (self.live.id.space, self.live.id.key))
        elif (crowd.epoch, crowd.index) != (viewer.epoch, viewer.index):
            return 0
        key = (viewer.stream, viewer.watch)
        self.members[key] = self.viewers.pop(key)
        viewer.crowd = crowd
        viewer.credit_bytes += crowd.sent_bytes
        crowd.size += 1
        return crowd.watch

    def leave_crowd(self, viewer: Viewer) -> None:
        """From now on this viewer is served alone, from where its crowd is."""
        crowd = viewer.crowd
        assert crowd is not None, "only called for members"
        key = (viewer.stream, viewer.watch)
        self.viewers[key] = self.members.pop(key)
        viewer.crowd = None
        viewer.credit_bytes -= crowd.sent_bytes
        viewer.epoch, viewer.index, viewer.rights = crowd.epoch, crowd.index, crowd.rights
        crowd.size -= 1
        if not crowd.size:
            del self.crowds[(crowd.stream[0], crowd.sight)]
            self._numbers.end(crowd)

    def single(self, key: tuple[StreamKey, int]) -> Viewer:
        """A viewer, to be served alone: it leaves its crowd."""
        if key in self.members:
            self.leave_crowd(self.members[key])
        return self.viewers[key]

    def disperse(self) -> None:
        """Everybody leaves the crowds."""
        for viewer in list(self.members.values()):
            self.leave_crowd(viewer)

    @property
    def holds_up(self) -> bool:
        """Whether some crowd lacks a change, because its node has not passed on what it was sent before."""
        now = (self.live.epoch, self.live.index)
        return any((crowd.epoch, crowd.index) != now for crowd in self.crowds.values())

    @property
    def holds_back(self) -> bool:
        """Whether some crowd cannot be sent anything now. Its members would miss events that they could take."""
        return any(crowd.credit_bytes <= 0 for crowd in self.crowds.values())

    # -- what viewers hold -------------------------------------------------------------------------------------------

    def moved(self, viewer: Viewer) -> None:
        """This viewer has what it may see now, and that is another view than before."""
        self._holders[viewer.sight] += 1
        self._release(viewer.held)
        viewer.held = viewer.sight

    def _release(self, held: Sight) -> None:
        """A viewer does not hold this view any more. If it was the last one, drop the projection."""
        self._holders[held] -= 1
        if self._holders[held] <= 0:
            del self._holders[held]
            self.projections.pop(held, None)


def _shown_in(instance: Instance | None) -> PresenceValues | None:
    presence = None if instance is None else instance.presence
    return None if presence is None else PresenceValues(presence.presence_name)


def _still_taken(instance: Instance, arguments: bytes) -> bytes:
    """The arguments, if the document's present code takes them too; else none."""
    try:
        return instance.arguments(arguments)
    except InvalidArguments:
        return b""
