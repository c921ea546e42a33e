"""The relevance of a document to a search.

Each of a document's terms has a *weight* of one byte, and its *score* is the sum of the weights that a query selects. The
weight is the logarithm of its *frequency*, the sum of `field weight * count / (sqrt(length) + length / 20)` over the searched
fields. The root orders titles, and the other part articles, nearly as BM25 does with their average length. An exact title
outscores every sum of weights.

A *title* is a field with the highest field weight. It is *exact* if it has just the words of the query, in any order.

Leaders of release 0.8 compute other scores, and the pages of all shards must merge in one order. Each term therefore also has
its *old weight*, by which a search ranks if its code or its page token is from that release.

Invariant: a score depends only on the document and the query, so it reveals nothing about other documents. It is computed in
integers, so all nodes agree on it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from itertools import compress, repeat
from math import isqrt
from operator import mul
from typing import Any, Final

from cluster.documents.views.terms import SEPARATOR, TAG, Patterns, SearchFields, spellings
from cluster.documents.words import counted_terms, document_terms

WEIGHT_LIMIT: Final = 255
"""Every weight is less than this."""
FIELD_WEIGHT_MAX: Final = 100
"""Keeps the range of frequencies within that of a weight."""
TITLE_TERMS_MAX: Final = 128
"""A longer text is never exact, which saves sorting it at each edit."""
TITLE: Final = "="
"""The start of the term for a whole title. No word or tag starts like it."""
_SHORT_LENGTH: Final = 16
"""Shorter lengths are not rounded, because one word matters in a title."""

Counts = tuple[int, ...]
"""How often each searched field has one term."""


def weigh(search: SearchFields, value: Any) -> tuple[bytes, bytes]:
    """Return the packed terms of an exported value in JSON form, and their weights followed by their old weights.

    The terms end with those of its titles. These and the tags weigh nothing, and another spelling of a word counts once.
    """
    packed = search.pack(value)
    words = packed.decode().split("\n")[1 : -1 - packed.count(TAG)]
    fields = search.text_fields
    columns = []
    units = []
    titles: dict[bytes, None] = {}
    for name, field_weight in fields.items():
        text = search.text_of(value, name)
        occurrences = counted_terms(text)
        spelled = words if len(fields) == 1 else document_terms(text)
        counts = dict.fromkeys(spelled, 1) | Counter(occurrences)
        columns.append(map(counts.get, words, repeat(0)))
        units.append(_unit(field_weight, len(occurrences)))
        if field_weight == max(fields.values()) and 0 < len(occurrences) <= TITLE_TERMS_MAX:
            titles[_title_term(occurrences)] = None

    rows = list(zip(*columns, strict=True))
    weights = _weigh_each(rows, partial(_weight, units))
    old_weights = bytes(len(rows))
    if not search.weights:  # release 0.8 searches only one field
        old_weights = _weigh_each(rows, partial(_old_weight, _rounded(len(occurrences))))

    packed += b"".join([term + SEPARATOR for term in titles])
    weightless = bytes(packed.count(SEPARATOR) - 1 - len(words))
    return packed, weights + weightless + old_weights + weightless


def title_pattern(query: str) -> bytes:
    """Return the pattern of the documents whose title is exact for the text of a query. A prefix counts as a whole word."""
    return SEPARATOR + _title_term(counted_terms(query)) + SEPARATOR


def exact_score(patterns: Patterns) -> int:
    """Return the score of an exact title."""
    return WEIGHT_LIMIT * len(patterns) - 1


def score_of(packed: bytes, weights: bytes, patterns: Patterns, title: bytes) -> int:
    """Return a document's score. A prefix counts as the heaviest of its words.

    title: the query's `title_pattern`, or empty for the sum of the old weights.
    """
    if not title:
        weights = weights[len(weights) // 2 :]
    elif title in packed:
        return exact_score(patterns)
    return sum(max(_heaviest(packed, weights, each) for each in spellings(pattern)) for pattern in patterns)


def _title_term(occurrences: list[str]) -> bytes:
    """Return the term that stands for a whole title."""
    digest = blake2b(" ".join(sorted(occurrences)).encode(), digest_size=8)
    return (TITLE + digest.hexdigest()).encode()


def _rounded(length: int) -> int:
    """Round a length up to a power of the square root of 2, so that few edits change every weight."""
    return isqrt(1 << (length**2).bit_length())


def _unit(field_weight: int, length: int) -> int:
    """Return the frequency of one occurrence in a field, times 2**24."""
    if not 0 < length < _SHORT_LENGTH:
        length = _rounded(length)
    return (field_weight << 32) // (isqrt(length << 16) + (length << 8) // 20)


def _weigh_each(rows: list[Counts], weight_of: Callable[[Counts], int]) -> bytes:
    """Return the weight of each term. Most terms have the same few counts."""
    known = {counts: weight_of(counts) for counts in set(rows)}
    return bytes(map(known.__getitem__, rows))


def _weight(units: list[int], counts: Counts) -> int:
    """Return a weight, which grows by 8 when the frequency doubles. One word among 300,000 has the lowest."""
    frequency: int = sum(map(mul, units, counts))
    weight = (frequency**8).bit_length() - 80
    return min(max(weight, 1), WEIGHT_LIMIT - 2)  # below an exact title


def _old_weight(length: int, counts: Counts) -> int:
    """Return `count / (count + k1 * (1 - b + b * length / 100))` as a weight, with k1 = 1.2 and b = 0.75."""
    frequency = 1000 * counts[0]
    return WEIGHT_LIMIT * frequency // (frequency + 300 + 9 * length)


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
