"""Tests for a node's report on the health of its cluster."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.gossip.messages import MEBIBYTES_MAX, Address, Load, State, Tags
from cluster.ids import DocumentId, NodeId, router_id
from cluster.node.admin import context as admin_context
from cluster.node.admin.context import PIECE, AdminContext, in_pieces
from cluster.node.admin.faults import list_halted
from cluster.node.admin.shards.document_time import set_document_speed
from cluster.node.admin.shards.listing import list_shards
from cluster.node.admin.status import UNREADABLE_SHOWN_MS, get_status, list_nodes, resource_usage_row, voters_by_shard
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.replicas.lagging import LAGGING_AFTER_MS, LaggingFollower
from cluster.node.membership.membership import NodeStatus
from cluster.node.monitoring import resource_usage
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.monitoring.peer_packets import PeerPackets
from cluster.node.monitoring.resource_usage import MEBIBYTE, coarse, measure
from cluster.node.monitoring.store_presence import StorePresence
from cluster.shard.persistence.split_data import SplitCleanup, SplitStaging
from cluster.shard.storage.checkpoints import NOT_WAITING, CheckpointStore, PendingWork
from cluster.shard.storage.engine import Batch
from tests.node.core.alarm_cluster import clocks, make, send, view
from tests.node.core.alarm_cluster import leader_of as timed_leader
from tests.node.core.archiving.store import add, shard_of
from tests.node.core.archiving.store import leader_of as leader_in
from tests.node.core.archiving.store import started as archived
from tests.node.core.moving import SHARD, followers, leader_of, move, started, step_of
from tests.node.core.replicas import splitting
from tests.node.core.replicas.idle_shards import started as deaf_world
from tests.node.core.replicas.idle_shards import write
from tests.node.core.replicas.splitting import AT, CHILD, PARENT, divided
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World


def names(*nodes: str) -> frozenset[NodeId]:
    return frozenset(map(NodeId, nodes))


def test_while_voters_are_exchanged_the_old_and_the_new_ones_count() -> None:
    world = started()
    leaving = followers(world)[0]
    leader = leader_of(world).core

    def joint() -> bool:
        step_of(world, leaving, "n4")
        return bool(leader.replicas[SHARD].raft.configuration.outgoing)

    world.run_until(joint)
    old = names("n1", "n2", "n3")
    assert set(dict(voters_by_shard(leader))[SHARD]) == {old, old - {leaving} | {"n4"}}


def test_a_node_without_a_replica_knows_the_voters_from_the_map() -> None:
    world = started()
    leaving = followers(world)[0]
    move(world, leaving, "n4")
    moved = (names("n1", "n2", "n3", "n4") - {leaving},)
    world.run_until(lambda: all(dict(voters_by_shard(node.core))[SHARD] == moved for node in world.nodes.values()))
    assert SHARD not in world.nodes[NodeId(leaving)].core.replicas


@given(st.integers(min_value=0, max_value=1 << 32))
def test_a_coarse_value_is_slightly_below_the_true_one(figure: int) -> None:
    assert figure * 7 / 8 <= coarse(figure) <= figure
    assert coarse(coarse(figure)) == coarse(figure)


def test_cached_files_are_free_memory_in_a_container(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "memory.max").write_text(f"{64 * MEBIBYTE}\n")
    (tmp_path / "memory.current").write_text(f"{60 * MEBIBYTE}\n")
    (tmp_path / "memory.stat").write_text(f"anon {12 * MEBIBYTE}\nactive_file {MEBIBYTE}\ninactive_file {43 * MEBIBYTE}\n")
    monkeypatch.setattr(resource_usage, "_CONTAINER", tmp_path)
    assert measure(str(tmp_path)).memory_free_mib == 48


def test_gossip_can_report_a_disk_of_any_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Network file systems have 8 EiB. Nodes drop every packet with a figure above the limit."""
    monkeypatch.setattr(resource_usage.shutil, "disk_usage", lambda path: SimpleNamespace(total=1 << 63, used=0, free=1 << 63))
    load = Load(NodeId("n1"), 1, 1, disk_free_mib=measure(str(tmp_path)).disk_free_mib)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(load), type=Load) == load
    assert load.disk_free_mib == MEBIBYTES_MAX


