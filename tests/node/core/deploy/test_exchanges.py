"""Tests for what one node asks and tells its peers about metadata, bundles and compilations, against scripted peers."""

import math
from unittest.mock import Mock

import msgspec
import pytest

from cluster.errors import ApplyHalted, CodeMissing, InvalidRequest, StorageDamaged
from cluster.foundation.session.operations import Reply
from cluster.node.core.deploy import bundles, compilations, forgotten_code, metadata
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import HeartbeatReply
from cluster.raft.replication import THIN_BYTES_PER_MS
from cluster.shard.map.map import bootstrap
from cluster.shard.map.nodes import NODES_MAX, MembershipState, RegisteredNode
from cluster.shard.map.recoveries import RecoveredShard, Recovery
from cluster.shard.messages.ready import (
    BundleReply,
    BundleRequest,
    CompiledItem,
    CompileRequest,
    ForwardItem,
    MetadataReply,
    MetadataRequest,
)
from cluster.shard.model.cluster_metadata import ClusterMetadata, HeldAlarms
from cluster.shard.storage.bundles import BundleStore, bundle_hash
from cluster.shard.storage.engine import Batch
from tests.node.core.lone_node import SPACE, LoneNode, refuse
from tests.node.core.tally import BUNDLE, TallyLoader

PEERS = ["n1", "n2", "n3"]


def register(name, standing=MembershipState.ACTIVE):
    return RegisteredNode(name, standing, b"", name, 1, 2, 3)


def compile_due(node, after_ms=0):
    node.run(node.core.code.compilations, after_ms=after_ms)
    return node.take_sent()


def prefetch(node, after_ms=0, peers=PEERS):
    node.now_ms += after_ms
    node.core.code.bundles.collect(peers, node.now_ms, node.context.turn)
    return [(peer, item.code_hash) for peer, item in node.take_sent(BundleRequest)]


@pytest.mark.parametrize(("name", "patience_ms"), [("n0", 0), ("n1", metadata.OWN_LOG_MS)])
def test_newer_metadata_is_requested_at_intervals_unless_the_local_log_delivers_it_soon(name, patience_ms):
    node = LoneNode(name)

    def announce(version, after_ms=0):
        node.now_ms += after_ms
        node.hear("n2", decided=version)
        return node.take_sent(MetadataRequest)

    for known in (0, 1):
        assert announce(known) == []
        if patience_ms:
            assert announce(2, 5) == announce(2, patience_ms - 1) == []
        request = [("n2", MetadataRequest(known))]
        assert [announce(2, after_ms) for after_ms in (1, metadata.ASK_AGAIN_MS - 1, 1)] == [request, [], request]
        node.receive_items("n2", MetadataReply(ClusterMetadata(1).encode()), lane=Lane.BULK)


def test_only_newer_metadata_is_adopted_or_sent_and_a_removed_node_is_told():
    node = LoneNode()
    node.revise(nodes=(register("n0"), register("n1"), register("n2", MembershipState.REMOVED), register("n3")))
    reply = MetadataReply(node.core.metadata.encode())
    assert (node.core.peers, list(node.core.metadata_sync.versions)) == (["n1", "n3"], ["n1", "n3"])
    assert node.take_sent() == [("n2", reply)]
    assert not node.core.metadata_sync.take(ClusterMetadata(1))

    node.receive_items("n1", MetadataRequest(0), MetadataRequest(1), lane=Lane.BULK)
    assert node.take_sent() == [("n1", reply)]


def test_metadata_is_validated_before_it_is_adopted():
    shard_map = LoneNode().core.routing.map.state
    metadata.read_metadata(ClusterMetadata(0, shard_map, nodes=(register("n1"),) * NODES_MAX).encode())
    for invalid in [
        ClusterMetadata(-1),
        ClusterMetadata(nodes=(register("n1"),) * (NODES_MAX + 1)),
        ClusterMetadata(nodes=(register("not a name"),)),
        ClusterMetadata(1, msgspec.structs.replace(shard_map, shards=shard_map.shards[:-1])),
    ]:
        with pytest.raises(InvalidRequest):
            metadata.read_metadata(invalid.encode())


