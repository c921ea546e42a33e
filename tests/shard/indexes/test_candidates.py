"""Tests for the candidates of a search: their levels, and the cost of reading their postings."""

from types import SimpleNamespace

import pytest

from cluster.documents.views.ranking import WEIGHT_LIMIT
from cluster.shard.indexes.candidates import ENTRY_COST, Candidates


class Search:
    """A finished read of some patterns, each of which is a list of (document, weight) postings.

    chunks: the number of postings in each read from the store.
    """

    def __init__(self, *patterns, sign=-1, after=(), at_once=10):
        self.chunks = []
        order = SimpleNamespace(id="", search=SimpleNamespace(is_ranked=True))
        self.candidates = Candidates(self, order, SimpleNamespace(patterns=patterns, sign=sign, after=after, title=()), at_once)
        self.costs = list(self.candidates.read())

    def postings(self, index, pattern, count, *, is_ranked, is_old):
        for start in range(0, len(pattern), count):
            chunk = dict(pattern[start : start + count])
            self.chunks.append(len(chunk))
            yield chunk


def first(count):
    return [(number, 1) for number in range(count)]


def test_a_common_word_is_left_unread_and_any_document_with_the_rare_one_may_be_the_best():
    search = Search(first(1_000), first(2))
    candidates = search.candidates
    assert (candidates.level, candidates.remaining, candidates.lower) == (2 * WEIGHT_LIMIT, [0, 1], {})
    assert sum(search.chunks) < 50


def test_a_search_in_another_order_has_a_single_level():
    candidates = Search([(7, 1), (8, 2)], sign=0).candidates
    assert (candidates.level, candidates.remaining, candidates.lower) == (0, [7, 8], {})


@pytest.mark.parametrize(("after", "lowest"), [((), 5), ((-3,), 3)])
def test_a_document_has_its_greatest_weight_and_a_page_continues_at_the_level_of_its_cursor(after, lowest):
    postings = [(0, 5), (1, 3), (0, 1), (2, 2), *[(number, 1) for number in range(3, 9)]]
    levels = {5: [0], 3: [1], 2: [2], 1: [*range(3, 9)]}
    candidates = Search(postings, after=after, at_once=2).candidates
    assert candidates.lower == {score: numbers for score, numbers in levels.items() if score <= lowest}


@pytest.mark.parametrize("sign", [0, -1])
def test_the_steps_pay_for_every_seek_and_posting(sign):
    search = Search(first(100), first(300), sign=sign)
    assert (sum(search.chunks), min(search.costs) > 0) == (400, True)
    assert sum(search.costs) >= ENTRY_COST * len(search.chunks) + 400