def test_a_node_measures_itself_and_a_missing_report_is_not_zero(tmp_path: Path) -> None:
    found = measure(str(tmp_path))
    assert min(found.disk_free_mib, found.memory_mib, found.memory_free_mib) > 0
    said = resource_usage_row(Load(NodeId("n1"), 1, 1, disk_free_mib=5, disk_free_mib_min=0, memory_mib=3, memory_free_mib=7))
    assert said is not None
    assert (said["disk_free_bytes"], said["disk_free_bytes_min"]) == (5 * MEBIBYTE, 0)
    assert resource_usage_row(None) is resource_usage_row(Load(NodeId("n1"), 1, 1)) is None


async def status(node: SimulatedNode, **more: Any) -> dict[str, Any]:
    """What GetStatus answers at a simulated node. Gossip takes all nodes for alive."""
    tags = SimpleNamespace(host="", zone="")
    nodes = [SimpleNamespace(node=name, state=State.ALIVE, tags=tags, registered=None) for name in node.world.nodes]
    told: dict[str, Any] = {
        "cluster_id": "",
        "started_ms": 0.0,
        "monotonic_ms": lambda: node.world.now_ms,
        "wall_ms": lambda: node.world.wall_ms,
        "nodes": lambda: nodes,
        "peer_refusals": dict,
        "is_store_missing": bool,
        "wal_deleted_ms": int,
        "rejected_hosts": list,
        "map_conflicts": list,
        "expiries": dict,
        "settings": {},
        **more,
    }
    return await get_status(
        cast(
            AdminContext,
            SimpleNamespace(
                safety_copies=SimpleNamespace(existing=list),
                core=node.core,
                security=None,
                times=LatencyHistogram(),
                loop=SimpleNamespace(sync_times=LatencyHistogram()),
                packets=PeerPackets(dict),
                versions=dict,
                handler_failures=(),
                streams=dict,
                streams_max=1,
                **told,
            ),
        ),
        {},
        "",
    )


@pytest.mark.slow
async def test_a_cluster_with_a_follower_that_does_not_understand_its_leader_is_not_healthy() -> None:
    world, leader, (follower, other) = deaf_world()
    assert (await status(leader))["healthy"]
    world.deaf = frozenset({follower.name})
    world.garbled = True
    write(world, leader)
    world.run(LAGGING_AFTER_MS + 2_000)
    told = await status(leader)
    (lagging,) = told["replicas_lagging"]
    assert (told["healthy"], lagging["node_id"], lagging["shard_id"]) == (False, follower.name, 1)
    assert told["failures_tolerated"] == 0, "it does not help the others to a majority"
    assert lagging["for_ms"] >= LAGGING_AFTER_MS
    unread = await status(follower)
    assert (unread["healthy"], [problem["node_id"] for problem in unread["peer_problems"]]) == (False, [leader.name])
    assert (await status(other))["healthy"], "it knows nothing of it: moot status asks all nodes"
    world.deaf = frozenset()
    world.run(UNREADABLE_SHOWN_MS + 1_000)
    assert [(await status(node))["healthy"] for node in world.nodes.values()] == [True] * 3