def test_a_bundle_is_lost_once_every_peer_has_denied_having_it():
    node, asked = LoneNode(), []
    code_hash = node.deploy(BUNDLE, stored=False)
    for _ in PEERS:
        ((peer, _),) = prefetch(node)
        assert (node.core.code.find_lost(), node.core.code.bundles.may_get_more(PEERS)) == ([], True)
        node.receive_items(peer, BundleReply(code_hash, b""), lane=Lane.BULK)
        asked.append(peer)
    assert (sorted(asked), node.core.code.find_lost(), node.core.code.bundles.may_get_more(PEERS)) == (
        PEERS,
        [code_hash],
        False,
    )

    ((peer, _),) = prefetch(node)
    node.receive_items(peer, BundleReply(code_hash, b""), BundleReply(code_hash, b"other"), lane=Lane.BULK)
    assert (prefetch(node), node.network.garbage_frames) == ([], 1), "a repeated denial does not speed up the search"

    node.receive_items(peer, BundleReply(code_hash, BUNDLE), BundleReply(code_hash, b"unwanted"), lane=Lane.BULK)
    assert (node.core.code.find_lost(), prefetch(node, bundles.COLLECT_AGAIN_MS), node.network.garbage_frames) == ([], [], 1)


def test_bundles_are_prefetched_in_turns_and_requested_at_once_when_they_are_needed():
    node = LoneNode()
    codes = sorted(node.deploy(b"tally %d" % version, stored=False) for version in (1, 2))
    requests = [prefetch(node, after_ms) for after_ms in (0, bundles.COLLECT_AGAIN_MS - 1, 1, bundles.COLLECT_AGAIN_MS)]
    assert [[code for _, code in each] for each in requests] == [codes[:1], [], codes[1:], codes[:1]]
    assert len({peer for each in requests for peer, _ in each}) == 2

    node.core.programs.missing.update(codes)
    asked = []
    for after_ms in (0, bundles.ASK_EVERY_MS - 1, 1):
        node.now_ms += after_ms
        asked.append([(peer, lane) for peer, lane, _ in node.core.apply(node.now_ms).frames if lane is Lane.BULK])
    assert ([len(each) for each in asked], asked[0] == asked[2]) == ([1, 0, 1], False)


def test_a_node_without_peers_verifies_its_stored_code_in_portions(monkeypatch):
    monkeypatch.setattr(bundles, "VERIFIED_BYTES_MAX", 2 * len(BUNDLE))
    node = LoneNode()
    *stored, lost = sorted([b"tally %d" % version for version in range(3)], key=bundle_hash)
    for body in [*stored, lost]:
        node.deploy(body, stored=False)
    batch = Batch()
    for body in stored:
        BundleStore(node.engine).put(batch, bundle_hash(body), body)
    node.engine.write(batch)
    prefetch(node, peers=[])

    assert [node.core.code.bundles.find_lost([]) for _ in range(2)] == [[], [bundle_hash(lost)]]


def test_new_code_is_announced_once_and_repeated_to_a_peer_that_asks_or_may_have_missed_it():
    node = LoneNode()
    code_hash = node.deploy(b"tally 1 native")
    report = CompiledItem(code_hash, "engine 1")
    assert (code_hash in node.core.programs.compilations.arriving, compile_due(node)) == (
        True,
        [(peer, report) for peer in PEERS],
    )
    node.revise()
    assert not node.core.code.compilations.busy

    node.receive_items("n1", CompileRequest(code_hash), CompileRequest(b"unknown"))
    node.receive_items("n2", report, report, CompiledItem(b"unknown"))
    assert node.take_sent() == [("n1", report), ("n2", report)]
    assert not node.core.programs.missing
    assert not node.core.programs.compilations.has("n2", b"unknown")

    node.network.on_disconnected("n2", False, node.now_ms)
    assert not node.core.programs.compilations.has("n2", code_hash)


def test_connected_peers_are_asked_at_intervals_until_all_have_compiled_wanted_code():
    node = LoneNode()
    code_hash = node.deploy(BUNDLE, stored=False)
    node.core.connected.remove("n3")
    node.receive_items("n1", CompiledItem(code_hash))
    request = [("n2", CompileRequest(code_hash))]
    assert [compile_due(node, after_ms) for after_ms in (0, compilations.ASK_AGAIN_MS - 1, 1)] == [request, [], request]
    node.core.code.compilations.tick(node.now_ms)
    assert node.take_sent() == []

    for peer in ("n2", "n3"):
        node.receive_items(peer, CompiledItem(code_hash))
    assert compile_due(node, compilations.ASK_AGAIN_MS) == []
    node.core.code.install(BUNDLE, [])
    node.engine.write(node.context.turn.take().batch)
    assert compile_due(node, compilations.ASK_AGAIN_MS) == [(peer, CompiledItem(code_hash)) for peer in ("n1", "n2")]
    assert node.core.code.compilations.deadline_ms == math.inf


