"""Tests for the decision whether a node is ready: from a table of observations, and in simulated clusters."""

from types import SimpleNamespace as Fields

import pytest

from cluster.errors import CodeMissing
from cluster.foundation.session.operations import Kind
from cluster.node.core.readiness import PATIENCE, Observation, Readiness, Status, logged_by, observe
from cluster.shard.faults.parking import SPLIT_WAITS
from cluster.shard.health import WELL as HEALTHY
from cluster.shard.health import HealthEvent
from tests.node.core.tally import TallyLoader
from tests.node.core.world import tallies

ALONE, WELL = Observation(in_contact=False), Observation(in_contact=True)
BEHIND, BLOCKED = (WELL._replace(**{name: frozenset({1})}) for name in ("behind", "blocked"))
PROBED, CUT_OFF = WELL._replace(probed=True), WELL._replace(cut_off=True)
GIVEN_UP = [(0, BLOCKED, Status.CATCHING_UP), (PATIENCE, BLOCKED, Status.READY)]
READY, NO_LEADER, CATCHING_UP = Status.READY, Status.NO_LEADER, Status.CATCHING_UP
TIMEOUT_MS = 1_000

HISTORIES = {  # steps of (election timeouts since the start, observation, status)
    "a node without contact never becomes ready": [(0, ALONE, NO_LEADER), (999, ALONE, NO_LEADER)],
    "a new cluster is ready with its first leaders": [(0, ALONE, NO_LEADER), (1, BLOCKED, CATCHING_UP), (1.1, WELL, READY)],
    "catching up may take any time": [(0, BEHIND, CATCHING_UP), (999, BEHIND, CATCHING_UP), (999, WELL, READY)],
    "contact that is lost while catching up": [(0, BEHIND, CATCHING_UP), (1, ALONE, NO_LEADER), (2, BEHIND, CATCHING_UP)],
    "a lost shard delays a start": [
        (0, BLOCKED, CATCHING_UP),
        (PATIENCE - 1, BLOCKED, CATCHING_UP),
        (PATIENCE, BLOCKED, READY),
    ],
    "that delay counts from the first contact": [(0, ALONE, NO_LEADER), (99, BLOCKED, CATCHING_UP)],
    "a probe without a sequel": [(0, PROBED, CATCHING_UP), (0.9, PROBED, CATCHING_UP), (1, PROBED, READY)],
    "a probe followed by entries": [(0, BLOCKED, CATCHING_UP), (5, BLOCKED, CATCHING_UP), (5.1, PROBED, CATCHING_UP)],
    "a ready node may lag or lose a shard": [(0, WELL, READY), (1, BEHIND, READY), (2, BLOCKED, READY), (999, BLOCKED, READY)],
    "a late replay ends readiness, but only once": [
        *GIVEN_UP,
        (20, BEHIND, READY),
        (21, BEHIND, CATCHING_UP),
        (99, WELL, READY),
        (100, BEHIND, READY),
        (999, BEHIND, READY),
    ],
    "short attempts go unnoticed": [*GIVEN_UP, (20, BEHIND, READY), (20.5, BLOCKED, READY), (21, BEHIND, READY)],
    "a lost contact does not excuse a replay": [*GIVEN_UP, (19, ALONE, READY), (20, BEHIND, READY), (21, BEHIND, CATCHING_UP)],
    "other shards may lag meanwhile": [
        *GIVEN_UP,
        *[(at, BLOCKED._replace(behind=frozenset({2})), READY) for at in (20, 99)],
    ],
    "elections in all shards": [
        (0, WELL, READY),
        (99, ALONE, READY),
        (102, WELL, READY),
        (108, ALONE, READY),
        (112, ALONE, READY),
    ],
    "a lost quorum": [(0, WELL, READY), (1, ALONE, READY), (1 + PATIENCE, ALONE, NO_LEADER), (99, BLOCKED, READY)],
    "a restore": [(0, WELL._replace(closed=True), Status.CLOSED), (1, WELL, READY)],
    "a partition": [(0, WELL, READY), (1, CUT_OFF, Status.CUT_OFF), (2, WELL, READY)],
}


@pytest.mark.parametrize("steps", HISTORIES.values(), ids=HISTORIES)
def test_status_follows_the_observations_until_the_node_stops(steps):
    readiness = Readiness(TIMEOUT_MS)
    assert [readiness.update(seen, at * TIMEOUT_MS) for at, seen, _ in steps] == [status for *_, status in steps]
    readiness.stop()
    assert {readiness.update(seen, 1_000 * TIMEOUT_MS) for seen in (ALONE, WELL)} == {Status.STOPPING}


def becomes_ready(world, node, within_ms):
    readiness = Readiness(TIMEOUT_MS, logged_by(node.core))
    world.run_until(lambda: readiness.update(readiness.look(node.core, world.now_ms), world.now_ms) is READY, within_ms)


