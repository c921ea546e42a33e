"""Tests how a query's patterns match and score the packed terms of one document."""

import pytest

from cluster.documents.views.ranking import score_of, title_pattern, weigh
from cluster.documents.views.terms import SearchFields, matches

FIELDS = SearchFields(words="text")


def score(text, query):
    return score_of(*weigh(FIELDS, {"text": text}), FIELDS.patterns({"text": query}), title_pattern(query))


@pytest.mark.parametrize(
    ("text", "query", "expected"),
    [
        ("北京", "北京", True),
        ("京北", "北京", False),
        ("上海", "北京", False),
        ("red", "blue", False),
        ("reddish", "red", False),
        ("reddish", "red*", True),
        ("red", "*", True),
    ],
)
def test_a_query_matches_whole_words_a_final_prefix_and_adjacent_ideographs(text, query, expected):
    assert matches(FIELDS.pack({"text": text}), FIELDS.patterns({"text": query})) is expected


def test_a_prefix_scores_as_the_heaviest_of_its_words():
    text = "red rest rest rest"
    assert score(text, "re*") == score(text, "rest") > score(text, "red")


def test_adjacent_ideographs_score_for_their_pair():
    assert score("北京市", "北京") > score("京北市", "北京")
