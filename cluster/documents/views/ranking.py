"""The relevance of a document to a search: BM25 without its factor for the rarity of a word.

Each of a document's terms has a *weight* of one byte, and its *score* is the sum of the weights that a query selects.

Invariant: a score depends only on the document and the query, so it reveals nothing about other documents. It is computed in
integers, so all nodes agree on it.
"""

from __future__ import annotations

from collections import Counter
from itertools import compress, repeat
from math import isqrt
from typing import Final

from cluster.documents.views.terms import SEPARATOR, TAG, Patterns, spellings
from cluster.documents.words import counted_terms

USUAL_LENGTH: Final = 100
"""The number of words that stands in for BM25's average length, which would depend on other documents."""
WEIGHT_LIMIT: Final = 255
"""Every weight is less than this."""


def weigh(text: str, packed: bytes) -> bytes:
    """Return the weight of each of a document's packed terms. A tag weighs nothing, and another spelling counts once."""
    occurrences = counted_terms(text)
    counts = Counter(occurrences)
    # A power of the square root of 2, so that few edits change every weight.
    length = isqrt(1 << (len(occurrences) ** 2).bit_length())
    weight_by_count = {count: _weight(count, length) for count in {1, *counts.values()}}

    tag_count = packed.count(TAG)
    words = packed.decode().split("\n")[1 : -1 - tag_count]
    return bytes([weight_by_count[counts.get(word, 1)] for word in words]) + bytes(tag_count)


def _weight(count: int, length: int) -> int:
    """Return `count / (count + k1 * (1 - b + b * length / USUAL_LENGTH))` as a weight, with k1 = 1.2 and b = 0.75."""
    frequency = 10 * USUAL_LENGTH * count
    return WEIGHT_LIMIT * frequency // (frequency + 3 * USUAL_LENGTH + 9 * length)


def score_of(packed: bytes, weights: bytes, patterns: Patterns) -> int:
    """Return a document's score. A prefix counts as the heaviest of its words."""
    return sum(max(_heaviest(packed, weights, each) for each in spellings(pattern)) for pattern in patterns)


def _heaviest(packed: bytes, weights: bytes, pattern: bytes) -> int:
    """Return the greatest weight of the terms that have a pattern, or 0."""
    start = packed.find(pattern)
    if start < 0:
        return 0
    first = packed.count(SEPARATOR, 0, start)
    if pattern.endswith(SEPARATOR):
        return weights[first]
    terms = packed[start + 1 :].split(SEPARATOR)
    return max(compress(weights[first:], map(bytes.startswith, terms, repeat(pattern[1:]))))
