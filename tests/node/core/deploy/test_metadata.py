"""Tests for how nodes obtain the cluster metadata from the system shard."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.deploy.metadata import OWN_LOG_MS, read_metadata
from cluster.node.core.snapshot import receiver
from cluster.shard.health import HealthEvent
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Space
from tests.node.core.world import tallies


def test_a_node_whose_system_replica_is_corrupt_queries_its_peers_immediately(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise it would let in whose tokens were revoked, until a snapshot has repaired the replica."""
    monkeypatch.setattr(receiver, "_may_install", lambda replica: False)
    world, _ = tallies()
    follower = next(node for node in world.nodes.values() if not node.core.replicas[SYSTEM_SHARD].leads)
    replica = follower.core.replicas[SYSTEM_SHARD]
    replica.health = replica.health.after(HealthEvent.STATE_UNREADABLE, "rot")
    world.tell_system("access", {"do": "invite", "secret": "ab" * 32, "expires_ms": world.wall_ms + 60_000})
    world.run_until(lambda: follower.core.metadata.current.access.invitations, within_ms=OWN_LOG_MS / 2)
    assert replica.health.damaged


def test_an_idle_node_keeps_its_metadata_through_a_power_cut() -> None:
    """Otherwise it would miss new spaces and accept revoked tokens until the system shard has a leader again."""
    world, _ = tallies()
    world.tell_system("access", {"do": "invite", "secret": "ab" * 32, "expires_ms": world.wall_ms + 60_000})
    world.run_until(lambda: all(node.core.metadata.current.access.invitations for node in world.nodes.values()))
    world.run(100)
    for node in world.nodes.values():
        metadata = node.core.metadata.current
        node.crash(lose_unsynced=True)
        node.boot()
        assert node.core.metadata.current == metadata


def test_metadata_with_invalid_utf_8_is_rejected() -> None:
    """They would end every node that asks for them."""
    encoded = msgspec.msgpack.encode(ClusterMetadata(1, None, (Space("tally", b"", 1, "operator@moot", 0),)))
    assert read_metadata(encoded).spaces[0].name == "tally"
    with pytest.raises(InvalidRequest, match="utf-8"):
        read_metadata(encoded.replace(b"tally", b"tall\xff"))


@pytest.mark.parametrize("connected", [True, False])
def test_a_peer_reachable_in_one_direction_does_not_block_metadata_updates(connected: bool) -> None:
    """Other peers are asked too, although this one's heartbeat comes first in each round."""
    world, client = tallies(registry=True)
    node = world.join("n4", client)
    world.run(1_000)
    first = world.others(node)[0]
    world.cut.add((node.name, first.name))
    if not connected:
        node.crash()
        node.boot()
        node.core.network.on_disconnected(first.name, False, world.now_ms)
    heard = node.core.metadata_sync.note_peer_version
    late: list[tuple[NodeId, int]] = []

    def in_order(peer: NodeId, version: int, now_ms: float) -> None:
        late.append((peer, version))
        while peer == first.name and late:
            heard(*late.pop(), now_ms)

    node.core.metadata_sync.note_peer_version = in_order  # type: ignore[method-assign, assignment]
    world.tell_system("access", {"do": "invite", "secret": "ab" * 32, "expires_ms": world.wall_ms + 60_000})
    assert SYSTEM_SHARD not in node.core.replicas
    world.run_until(lambda: node.core.metadata.current.access.invitations, within_ms=3_000)