@pytest.mark.parametrize("missed", [0, 30])
@pytest.mark.parametrize("led", [False, True])
def test_a_restarted_node_is_ready_once_it_has_applied_what_it_missed(missed, led):
    world, _ = tallies("a", shards=1)
    leader, shard = world.leader("a"), world.shard_of("a")
    node = leader if led else world.others(leader)[0]
    node.crash()
    client = world.go_on_without(node)
    for _ in range(missed):
        client.insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run(3 * TIMEOUT_MS)
    committed = world.leader("a").core.replicas[shard].raft.commit_index
    world.delay_ms = lambda sender, receiver, lane: 50.0
    node.boot()
    becomes_ready(world, node, 4 * TIMEOUT_MS)
    assert node.core.replicas[shard].applied >= committed


@pytest.mark.parametrize("nodes", [1, 3])
def test_no_node_is_ready_while_it_compiles_the_code_for_its_replay(nodes, monkeypatch):
    world, client = tallies("a", nodes=nodes, shards=1)
    for _ in range(3):
        client.result(Kind.SEND, "a", "add", {"amount": 1})
    shard = world.shard_of("a")
    committed = world.leader("a").core.replicas[shard].raft.commit_index
    compiled_ms, load = world.now_ms + 2 * PATIENCE * TIMEOUT_MS, TallyLoader.load

    def compile_slowly(loader, bundle):
        if world.now_ms < compiled_ms:
            raise CodeMissing("the code is being compiled")
        return load(loader, bundle)

    monkeypatch.setattr(TallyLoader, "load", compile_slowly)
    for node in world.nodes.values():
        node.crash(lose_unsynced=False)
    for node in world.nodes.values():
        node.boot()
    node = world.holders(shard)[-1]
    becomes_ready(world, node, 3 * PATIENCE * TIMEOUT_MS)
    assert world.now_ms >= compiled_ms
    assert node.core.replicas[shard].applied >= committed


def test_a_node_without_its_peers_is_not_in_contact():
    world, _ = tallies("a", shards=1)
    for node in world.nodes.values():
        node.crash()
    node.boot()
    world.run(3 * TIMEOUT_MS)
    assert not observe(node.core, world.now_ms).in_contact


def test_the_only_replica_of_a_lost_shard_becomes_ready():
    world, _ = tallies("a", nodes=5, shards=1)
    survivor, *lost = world.holders(world.shard_of("a"))
    for node in (survivor, *lost):
        node.crash()
    survivor.boot()
    becomes_ready(world, survivor, 2 * PATIENCE * TIMEOUT_MS)
    assert observe(survivor.core, world.now_ms, logged_by(survivor.core)).blocked


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ({"target": 5}, WELL),
        ({"target": 0}, PROBED),
        ({"target": None}, BLOCKED),
        ({}, BEHIND),
        ({"event": HealthEvent.APPLY_FAILED}, BLOCKED),
        ({"event": HealthEvent.ROOM_GONE}, BLOCKED),
        ({"event": HealthEvent.CODE_MISSING}, BEHIND),
        ({"event": HealthEvent.CODE_MISSING, "gets_code": False}, BLOCKED),
        ({"gets_code": False}, BEHIND),
        ({"event": HealthEvent.DOCUMENT_PARKED}, BLOCKED),
        ({"event": HealthEvent.COPIES_MISSING}, BEHIND),
        ({"event": HealthEvent.COPIES_MISSING, "leaving": Fields(waits=True)}, BLOCKED),
        ({"target": 5, "logged": 7}, BLOCKED),
        ({"target": 5, "logged": 7, "commit": 7}, BEHIND),
        ({"target": 0, "logged": 7, "commit": 7}, BEHIND),
        ({"target": 5, "logged": 7, "last": 5}, WELL),
        ({"target": 5, "commit": 9}, WELL),
        ({"shard": 2}, WELL._replace(blocked={2})),
        ({"target": 5, "building": True}, BEHIND),
        ({"target": 5, "building": True, "shard": 2}, WELL),
        ({"target": 5, "building": True, "leader": "n1"}, WELL),
        ({"target": 5, "building": True, "leader": "n3"}, WELL),
        ({"version": 0}, ALONE),
        ({"examined": False}, WELL),
    ],
)
def test_a_replica_is_behind_only_while_it_can_catch_up(state, expected):
    def look(
        shard=1,
        target=6,
        logged=5,
        commit=5,
        last=9,
        event=None,
        leaving=None,
        gets_code=True,
        building=False,
        leader="n2",
        version=1,
        examined=True,
    ):
        raft = Fields(catch_up_index=target, commit_index=commit, last_index=last)
        replica = Fields(applied=5, is_building=building, leader_node=leader, raft=raft, stored=Fields(leaving=leaving))
        reason = SPLIT_WAITS if event is HealthEvent.DOCUMENT_PARKED else "a reason"
        replica.health = HEALTHY.after(event, reason) if event else HEALTHY
        routes = Fields(is_led=bool, reachable_leader={1: leader}.get, unreachable_leaders=Fields(sends_away=False))
        core = Fields(
            node="n1",
            code=Fields(is_coming=gets_code),
            replicas={shard: replica},
            clients=Fields(routes=routes),
            metadata=Fields(current=Fields(version=version, closed=())),
        )
        core.routing = Fields(map=Fields(shards=[Fields(shard=1), Fields(shard=2)]))
        core.replica_set = Fields(changes=Fields(builds=Fields(builders=lambda *_: {"n3"})))
        return observe(core, 0, {shard: logged} if examined else {})

    assert look(**state) == expected
