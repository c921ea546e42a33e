"""Tests that every node eventually has all deployed bundles, however slow its peers are."""

from __future__ import annotations

import base64
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.config import CoreConfig
from cluster.node.core.deploy.bundles import COLLECT_AGAIN_MS, BundleFetch
from cluster.node.restore.survivors import PORTION_BYTES
from cluster.shard.messages.ready import BundleReply, ReadyBuilder
from cluster.shard.storage.bundles import BundleStore, bundle_hash
from cluster.shard.storage.engine import Family
from cluster.shard.storage.memory import MemoryEngine
from cluster.tools.admin.recovery_messages import code_fields
from tests.node.core.tally import BUNDLE
from tests.node.core.world import SHORT_LOGS, tallies

CODE = {bundle_hash(body): body for body in (b"one", b"two", b"three")}


def test_bundles_that_arrive_after_the_peer_timeout_are_still_accepted() -> None:
    engine = MemoryEngine()
    metadata: Any = SimpleNamespace(codes=frozenset(CODE), current=SimpleNamespace(version=1))
    programs: Any = SimpleNamespace(missing=set(), named=set())
    fetch = BundleFetch(BundleStore(engine), metadata, programs)
    on_their_way: list[bytes] = []
    for beat in range(1, 20):
        turn = ReadyBuilder()
        if len(on_their_way) > 1:  # an answer comes when the next bundle is asked for already
            fetch.receive(NodeId("n2"), on_their_way[0], CODE[on_their_way.pop(0)], turn.batch)
        fetch.collect([NodeId("n2")], beat * COLLECT_AGAIN_MS, turn)
        on_their_way += [request.code_hash for requests in turn.bulk.values() for request in requests]
        engine.write(turn.batch)
    assert {code_hash: fetch.get(code_hash) for code_hash in CODE} == CODE


@pytest.mark.parametrize("disconnects", [False, True])
def test_a_prefetch_does_not_wait_for_a_response_that_cannot_arrive(disconnects: bool) -> None:
    metadata: Any = SimpleNamespace(codes=frozenset(CODE), current=SimpleNamespace(version=1))
    fetch = BundleFetch(BundleStore(MemoryEngine()), metadata, Mock(missing=set(), named=set()))
    peers, turn = [NodeId("n2"), NodeId("n3")], ReadyBuilder()
    fetch.collect(peers, 0, turn)
    fetch.collect(peers, 1, turn)
    (asked,) = turn.bulk
    assert fetch.find_lost(peers) == [], "a fetch is in progress"
    if disconnects:
        peers.remove(asked)
    else:
        fetch.responses_lost(asked)
    fetch.collect(peers, 2, turn)
    assert sum(map(len, turn.bulk.values())) == 2


@pytest.mark.parametrize("size", [1, PORTION_BYTES, 2 * PORTION_BYTES + 1])
def test_a_node_has_the_bundle_that_a_recovery_sends_in_parts(size: int) -> None:
    engine, bundle = MemoryEngine(), (b"abc" * size)[:size]
    programs: Any = SimpleNamespace(missing={bundle_hash(bundle)})
    fetch = BundleFetch(BundleStore(engine), Mock(), programs)
    for fields in code_fields(bundle):
        assert fetch.get(bundle_hash(bundle)) is None
        assert len(fields["part"]) <= PORTION_BYTES
        turn = ReadyBuilder()
        fetch.install(fields["part"], fields.get("earlier_parts", ()), turn.batch)
        engine.write(turn.batch)
    assert fetch.get(bundle_hash(bundle)) == bundle
    assert not programs.missing


def test_the_last_part_of_a_bundle_is_refused_without_the_earlier_ones() -> None:
    programs: Any = SimpleNamespace(missing=set())
    with pytest.raises(InvalidRequest, match="missing on this node"):
        BundleFetch(BundleStore(MemoryEngine()), Mock(), programs).install(b"two", [bundle_hash(b"one")], ReadyBuilder().batch)


@pytest.mark.slow
def test_code_outlives_the_only_node_that_has_applied_its_deployment() -> None:
    """The other voter with the entry is offline, and could skip it by a snapshot from a node that lacks the code."""
    world, _ = tallies(compaction=SHORT_LOGS, core=CoreConfig(log_kept_ms=2_000))
    leader = world.leader_of(SYSTEM_SHARD)
    late, acking = world.others(leader)
    client = world.client(leader.name)
    late.crash()
    for number in range(30):
        client.deploy(f"space{number}", BUNDLE)
    world.delay_ms = lambda sender, receiver, lane: 5.0 * (receiver == acking.name)
    code = b"tally 2"
    assert client.decide("deploy", space="tally", bundle=base64.b64encode(code).decode()).failure is None
    assert acking.core.code.bundles.get(bundle_hash(code)) is None
    last = acking.core.replicas[SYSTEM_SHARD].raft.last_index
    acking.crash(lose_unsynced=False)
    late.boot()
    late.ignore(BundleReply, lambda item: leader.up)
    client.deploy("other", BUNDLE)
    leader.crash()
    world.run(7_000)  # old logs are cut
    acking.boot()
    world.run_until(lambda: late.core.code.bundles.get(bundle_hash(code)) == code)
    world.run_until(lambda: late.core.replicas[SYSTEM_SHARD].raft.snapshot.index > last)


def test_corrupt_code_is_refetched_from_a_peer_and_harms_no_replica() -> None:
    """A snapshot would not help, because it contains no code."""
    world, _ = tallies("a")
    world.run(2_000)
    node, code_hash = world.others(world.leader("a"))[0], bundle_hash(BUNDLE)
    node.crash(lose_unsynced=False)
    node.boot()
    world.run(2_000)
    assert code_hash not in node.core.programs._programs, "nothing has needed it since the start"
    node.engine.corrupt(Family.BUNDLES, code_hash, b"rotten")
    world.client(world.leader("a").name).result(Kind.SEND, "a", "add", {"amount": 1})
    world.run(5_000)
    assert node.engine.get(Family.BUNDLES, code_hash) == BUNDLE
    assert not node.core.replica_set.transfers.installed
    assert len(set(world.records("a"))) == 1


def test_a_single_node_with_corrupt_code_resumes_after_a_redeployment() -> None:
    world, client = tallies("a", nodes=1, core=CoreConfig(log_kept_ms=2_000))
    world.run(8_000)  # old logs are cut, so that no start brings the code back
    node, code_hash = client.node, bundle_hash(BUNDLE)
    node.engine.corrupt(Family.BUNDLES, code_hash, b"rotten")
    world.restart_all(lose_unsynced=False)
    world.run_until(world.settled)
    client = world.client()
    assert client.call(Kind.READ, "a").failure is not None
    assert node.core.code.bundles.get(code_hash) is None
    client.deploy("tally", BUNDLE)
    client.result(Kind.SEND, "a", "add", {"amount": 1})
