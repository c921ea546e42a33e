"""Tests that a size estimate finds the best split point of its sample without a loop over it."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.shard.map.hashing import EVERYTHING, key_hash
from cluster.shard.map.split import find_split_point
from cluster.shard.size_estimate import SizeEstimate
from cluster.shard.storage.keys import document_of
from tests.counting import count_lines


@given(st.lists(st.tuples(st.integers(10, 30), st.sampled_from([0, 1, 4, 500]))))
def test_the_middle_is_the_split_point_of_all_documents(documents: list[tuple[int, int]]) -> None:
    pieces = [(b"s\0%d" % key, bytes(size)) for key, size in documents]  # a repeated key stands for a hash collision
    estimate = SizeEstimate()
    estimate.take(pieces)
    weights = [(key_hash(*document_of(name)), len(name + body)) for name, body in pieces]
    assert estimate.middle(*EVERYTHING) == find_split_point(weights, *EVERYTHING)


def test_finding_the_middle_runs_no_line_per_document() -> None:
    estimate = SizeEstimate()
    estimate.take([(b"s\0%d" % key, b"") for key in range(1000)])
    assert count_lines(lambda: estimate.middle(*EVERYTHING)) < 100
