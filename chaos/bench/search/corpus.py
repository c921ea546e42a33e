"""The notes and the queries of the benchmark. Both are the same in every run."""

from __future__ import annotations

import random
import string
from itertools import islice
from typing import Final, NamedTuple

from chaos.live.processes import PRINCIPAL

VOCABULARY: Final = 50_000
WORDS_PER_NOTE: Final = 300
DRAWS_PER_NOTE: Final = 600
"""Enough for WORDS_PER_NOTE distinct words, which take about 420 draws."""
STRIDE_MAX: Final = 1_000
NOTES_PER_TEAM: Final = 200
PAGE_SIZE: Final = 20
TEAM_MEMBER: Final = "team0@acme"


class Note(NamedTuple):
    """The state of one document. Its title is also its key."""

    title: str
    text: str
    members: list[str]


class Search(NamedTuple):
    """A query for the first page of a principal's notes that have some words, or of all its notes if `text` is empty."""

    who: str
    text: str


class Corpus:
    """Notes whose words follow Zipf's law. PRINCIPAL is a member of all, and TEAM_MEMBER of a few that are evenly spaced."""

    def __init__(self, count: int) -> None:
        self.count = count
        self._teams = max(2, count // NOTES_PER_TEAM)
        source = self._source = random.Random(0)
        drawn = ("".join(source.choices(string.ascii_lowercase, k=source.randint(4, 10))) for _ in range(VOCABULARY))
        self._vocabulary = list(dict.fromkeys(drawn))
        weights = [1 / rank for rank in range(1, len(self._vocabulary) + 1)]
        self._draws = source.choices(self._vocabulary, weights, k=2 * DRAWS_PER_NOTE * STRIDE_MAX)

    def note(self, number: int) -> Note:
        """Return a note. It takes a random slice of shared draws, which is much cheaper than drawing or storing its words."""
        source = random.Random(number)
        stride = source.randint(1, STRIDE_MAX)
        start = source.randrange(len(self._draws) - stride * DRAWS_PER_NOTE)
        words = islice(dict.fromkeys(self._draws[start : start + stride * DRAWS_PER_NOTE : stride]), WORDS_PER_NOTE)
        return Note(f"n{number:07}", " ".join(words), [PRINCIPAL, f"team{number % self._teams}@acme", f"author{number}@acme"])

    def draw_two_words(self, who: str) -> str:
        """Return two words of a random note of this member."""
        number = self._source.randrange(0, self.count, 1 if who == PRINCIPAL else self._teams)
        return " ".join(self._source.sample(self.note(number).text.split(), 2))

    def draw_searches(self, count: int) -> dict[str, list[Search]]:
        """Return searches by kind: `count` for two words, and at most ten of each other kind."""
        searches: dict[str, list[Search]] = {}
        for share, who in (("all", PRINCIPAL), ("few", TEAM_MEMBER)):
            texts = {
                "page": [""] * 10,
                "two_words": [self.draw_two_words(who) for _ in range(count)],
                "common": self._vocabulary[:10],
                "rare": self._vocabulary[20_000:20_010],
                "prefix": [f"{word[:3]}*" for word in self._vocabulary[500:510]],
                "letter": [f"{letter}*" for letter in string.ascii_lowercase[:10]],
            }
            searches |= {f"{kind}_of_{share}": [Search(who, text) for text in each[:count]] for kind, each in texts.items()}
        return searches
