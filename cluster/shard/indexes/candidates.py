"""Reads the postings of a search in bounded steps, to find the documents that may match it.

The candidates of a ranked search form one *level* for each score. Those of any other search form a single level.

Invariant: a matching document that does not change is a candidate, and its score is at most that of its level.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Iterator
from functools import partial
from itertools import chain, cycle, islice
from typing import Final

from cluster.documents.views.indexes import Order, Range
from cluster.documents.views.ranking import WEIGHT_LIMIT, exact_score
from cluster.shard.indexes.store import IndexStore

ENTRY_COST: Final = 32
"""The cost of reading an entry, or of a seek. The unit is one posting or row that is read."""
MOVES_PER_COST: Final = 4
"""The postings or rows in memory that can be compared or moved for one unit."""
COPIES_PER_COST: Final = 32
"""The same for a copy of a whole collection, which runs no Python code."""

Scores = dict[bytes, int]
"""The scores or weights of documents, by number."""


class Candidates:
    """The candidates of one search.

    scores: the documents in all postings that were read to their end, once there are such postings.
    level: the score of the current level. It starts above every real score.
    remaining: the documents of that level, once `read` has ended. The caller removes those that it examines.
    lower: the documents of the later levels, by score.
    """

    def __init__(self, store: IndexStore, order: Order, wanted: Range, at_once: int) -> None:
        self._wanted = wanted
        self._at_once = at_once
        self._unread = len(wanted.patterns)
        """The number of patterns that `scores` does not reflect."""
        postings = partial(store.postings, order.id, count=at_once, is_ranked=order.search.is_ranked, is_old=not wanted.title)
        self._postings = list(map(postings, wanted.patterns))
        self._titles = postings(wanted.title) if wanted.title else iter(())
        self.scores: Scores | None = None
        self.level = WEIGHT_LIMIT * len(wanted.patterns) if wanted.sign else 0
        self.remaining: list[bytes] | None = None
        self.lower: dict[int, list[bytes]] = {}

    def descend(self) -> None:
        """Continue with the next lower level."""
        assert self.lower, "a search ends at its last level"
        self.level = max(self.lower)
        self.remaining = self.lower.pop(self.level)

    def read(self) -> Iterator[int]:
        """Read the postings, until the candidates' entries are cheaper than the rest. Yield the cost of each step."""
        spent = 0
        for cost in self._intersect():
            yield cost
            spent += cost
            if self.scores is not None and ENTRY_COST * len(self.scores) <= spent:
                break
        yield from self._form_levels()

    def _intersect(self) -> Iterator[int]:
        """Narrow `scores` by one pattern after another. Reading all of them in turns finds the rarest, which comes first."""
        begun: list[list[Scores]] = [[] for _ in self._postings]
        for rarest in cycle(range(len(begun))):
            if (weights := next(self._postings[rarest], None)) is None:
                break
            begun[rarest].append(weights)
            yield ENTRY_COST + len(weights)

        resumed = list(map(_resume, begun, self._postings))
        for postings in [resumed.pop(rarest), *resumed]:
            self.scores = yield from _add_weights(self.scores, postings)
            self._unread -= 1

    def _form_levels(self) -> Iterator[int]:
        """Sort the candidates into levels. While a pattern is unread, any of them may be the best."""
        assert self.scores is not None, "the postings of the rarest pattern are read to their end"
        if self._unread or not self._wanted.sign:
            self.remaining = list(self.scores)
            yield 1 + len(self.scores) // COPIES_PER_COST
            return

        exact = exact_score(self._wanted.patterns)
        for titled in self._titles:
            for number in titled.keys() & self.scores.keys():
                self.scores[number] = max(self.scores[number], exact)
            yield ENTRY_COST + len(titled)

        levels = defaultdict[int, list[bytes]](list)
        pairs = iter(self.scores.items())
        while some := list(islice(pairs, self._at_once)):
            for number, score in some:
                levels[score].append(number)
            yield 1 + len(some) // MOVES_PER_COST

        self.remaining = levels.pop(self.level, [])
        highest = self.level
        if self._wanted.after:
            highest = abs(self._wanted.after[0])
        self.lower = {score: numbers for score, numbers in levels.items() if score <= highest}


def _add_weights(before: Scores | None, postings: Iterator[tuple[int, Scores]]) -> Generator[int, None, Scores]:
    """Return the documents of `before` that are in a pattern's postings, each with its greatest weight there added."""
    found: Scores = {}
    for cost, weights in postings:
        scores = weights
        if before is not None:
            scores = {number: before[number] + weight for number, weight in weights.items() if number in before}
        if not found.keys().isdisjoint(scores):  # some documents have several words with a prefix
            scores = {number: score for number, score in scores.items() if score >= found.get(number, 0)}
        found |= scores
        yield 1 + cost + len(weights) // MOVES_PER_COST
    return found


def _resume(begun: list[Scores], rest: Iterator[Scores]) -> Iterator[tuple[int, Scores]]:
    """Yield all of a pattern's postings, each chunk after the cost of reading it."""
    return chain(((0, weights) for weights in begun), ((ENTRY_COST + len(weights), weights) for weights in rest))