def test_a_large_cluster_reports_analyzed_code_only_to_neighbors_and_to_peers_that_asked():
    loader = Mock(wraps=TallyLoader())
    loader.load.side_effect = CodeMissing("being analyzed")
    node = LoneNode("n1", nodes=9, shards=1, loader=loader)
    neighbors, code_hash = sorted(node.context.pacer.neighbors()), node.deploy(BUNDLE)
    node.receive_items("n9", CompileRequest(code_hash))
    node.deploy(b"tally 2")
    assert compile_due(node) == []

    loader.load.side_effect = None
    node.core.code.on_analysed(code_hash, node.now_ms)
    assert node.take_sent() == [(peer, CompiledItem(code_hash)) for peer in [*neighbors, "n9"]]

    for told in (neighbors, []):
        node.core.rounds.beat(node.now_ms)
        assert [peer for peer, _ in node.take_sent(CompiledItem)] == told
    node.core.programs.compilations.want(code_hash)
    assert compile_due(node) == [(peer, CompileRequest(code_hash)) for peer in neighbors]


def test_unlisted_code_is_confirmed_only_by_a_read_that_began_after_the_doubt_and_shows_current_metadata():
    node = LoneNode()
    task, doubted = node.find_task(forgotten_code.ForgottenCode), node.core.metadata.unlisted.doubted
    node.revise(nodes=tuple(map(register, PEERS)))

    def take_reads(after_ms=0):
        node.run(task, after_ms=after_ms)
        return node.take_sent(ForwardItem)

    def answer(read, version, failure=None):
        peer, item = read
        node.respond(peer, item.stream, Reply(item.operations[0].id, payload=b'{"version":%d}' % version, failure=failure))

    task.tick(node.now_ms)
    assert take_reads() == []
    doubted.add((SPACE, b"first"))
    (read,) = take_reads()
    for version, failure, barred in [(2, None, []), (1, refuse("UNAVAILABLE"), []), (1, None, ["n3"])]:
        node.context.barred.update(barred)
        answer(read, version, failure)
        assert take_reads() == take_reads(forgotten_code.RETRY_MS - 1) == []
        (read,) = take_reads(1)

    node.context.barred.clear()
    doubted.add((SPACE, b"second"))
    answer(read, 1)
    assert (len(take_reads()), doubted, node.streams.count) == (1, {(SPACE, b"second")}, 1)


def test_known_code_is_compiled_after_a_restart_when_it_is_deployed_again():
    node = LoneNode()
    code_hash = node.deploy(BUNDLE)
    node.engine.write(node.core.flush(node.now_ms).batch)
    node = LoneNode(engine=node.engine)
    assert compile_due(node) == []

    node.deploy(BUNDLE)
    assert compile_due(node) == [(peer, CompiledItem(code_hash)) for peer in PEERS]


@pytest.mark.parametrize("event", ["metadata", "own compilation", "peer's compilation", "analysis", "bundle", "installation"])
def test_replicas_that_may_be_waiting_for_code_are_stepped(event):
    node = LoneNode()
    code_hash = node.deploy(BUNDLE, stored=event != "bundle")
    node.core.programs.missing.add(code_hash)
    for shard in (1, 2):
        replica = node.core.replicas[shard] = Mock(id=shard, leads=shard == 1, fanout=Mock(__len__=lambda _: 1))
        replica.retry_apply.return_value, replica.metadata_changed.return_value = shard == 1, False
        node.context.schedule.watched[shard] = None

    {
        "metadata": node.revise,
        "own compilation": lambda: compile_due(node),
        "peer's compilation": lambda: node.receive_items("n1", CompiledItem(code_hash)),
        "analysis": lambda: node.core.code.on_analysed(code_hash, node.now_ms),
        "bundle": lambda: node.receive_items("n1", BundleReply(code_hash, BUNDLE), lane=Lane.BULK),
        "installation": lambda: node.core.code.install(BUNDLE, []),
    }[event]()
    assert list(node.context.schedule.ready) == [1]
    assert node.core.replicas[1].cache.touch_watched.called == (event == "metadata" or "compilation" in event)


@pytest.mark.parametrize(("name", "stops"), [("n0", False), ("n1", True)])
def test_a_node_with_replicas_stops_at_a_recovery_that_it_missed_and_one_without_adopts_its_map(name, stops):
    node = LoneNode(name)
    recovered = node.core.routing.map.state
    node.core.routing.learn_split(f"1:7:3:{recovered.shards[1].end}")
    recovery = Recovery(1, "operator@moot", "fire", ("n3",), (RecoveredShard(0, "n2", 9, 1, 1),))

    assert node.core.metadata_sync.take(ClusterMetadata(1, recovered, recoveries=(recovery,), next_shard=3)) != stops
    assert (bool(node.core.fenced), node.core.metadata.current.version) == (stops, 0 if stops else 1)
    assert (node.core.routing.map.get(3) is not None) == stops, "a recovery may have undone the split"


