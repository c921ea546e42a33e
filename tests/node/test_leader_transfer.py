"""Tests for the choice of the voter to which a leader hands over."""

from types import SimpleNamespace as Stub

import pytest

from cluster.node.leader_transfer import best_successor

MATCHES = {1: 9, 2: 8, 3: 7, 4: 7, 5: 9}
"""The last index of each replica. Replica 1 leads, and replica 5 is a learner."""


def choose(unreachable=(), avoided=(), building=(), skewed=()):
    members = [Stub(replica=replica, node=f"n{replica}", match=match) for replica, match in MATCHES.items()]
    core = Stub(
        node="n1",
        replicas={7: None},
        replica_set=Stub(changes=Stub(builds=Stub(builders=lambda shard, now_ms: building))),
        context=Stub(clocks=Stub(worse=lambda replica: set(skewed))),
        clients=Stub(routes=Stub(reaches=lambda node: node not in unreachable)),
    )
    return best_successor(core, Stub(shard=7, members=members, voters=(1, 2, 3, 4)), frozenset(avoided), 0)


@pytest.mark.parametrize(
    ("faults", "successor"),
    [
        ({}, "n2"),
        ({"unreachable": ["n2"]}, "n3"),
        ({"avoided": ["n2", "n3"]}, "n4"),
        ({"building": ["n2"]}, "n3"),
        ({"skewed": [2, 3]}, "n4"),
        ({"building": ["n2"], "skewed": [3, 4]}, "n2"),
        ({"unreachable": ["n2"], "avoided": ["n3", "n4"]}, None),
    ],
)
def test_the_successor_is_the_most_up_to_date_voter_and_an_impaired_one_comes_last(faults, successor):
    assert choose(**faults) == successor
