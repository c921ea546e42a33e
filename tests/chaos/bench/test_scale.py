"""Tests for `moot bench scale`."""

from __future__ import annotations

from itertools import combinations

import pytest

from chaos.bench.scale import counts
from cluster.cli.bench.scale import COUNTS
from cluster.ids import NodeId


def test_a_cluster_with_paced_heartbeats_is_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(counts, "OPERATIONS", 50)
    found = counts.measure(8, 4)
    assert found.keys() >= COUNTS.keys()
    assert found["connections"] == 42
    assert 4 < found["write_messages"] < 8, "a request and a response to the leader, and to each of two followers"
    assert 4 < found["read_messages"] < 8


@pytest.mark.parametrize("groups", [["abc"], ["abc", "bcd", "cab"], ["abcde", "fgh"], ["abcd"], ["a"], ["abcdefg"]])
def test_the_share_of_fatal_failures_matches_an_enumeration(groups: list[str]) -> None:
    nodes = [NodeId(name) for name in "abcdefgh"]
    fatal = [any(2 * len(set(group) - set(lost)) <= len(group) for group in groups) for lost in combinations(nodes, 3)]
    assert counts.quorum_loss_share(nodes, [list(map(NodeId, group)) for group in groups]) == sum(fatal) / len(fatal)
