"""Checks the invariants of `name_claims` for every combination of its inputs."""

import itertools
from pathlib import Path
from types import SimpleNamespace

from cluster.node.membership.join_client import introduction_of, make_probe
from cluster.node.membership.name_claims import Loser, find_loser
from cluster.node.transport.peer_wire import NameClaim
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from tests.node.membership.founding import configured

SENDER_ENTRIES = {
    "unknown": (),
    "listed": (RegisteredNode("n2", MembershipState.ACTIVE, b"", "h", 1, 2, 3),),
    "registered": (RegisteredNode("n2", MembershipState.ACTIVE, b"sender", "h", 1, 2, 3),),
    "replaced": (RegisteredNode("n2", MembershipState.ACTIVE, b"other", "h", 1, 2, 3),),
    "removed": (RegisteredNode("n2", MembershipState.REMOVED, b"sender", "h", 1, 2, 3),),
}
INPUTS = {
    "cluster": [b"own", b"other"],
    "name": ["n1", "n9"],
    "directory": ["", "own", "other"],
    "port": [7402, 9402],
    "created_ms": [4, 5, 6],
    "sender_serves": [False, True],
    "receiver_serves": [False, True],
    "is_at_origin": [False, True],
    "sender": list(SENDER_ENTRIES),
}


def find_losers(**fixed):
    """Return the verdicts of n1, with the directory "own" and a cluster created at 5, for all inputs that are not fixed."""
    losers, config = set(), configured(Path("unused"), "n2")
    for values in itertools.product(*([fixed[name]] if name in fixed else INPUTS[name] for name in INPUTS)):
        case = SimpleNamespace(**dict(zip(INPUTS, values, strict=True)))
        claim = NameClaim(case.name, case.directory, case.port, case.created_ms, case.sender_serves)
        probe = make_probe(introduction_of(config, case.cluster, b"sender", 0), claim)
        own = NameClaim("n1", "own", 7402, 5, case.receiver_serves)
        losers.add(find_loser(probe, own, b"own".hex(), SENDER_ENTRIES[case.sender], is_at_origin=case.is_at_origin))
    return losers


def test_members_of_one_cluster_and_unrelated_nodes_never_stop():
    assert find_losers(directory="own") == find_losers(cluster=b"own", directory="") == {None}
    assert find_losers(name="n9") == find_losers(cluster=b"other", port=9402) == {None}


def test_another_cluster_stops_no_node_that_has_moved_or_joined_and_none_of_an_older_cluster():
    assert find_losers(cluster=b"other", is_at_origin=False) == {None}
    assert Loser.RECEIVER not in find_losers(cluster=b"other", created_ms=6)


def test_a_registered_directory_wins_against_a_cluster_that_was_created_in_its_place():
    contested = {"name": "n1", "port": 7402, "directory": "other", "sender_serves": True}
    assert find_losers(**contested, cluster=b"own") == {Loser.RECEIVER}
    assert find_losers(**contested, created_ms=4, is_at_origin=True) == {Loser.RECEIVER}
    assert Loser.SENDER not in find_losers(directory="other")


def test_without_a_registered_directory_the_newer_cluster_stops():
    contested = {"cluster": b"other", "name": "n1", "port": 7402, "directory": "", "sender_serves": True, "is_at_origin": True}
    assert find_losers(**contested, created_ms=4) == find_losers(**contested, created_ms=5) == {Loser.RECEIVER}
    assert find_losers(**contested, created_ms=6, receiver_serves=True) == {Loser.SENDER}


def test_a_node_without_a_quorum_counts_only_in_a_cluster_with_its_id_that_has_not_replaced_it():
    assert find_losers(cluster=b"other", sender_serves=False) == {None}
    assert Loser.SENDER not in find_losers(receiver_serves=False)
    for sender in SENDER_ENTRIES:
        losers = find_losers(cluster=b"own", name="n1", directory="other", sender_serves=False, sender=sender)
        assert losers == {None if sender in ("replaced", "removed") else Loser.RECEIVER}