def test_one_code_is_compiled_per_turn_and_a_router_compiles_none():
    node, router = LoneNode(), LoneNode("r+1")
    for version in (1, 2):
        node.deploy(b"tally %d" % version)
        router.deploy(b"tally %d" % version)
    for compiled in (1, 2):
        node.core.code.compilations.tick(node.now_ms)
        assert len(node.core.programs.compilations.own) == compiled
    assert (router.core.code.compilations.busy, node.core.code.compilations.busy) == (False, False)

    node.deploy(b"tally 1")
    assert not node.core.code.compilations.busy, "a rollback to compiled code needs no work"


@pytest.mark.parametrize("error", [ApplyHalted("refused"), StorageDamaged("rot")])
def test_code_that_cannot_be_loaded_is_not_announced_and_is_tried_again(monkeypatch, error):
    node = LoneNode()
    code_hash = node.deploy(BUNDLE)
    with monkeypatch.context() as patch:
        patch.setattr(type(node.core.programs), "get", Mock(side_effect=error))
        node.core.code.on_analysed(code_hash, node.now_ms + 1)
        assert (compile_due(node), node.core.now_ms) == ([(peer, CompileRequest(code_hash)) for peer in PEERS], node.now_ms + 1)
    assert ("n1", CompiledItem(code_hash)) in compile_due(node, compilations.ASK_AGAIN_MS)


def test_analyzed_code_that_a_caller_asked_for_is_loaded_at_once_if_it_is_deployed():
    loader = Mock(wraps=TallyLoader())
    node = LoneNode(loader=loader)
    code_hash = node.deploy(BUNDLE)
    for each in (b"unknown", code_hash):
        node.core.code.on_analysed(each, node.now_ms)
    assert (loader.load.call_count, node.core.programs.missing, node.take_sent()) == (1, set(), [])


def test_metadata_wakes_the_replicas_whose_alarms_or_documents_it_affects_and_revisits_watched_ones():
    node = LoneNode()
    schedule = node.context.schedule
    for shard in (1, 2):
        node.core.replicas[shard] = Mock(id=shard, leads=False, **{"metadata_changed.return_value": shard == 1})
    schedule.watched[2] = None
    node.revise()
    assert (list(schedule.ready), list(schedule.moved), node.context.turn.sync_needed) == ([1], [2], True)

    node.revise(held_alarms=HeldAlarms(until_ms=5))
    assert list(schedule.ready) == [1, 2]


def ask_distant_peer(node, after_ms=0):
    """Ask n1, which is 50 ms away, for the missing code. Returns whether a request was sent."""
    node.now_ms += after_ms
    node.core.code.bundles.ask(node.core.programs.missing, ["n1"], node.now_ms, node.context.turn)
    return bool(node.take_sent(BundleRequest))


def miss_distant_code():
    """Return a node that has just asked n1 for code that it needs now, and the hash of that code."""
    node = LoneNode()
    node.context.liveness.begin_round(["n1"], node.now_ms)
    node.now_ms += 50
    node.receive("n1", HeartbeatReply(1, b"n1", node.context.liveness.round, False, (), held_us=0))
    code_hash = node.deploy(BUNDLE, stored=False)
    node.core.programs.missing.add(code_hash)
    assert ask_distant_peer(node)
    return node, code_hash


def test_a_bundle_that_may_be_crossing_a_thin_link_is_awaited_for_twice_as_long_each_time():
    node, _ = miss_distant_code()
    assert prefetch(node) == []
    for size in (bundles.EXPECTED_BYTES, 2 * bundles.EXPECTED_BYTES):
        wait_ms = bundles.ASK_EVERY_MS + 2 * 50 + size / THIN_BYTES_PER_MS
        assert [ask_distant_peer(node, wait_ms - bundles.ASK_EVERY_MS), ask_distant_peer(node, bundles.ASK_EVERY_MS)] == [
            False,
            True,
        ]


@pytest.mark.parametrize("ending", ["denied", "lost"])
def test_a_bundle_is_no_longer_awaited_once_the_response_has_come_or_is_lost(ending):
    node, code_hash = miss_distant_code()
    if ending == "denied":
        node.receive_items("n1", BundleReply(code_hash, b""), lane=Lane.BULK)
    else:
        node.core.code.bundles.responses_lost("n1")
    assert ask_distant_peer(node, bundles.ASK_EVERY_MS)


def test_a_node_routes_by_the_shard_map_in_new_metadata_only_if_that_map_is_newer():
    node = LoneNode()
    first = node.core.routing.map.state
    for offset, shards, adopted in [(2, 3, 3), (2, 4, 3), (1, 4, 3)]:
        state = bootstrap(PEERS, shards, 3).state
        node.revise(shard_map=msgspec.structs.replace(state, version=first.version + offset))
        assert len(node.core.routing.map.shards) == 1 + adopted
