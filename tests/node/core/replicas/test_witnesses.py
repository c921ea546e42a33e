"""Tests for the responses after which a node destroys a retired copy."""

from unittest.mock import Mock

import pytest

from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.raft.messages import Configuration
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import MapState, Placement, Shard, ShardMap
from cluster.shard.messages.copies import CopyQuery, CopyReply, Label
from cluster.shard.recovery.surveys import NO_GAP

LABEL = Label(100, HASH_SPACE, 100, line=0, index=5, term=2, history_through=5, history_gap=NO_GAP, is_intact=True)
"""The label of shard 2. A recovery has reverted the map, so shard 1 now owns its first hashes, and shard 3 the others."""


class Node:
    """A node with one retired copy and no replica.

    Each string has a letter for each voter of a shard, which covers the label (Y), does not (N), or is silent (-).
    """

    def __init__(self, lower, upper="YYY", *, is_full=False, is_moving=False):
        self.letters = {1: lower, 3: upper}
        voters = {
            shard: tuple(Placement(1 + number, f"n{number}") for number in range(len(letters)))
            for shard, letters in self.letters.items()
        }
        shards = Shard(0, 0, 0, 1, voters[1]), Shard(1, 0, 200, 1, voters[1]), Shard(3, 200, HASH_SPACE, 1, voters[3])
        self.context = context = Mock(node="own", replicas={}, connected={f"n{number}" for number in range(5)})
        context.routing.map = ShardMap(MapState(1, 9, shards))
        context.metadata.current.placement.replication_factor = 3
        record = ReplicaRecord(
            Shard(2, 100, HASH_SPACE, 1, ()), 0, 5, Configuration(()), 2, lost=5, reserve=True, labels=(LABEL,)
        )
        self.aside = Mock(retired_copies=lambda: [(2, record)], is_moving=lambda shard: is_moving, lacks_room=is_full)
        self.witnesses = Witnesses(context, Mock(), Mock(), Mock())
        self.custody = Custody(context, Mock(lost={}, narrowing={}), self.aside, self.witnesses, Mock())
        self.custody.begin_round(0)

    def destroys_after_a_round(self):
        for (node, query), _ in self.context.turn.send_now.call_args_list:
            if (letter := self.letters[query.shard][int(node[1])]) != "-":
                self.witnesses.on_reply(node, CopyReply(query, has_history=True, covers=letter == "Y"), 0)
        self.context.turn.reset_mock()
        self.custody.begin_round(0)
        return self.aside.destroy.called


CASES = {
    "three witnesses": (("YYY",), {}, True),
    "three of five voters": (("YYYN-",), {}, True),
    "a silent voter": (("YY-",), {}, False),
    "a lagging voter": (("YYN",), {}, False),
    "a shard with only two voters": (("YY",), {}, False),
    "no witness for the first range": (("---", "YYY"), {}, False),
    "too few witnesses for the last range": (("YYY", "YYN"), {}, False),
    "a full disk that blocks a replacement": (("YY-",), {"is_full": True, "is_moving": True}, True),
    "a minority despite that full disk": (("YN-",), {"is_full": True, "is_moving": True}, False),
    "a full disk alone": (("YY-",), {"is_full": True}, False),
    "a replacement alone": (("YY-",), {"is_moving": True}, False),
}


@pytest.mark.parametrize(("letters", "options", "expected"), CASES.values(), ids=CASES)
def test_a_copy_is_destroyed_once_enough_other_nodes_cover_each_of_its_ranges(letters, options, expected):
    assert Node(*letters, **options).destroys_after_a_round() == expected


def test_responses_of_different_rounds_do_not_add_up():
    node = Node("YY-")
    assert not node.destroys_after_a_round()
    node.letters[1] = "-YY"
    assert not node.destroys_after_a_round()
    node.letters[1] = "YYY"
    assert node.destroys_after_a_round()


@pytest.mark.parametrize("has_leader", [False, True])
def test_a_replica_is_a_witness_again_after_an_abandoned_recovery(has_leader, monkeypatch):
    for name in ("is_unsettled", "is_faulty", "has_entries", "covers"):
        monkeypatch.setattr(f"{Witnesses.__module__}.{name}", lambda *args, **options: False)
    replica = Mock(replica=1, cache=Mock(interval=(0, HASH_SPACE)), stored=Mock(expects_history=False))
    replica.raft.leader = 1 if has_leader else None
    context = Mock(replicas={1: replica})
    witnesses = Witnesses(context, Mock(), Mock(narrowing={}), Mock())
    witnesses.is_ending = lambda shard, timeline: True
    witnesses.on_query("n1", CopyQuery(1, 1, HASH_SPACE, LABEL), 0)
    assert context.turn.send_when_durable.called == has_leader


def test_only_connected_voters_are_asked():
    node = Node("YYY")
    node.context.connected = {"n1"}
    node.context.turn.reset_mock()
    node.custody.begin_round(0)
    assert {peer for (peer, _), _ in node.context.turn.send_now.call_args_list} == {"n1"}
