"""Questions that wait in a shard until their answer is another one, for the nodes whose clients watch an aggregate.

Each waits by the values that all rows of its page begin with. A row that comes or goes finds those it concerns by one look for
each number of such values. All others cost nothing.

Nothing here is needed for correctness: whoever loses an answer asks again.
"""

from __future__ import annotations

from typing import NamedTuple

from cluster.documents.views.indexes import Reach, Row
from cluster.session.operations import Operation
from cluster.shard.messages.ready import StreamKey
from cluster.shard.reads.waiting_watches import Waiting

_Place = tuple[str, Row]
"""An aggregate or an index by its full name, and the first values of rows."""


class _LiveQuery(NamedTuple):
    operation: Operation
    place: _Place
    reach: Reach


class LiveQueryRegistry:
    """Those about one space. Each stream has one."""

    __slots__ = ("_by_place", "_by_stream", "_lengths")

    def __init__(self) -> None:
        self._by_stream: dict[StreamKey, _LiveQuery] = {}
        self._by_place: dict[_Place, dict[StreamKey, _LiveQuery]] = {}
        self._lengths: dict[str, dict[int, int]] = {}
        """By full name: how many places there are with each number of first values."""

    def __len__(self) -> int:
        return len(self._by_stream)

    @property
    def streams(self) -> list[StreamKey]:
        """The streams that have a question here."""
        return list(self._by_stream)

    def add(self, stream: StreamKey, operation: Operation, reach: Reach) -> None:
        """Keep a question, instead of the one that its stream had before. Their ids rise: one that was overtaken on its way,
        because it had to wait for a confirmation, is not wanted any more.
        """
        before = self._by_stream.get(stream)
        if before is not None and before.operation.id > operation.id:
            return
        self.drop(stream)
        place = (operation.aggregate, reach.first)
        question = self._by_stream[stream] = _LiveQuery(operation, place, reach)
        if place not in self._by_place:
            self._by_place[place] = {}
            lengths = self._lengths.setdefault(operation.aggregate, {})
            lengths[len(reach.first)] = lengths.get(len(reach.first), 0) + 1
        self._by_place[place][stream] = question

    def drop(self, stream: StreamKey) -> None:
        """This stream asks nothing any more."""
        question = self._by_stream.pop(stream, None)
        if question is None:
            return
        name, first = question.place
        here = self._by_place[question.place]
        del here[stream]
        if here:
            return
        del self._by_place[question.place]
        lengths = self._lengths[name]
        lengths[len(first)] -= 1
        if not lengths[len(first)]:
            del lengths[len(first)]
        if not lengths:
            del self._lengths[name]

    def take_met(self, name: str, row: Row) -> list[Waiting]:
        """Take the questions whose answer may be another one, because this row of an index has come or gone."""
        met = []
        for length in self._lengths.get(name, ()):
            for stream, question in self._by_place.get((name, row[:length]), {}).items():
                if question.reach.low <= row < question.reach.high:
                    met.append((stream, question.operation))
        for stream, _ in met:
            self.drop(stream)
        return met

    def take_all(self) -> list[Waiting]:
        """Take all questions."""
        taken = [(stream, question.operation) for stream, question in self._by_stream.items()]
        self._by_stream, self._by_place, self._lengths = {}, {}, {}
        return taken
