"""Tests that the inbox's dispatch table has a row for every type of item that peers can send, and that each row is used."""

from __future__ import annotations

import typing

from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.inbox import DispatchEntry
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.shard.messages import ready
from cluster.shard.messages.ready import BulkLaneItem, RaftLaneItem, RemovedItem
from tests.node.core.lone_node import LoneNode
from tests.node.core.world import tallies

SHARD = ShardId(1)


def rows() -> typing.Mapping[type, DispatchEntry]:
    return LoneNode().network.inbox.rows


def test_every_item_of_both_lanes_has_a_row() -> None:
    assert set(rows()) == {*typing.get_args(RaftLaneItem), *typing.get_args(BulkLaneItem)}


def test_handlers_and_checks_take_the_type_that_their_row_names() -> None:
    for kind, row in rows().items():
        for function in filter(None, (row.handle, row.check)):
            taken = typing.get_type_hints(function)["item"]
            assert kind in (typing.get_args(taken) or (taken,)), function


def test_only_items_that_carry_no_authority_are_accepted_before_the_identity_of_their_sender_is_checked() -> None:
    """Otherwise, a node whose disk was wiped could speak for its former replicas."""
    of_clients = {ready.ForwardItem, ready.AnswerItem, ready.GrantItem, ready.CloseItem, ready.ResetItem}
    of_code = {ready.MetadataRequest, ready.BundleRequest, ready.BundleReply, ready.CompileRequest, ready.CompiledItem}
    of_transfers = set(typing.get_args(ready.TransferItem | ready.PullItem))
    of_links = set(typing.get_args(ready.FlowControlItem))
    assert {kind for kind, row in rows().items() if not row.identified} == of_clients | of_code | of_transfers | of_links


def test_a_peer_whose_identity_was_not_checked_cannot_remove_a_replica() -> None:
    world, _ = tallies()
    node, peer = world.nodes[NodeId("n1")].core, NodeId("n2")
    replica = node.replicas[SHARD]
    removed = RemovedItem(SHARD, replica.replica, LogIndex(replica.raft.last_index + 1), replica.raft.term, peer)
    impossible = RemovedItem(SHARD, replica.replica, LogIndex(-1), replica.raft.term, peer)
    frame = frames.pack_raft([impossible, removed])[0]
    node.network.heartbeats.identified.remove(peer)
    node.network.on_frame(peer, Lane.RAFT, frame, world.now_ms)
    assert (SHARD in node.replicas, node.network.garbage_frames) == (True, 0), "it is ignored"
    node.network.heartbeats.identified.add(peer)
    node.network.on_frame(peer, Lane.RAFT, frame, world.now_ms)
    assert (SHARD in node.replicas, node.network.garbage_frames) == (False, 1), "only the item that is invalid is refused"