@pytest.mark.slow
async def test_a_voter_reports_what_its_copy_is_missing() -> None:
    world = started(compaction=SHORT_LOGS)
    leader, node = leader_of(world), world.nodes[NodeId(followers(world)[0])]

    async def missing() -> list[str]:
        rows = [row for row in (await status(node))["replicas_incomplete"] if SHARD in row["shards"]]
        assert all(row["voters"] == ["n1", "n2", "n3"] for row in rows)
        return [row["missing"].removeprefix("MISSING_DATA_") for row in rows]

    assert await missing() == []
    node.core.replicas[SHARD].stored.has_corrupt_history = True
    assert (await status(node))["shards_history_corrupt"] == [SHARD]
    node.crash()
    client = world.client(leader.name)
    for amount in range(36):
        client.result(Kind.SEND, "a", "add", {"amount": amount})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(leader.core.replica_set.transfers._sending), "_send_history", lambda *arguments: None)
        node.boot()
        replica = node.core.replicas[SHARD]
        world.run_until(lambda: replica.stored.partial is not None or replica.stored.lacking is not None)
        assert await missing() == ["HISTORY" if replica.stored.partial is None else "STATE"]
        world.run_until(lambda: replica.stored.lacking is not None)
        assert await missing() == ["HISTORY"]
        world.run_until(lambda: replica.stored.asked_in_vain, 120_000)
        assert await missing() == ["UNAVAILABLE_HISTORY"]
    world.run_until(lambda: replica.stored.lacking is None, 120_000)
    assert await missing() == []
    assert (await status(world.nodes[NodeId("n4")]))["replicas_incomplete"] == [], "it is not a voter"

    file, batch = "ab" * 32, Batch()
    waiting = PendingWork(files=((file, 1 << 20),))
    CheckpointStore(node.engine, SHARD).index(batch, replica.cache.generation, DocumentId("tally", "a"), NOT_WAITING, waiting)
    node.engine.write(batch)
    node.core.files.need(file, 1 << 20)
    assert await missing() == ["FILES"]
    node.core.files.found_nowhere(file, certain=True)
    assert await missing() == [], "no node has the file"
    del node.core.replicas[SHARD]
    assert await missing() == ["STATE"]


async def test_a_node_whose_store_was_moved_or_replaced_is_not_healthy_until_it_is_back(tmp_path: Path) -> None:
    _, leader, _ = deaf_world()
    store, elsewhere = tmp_path / "store", tmp_path / "elsewhere"
    store.mkdir()
    (store / "LOCK").touch()
    presence = StorePresence(store)
    for change, is_missing in (
        (lambda: store.rename(elsewhere), True),
        (lambda: shutil.copytree(elsewhere, store), True),
        (lambda: shutil.rmtree(store), True),
        (lambda: elsewhere.rename(store), False),
    ):
        change()
        told = await status(leader, is_store_missing=presence.is_missing)
        assert (told["data_directory_missing"], told["healthy"]) == (is_missing, not is_missing)


async def test_nodes_that_refuse_each_other_are_not_healthy() -> None:
    _, leader, _ = deaf_world()
    told = await status(leader, peer_refusals=lambda: {"n9": "version_mismatch"})
    assert (told["healthy"], told["peer_problems"]) == (
        False,
        [{"node_id": "n9", "why": "one node rejects the other's connection (version_mismatch)"}],
    )


async def test_the_clock_of_a_connected_node_is_known_even_if_gossip_considers_it_dead() -> None:
    world = World(shards=1)
    world.start()
    wrong = NodeId("n3")
    world.nodes[wrong].clock_ahead_ms = 3_600_000
    world.run(400)
    address = Address("h", 1, 2, 3)
    nodes = [NodeStatus(name, address, Tags(), State.DEAD if name == wrong else State.ALIVE, 1, None) for name in world.nodes]
    context = cast(AdminContext, SimpleNamespace(core=world.nodes[NodeId("n1")].core, nodes=lambda: nodes))

    async def ahead_ms() -> dict[str, int | None]:
        return {row["node_id"]: row["clock_ahead_ms"] for row in (await list_nodes(context, {}))["nodes"]}

    told = await ahead_ms()
    assert told == pytest.approx({"n1": 0, "n2": 0, "n3": 3_600_000}, abs=100), "as exact as a round trip"
    world.nodes[wrong].crash()
    world.run(400)
    assert (await ahead_ms())["n3"] is None


