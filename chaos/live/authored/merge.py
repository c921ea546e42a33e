"""Merges the histories of several documents into one sequence, in which every command follows its causes.

Shards have separate logs and clocks, so neither a timestamp nor the time of arrival shows which command came first. Timestamps
only order the commands between which no cause is known. This module performs no I/O.

Invariant: every prefix of the sequence is a consistent cut. If it includes a command, it includes that command's causes.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Final, NamedTuple

from cluster.documents.runtime import ItemId
from cluster.ids import DocumentId, Position

_START: Final = Position(0, 0)


class Place(NamedTuple):
    """A position in one document's history."""

    document: DocumentId
    position: Position


class Sending(NamedTuple):
    """The first command in which a document sent a message to another, which may have created it."""

    sender: DocumentId
    target: DocumentId


class Arrival(NamedTuple):
    """The command in which a message ran at its target."""

    sender: DocumentId
    item: ItemId
    target: DocumentId


Cause = Place | Sending | Arrival
"""A reference to a command, by what the command that it caused knows about it."""


def document_of(cause: Cause) -> DocumentId:
    """Return the document in whose history a cause lies."""
    if isinstance(cause, Place):
        return cause.document
    return cause.sender if isinstance(cause, Sending) else cause.target


@dataclass(slots=True, eq=False)
class Command:
    """One command of a history, with its relations to other histories.

    line: its description in a report.
    cause: the command of another document that led to it.
    is_certain: whether `cause` must exist. For example, a target may reject a message without logging it.
    aliases: the other references to this command.
    """

    place: Place
    time_ms: int
    line: str = ""
    cause: Cause | None = None
    is_certain: bool = True
    aliases: list[Sending | Arrival] = field(default_factory=list)


class Merge:
    """The causal order of the commands of several histories, which may arrive at different times.

    Clients also carry causes between documents: whatever one of them saw precedes every call that begins afterwards.
    """

    def __init__(self) -> None:
        self._waiting = defaultdict[DocumentId, deque[Command]](deque)
        self._known: dict[Cause, Command] = {}
        self._previous: dict[Command, Command] = {}
        """The preceding command of the same document."""
        self._newest: dict[DocumentId, Command] = {}
        self._cut: dict[DocumentId, Position] = {}
        self._order: dict[Command, int] = {}
        self._seen: list[Place] = []
        """The places that clients have seen, in order."""
        self._seen_merged = 0
        """The length of the longest prefix of `_seen` that is known to be in the cut."""
        self._seen_before: dict[Place, int] = {}
        """For the command of each call, the length of `_seen` when that call began."""

    def add(self, command: Command) -> None:
        """Append a command to its document's history."""
        document = command.place.document
        if document in self._newest:
            self._previous[command] = self._newest[document]
        self._newest[document] = command
        self._waiting[document].append(command)
        for reference in (command.place, *command.aliases):
            self._known.setdefault(reference, command)

    @property
    def seen(self) -> int:
        """The number of places that clients have seen."""
        return len(self._seen)

    def see(self, place: Place, seen_before: int | None = None) -> None:
        """Record that a client saw a place. If its call ran there, `seen_before` is the value of `seen` when the call began."""
        self._seen.append(place)
        if seen_before is not None:
            self._seen_before.setdefault(place, seen_before)

    def take(self, until_ms: float) -> Iterator[Command]:
        """Yield the next commands up to a time, and their causes. Stops early at a command whose cause has not been added."""
        while self._waiting:
            earliest = min((queue[0] for queue in self._waiting.values()), key=lambda each: (each.time_ms, each.place))
            if earliest.time_ms > until_ms or (command := self._first_cause(earliest)) is None:
                return

            document, position = command.place
            self._waiting[document].popleft()
            if not self._waiting[document]:
                del self._waiting[document]
            self._cut[document] = position
            self._order[command] = len(self._order)
            yield command

    def waiting(self, until_ms: float) -> list[Command]:
        """Return each document's next command up to a time."""
        return [queue[0] for queue in self._waiting.values() if queue[0].time_ms <= until_ms]

    def _first_cause(self, command: Command) -> Command | None:
        """Return the command itself if it may come next, or else one that must precede it. None if that one is missing."""
        for _ in self._waiting:  # a longer chain would be a cycle
            awaited = self._awaited(command)
            if awaited is None:
                return command
            if awaited not in self._known:
                return None
            command = self._waiting[self._known[awaited].place.document][0]
        return None

    def _awaited(self, command: Command) -> Cause | None:
        """Return a cause of a command that is not in the cut."""
        cause = command.cause
        if cause is not None and not self._is_merged(cause) and (command.is_certain or cause in self._known):
            return cause
        while self._seen_merged < self._seen_before.get(command.place, 0):
            if not self._is_merged(self._seen[self._seen_merged]):
                return self._seen[self._seen_merged]
            self._seen_merged += 1
        return None

    def _is_merged(self, cause: Cause) -> bool:
        if isinstance(cause, Place):
            return cause.position <= self._cut.get(cause.document, _START)
        return self._known.get(cause) in self._order

    def leading_to(self, places: Iterable[Place], count: int) -> list[Command]:
        """Return, in causal order, the `count` commands with the shortest chains of causes to these merged places.

        A step back in a long history counts as long, because most commands of a busy document concern other documents.
        """
        found: dict[int, Command] = {}
        queue = sorted((0, -self._order[self._known[place]], place) for place in set(places) if place in self._known)
        while queue and len(found) < count:
            distance, _, place = heappop(queue)
            command = self._known[place]
            if self._order[command] in found:
                continue
            found[self._order[command]] = command
            cause = None if command.cause is None else self._known.get(command.cause)
            for earlier, length in ((cause, 1), (self._previous.get(command), place.position.index)):
                if earlier is not None and earlier in self._order:
                    heappush(queue, (distance + length, -self._order[earlier], earlier.place))
        return [found[number] for number in sorted(found)]
