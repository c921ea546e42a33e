"""Tests for the remedies of blocked shards. The `snapshot-from-*` episodes check that they work."""

from __future__ import annotations

import pytest

from cluster.tools.status.blocked_shards import blocked_remedies

ENDS = {"behind": (2, 49), "near": (2, 50), "deposed": (1, 200), "unaware": (2, 20), "unpromoted": (2, 20)}
"""The last term and index of healthy replicas. The faulty ones have the entries 51 to 100 of term 2. An unaware replica has a
configuration from before n1 joined, and an unpromoted one from before it became a voter itself."""


def remedy(voters: str) -> str:
    """voters: the state or kind of halt of n1, n2, and so on."""
    states = {f"n{number}": state for number, state in enumerate(voters.split(), 1)}
    nodes, halted, logs = [], [], []
    for node, state in states.items():
        row = {"shard": 1, "node_id": node}
        nodes.append({"node_id": node, "state": "dead" if state == "down" else "alive"})
        if state not in (*ENDS, "down", "well"):
            halted.append(row | {"kind": state})
        if state not in ("down", "well", "lost"):
            term, index = ENDS.get(state, (2, 100))
            start = {"snapshot_term": term, "snapshot_index": 10 if state in ENDS else 50}
            known = [each for each in states if each != {"unaware": "n1", "unpromoted": node}.get(state)]
            logs.append(row | start | {"last_term": term, "last_index": index, "voters": known, "outgoing": []})
    return dict(blocked_remedies({"nodes": nodes, "halted": halted, "replica_logs": logs})).get(1, "")


@pytest.mark.parametrize(
    ("voters", "advice"),
    [
        ("command behind down", "start n3; if that is impossible, run `moot shards recover --lost n2,n3 --dry-run`"),
        ("isolating deposed lost", "stop n2, "),
        ("command command behind behind lost", "stop n3,n4, "),
        ("command behind behind lost lost", "stop n2, "),
        ("damaged behind diverged", "restart n3, "),
        ("damaged behind damaged", "stop n1, "),
        ("damaged unaware down", "stop n1, "),
        ("damaged unpromoted down", "stop n1, "),
        ("lost damaged damaged", "stop n2, "),
        ("damaged damaged damaged", "keep the data directories"),
    ],
)
def test_a_blocked_shard_has_a_remedy(voters: str, advice: str) -> None:
    assert advice in remedy(voters)


@pytest.mark.parametrize(
    "voters",
    [
        "command near down",
        "command behind damaged",
        "command down down",
        "damaged damaged well",
        "damaged damaged near",
        "damaged behind down",
        "damaged behind code",
    ],
)
def test_no_node_is_abandoned_while_another_remedy_works(voters: str) -> None:
    assert not remedy(voters)