async def test_documents_ahead_of_corrected_clocks_are_reported() -> None:
    world = World(shards=1)
    client = world.start()
    leader = world.leader("a")
    for ahead_ms in (7_200_000, 0):
        for node in world.nodes.values():
            node.clock_ahead_ms = ahead_ms
        world.run(400)
        told = (await status(leader))["documents_ahead_ms"]
        assert told == 0 if ahead_ms else abs(told - 7_200_000) < 1_000
        client.insist(Kind.CREATE, "a")
    world.run(10_000)
    later = await status(leader)
    assert 0 < later["documents_ahead_ms"] < told
    assert later["documents_right_in_ms"] == pytest.approx(10 * later["documents_ahead_ms"], rel=0.01)


@pytest.mark.slow
async def test_an_operator_can_speed_up_the_correction_of_documents_that_are_ahead() -> None:
    world, client = clocks(shards=1)
    make(client, "a")
    for ahead_ms in (60_000, 0):
        for node in world.nodes.values():
            node.clock_ahead_ms = ahead_ms
        world.run(400)
        send(client, "a", "arm", name=f"at{ahead_ms}", after_ms=10_000)
    contexts = [cast(AdminContext, SimpleNamespace(core=node.core)) for node in world.nodes.values()]
    for context in contexts:
        await set_document_speed(context, {"speed_percent": 50})
    leader = timed_leader(world, "a")
    before = await status(leader)
    assert before["documents_right_in_ms"] == pytest.approx(2 * before["documents_ahead_ms"], rel=0.01)
    world.run(15_000)
    assert view(client, "a")["rung"] == []
    world.run(6_000)
    assert sorted(view(client, "a")["rung"]) == ["at0", "at60000"]
    world.run(before["documents_right_in_ms"])
    assert (await status(leader))["documents_ahead_ms"] < 1_000
    for speed in (9, 91):
        with pytest.raises(InvalidRequest):
            await set_document_speed(contexts[0], {"speed_percent": speed})


@pytest.mark.extended
async def test_a_node_with_an_archive_reports_its_lag() -> None:
    world, store, client = archived(ArchiveConfig(every_ms=100, backlog_bytes=2_000))
    leader = leader_in(world, shard_of(world))
    store.run(500)
    told = (await status(leader, settings={"archive": "s3://b/moot", "archive_credentials": "machine"}))["archive"]
    assert told == {
        "location": "s3://b/moot",
        "key_file": "",
        "machine_credentials": True,
        "lag_ms": 0,
        "trouble": "",
        "ended": "",
        "shards_cut": [],
        "shards_without_base": [],
        "keeps_versions": False,
        "probe_trouble": "",
        "retention_trouble": "",
        "lacks_files": False,
        "files_to_fetch": 0,
        "archive_id": leader.core.archiver.identity.id.hex(),
        "unidentified": False,
        "shards_without_packs": [],
        "restorable": told["restorable"],
    }
    assert shard_of(world) in [each["shard_id"] for each in told["restorable"]]
    store.away = True
    add(client, store, 100)
    told = (await status(leader))["archive"]
    assert (told["lag_ms"] > 500, told["trouble"], told["shards_cut"]) == (True, "away", [shard_of(world)])
    assert (await status(leader))["healthy"], "documents are served"
    assert (await status(deaf_world()[1]))["archive"] is None


async def test_inspecting_thousands_of_shards_yields_to_the_event_loop() -> None:
    looked_at = 0
    served_after = -1

    async def look() -> None:
        nonlocal looked_at
        async for _ in in_pieces(range(2 * PIECE + 1)):
            looked_at += 1

    async def serve() -> None:
        nonlocal served_after
        served_after = looked_at

    async with asyncio.TaskGroup() as group:
        group.create_task(look())
        group.create_task(serve())
    assert (served_after, looked_at) == (PIECE, 2 * PIECE + 1)


async def test_listing_thousands_of_shards_yields_to_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admin_context, "PIECE", 1)
    world = World(shards=3)
    core = next(iter(world.nodes.values())).core
    listing = asyncio.create_task(list_shards(cast(AdminContext, SimpleNamespace(core=core)), {}))
    await asyncio.sleep(0)
    assert not listing.done()
    assert [row["shard_id"] for row in (await listing)["shards"]] == [0, 1, 2, 3]


@pytest.mark.slow
async def test_a_slow_copy_is_a_replay_and_not_a_halt(monkeypatch):
    world, client = splitting.started()
    node = next(each for each in world.nodes.values() if not each.core.replicas[PARENT].leads)
    slow, step = node.core.replicas[PARENT], SplitStaging.step
    monkeypatch.setattr(SplitStaging, "step", lambda self, batch: self is not slow.split_staging and step(self, batch))
    client.decide("split", shard=PARENT, at=AT)
    world.run_until(lambda: bool(slow.health.stalled))

    context = SimpleNamespace(core=node.core, nodes=list, monotonic_ms=lambda: world.now_ms)
    assert (await list_halted(context, {}))["halted"] == []
    assert [row["shard_id"] for row in (await status(node))["replicas_replaying"]] == [PARENT]

    monkeypatch.undo()
    world.run_until(lambda: divided(world))
    assert (await status(node))["replicas_replaying"] == []


@pytest.mark.slow
async def test_history_that_the_local_parent_has_is_not_missing(monkeypatch):
    world, client = splitting.started()
    monkeypatch.setattr(SplitCleanup, "step", lambda *_: False)
    client.decide("split", shard=PARENT, at=AT)
    nodes = list(world.nodes.values())
    world.run_until(lambda: all(CHILD in [each.shard for each in node.core.routing.map.shards] for node in nodes))
    for node in nodes:
        assert node.core.replicas[CHILD].stored.lacking is not None
        assert (await status(node))["replicas_incomplete"] == []

    damaged, survivor, lost = nodes
    damaged.core.replicas[PARENT].stored.leaving.damaged = True
    assert [row["shards"] for row in (await status(damaged))["replicas_incomplete"]] == [[CHILD]]

    damaged.crash()
    lost.crash()
    monkeypatch.undo()
    world.run_until(lambda: survivor.core.replicas[CHILD].stored.lacking is None)  # it needed no other node


async def test_only_a_blocked_link_between_members_makes_the_cluster_unhealthy(monkeypatch):
    world = World(nodes=1, shards=1, replication_factor=1)
    node = world.start().node
    router = router_id("r1", bytes)
    for sender, receiver, healthy in [("n1", "n2", False), ("n1", router, True), (router, "n1", True)]:
        monkeypatch.setattr(node.core.network.paths, "list_blocked", [(sender, receiver)].copy)
        told = await status(node)
        assert (told["healthy"], told["blocked_links"]) == (healthy, [{"sender": sender, "receiver": receiver}])


async def test_a_replica_behind_a_slow_link_is_reported_as_that_and_not_as_stalled(monkeypatch):
    node = World(nodes=1, shards=1, replication_factor=1).start().node
    monkeypatch.setattr(node.core.replica_set.lagging, "find_stalled", lambda now_ms: [LaggingFollower(1, 2, "n1", 7, 0)])
    assert (await status(node))["replicas_lagging"]

    monkeypatch.setattr(node.core.network.queues, "find_saturated", lambda *_: {"n1": 500})
    told = await status(node)
    assert (told["healthy"], told["replicas_lagging"]) == (False, [])
    assert told["slow_links"] == [{"sender": "n1", "receiver": "n1", "bytes_per_second": 500}]


async def test_lost_code_is_reported_with_the_spaces_that_need_it(monkeypatch):
    node = World(nodes=1, shards=1, replication_factor=1).start().node
    code_hash = node.core.metadata.space("tally").code_hash
    monkeypatch.setattr(node.core.code, "find_lost", lambda: [code_hash])
    assert (await status(node))["code_lost"] == [{"code_hash": code_hash, "spaces": ["tally"], "current": True}]
