"""Tests for heartbeat pacing in a cluster of nine nodes, of which only the first three hold replicas."""

from __future__ import annotations

from collections import Counter

import msgspec
import pytest

from cluster.errors import LeaderOutOfReach
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.node.core.clients import unreachable_leaders
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames, pacing
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat
from cluster.shard.messages.ready import CompiledItem, CompileRequest, ReachRequest
from cluster.shard.system.program import bundle_hash
from tests.node.core import moving
from tests.node.core.clients.calls import refused
from tests.node.core.deploy.versions import SECOND
from tests.node.core.world import World

ROUND_MS, ELECTION_MS = CoreConfig().heartbeat_ms, CoreConfig().election_timeout_ms
PAUSE_TIMEOUTS = 4
"""Long enough that a test fails if it has to wait for the end of a pause."""
PAUSE_MS = PAUSE_TIMEOUTS * ELECTION_MS + 9 * ROUND_MS
SPARE, OTHER = NodeId("n9"), NodeId("n8")


class Counting(World):
    """A world that counts heartbeats by sender and receiver, and other messages by type and sender.

    older: a node whose heartbeats lack the pacing fields.
    """

    def __init__(self) -> None:
        self.beats: Counter[tuple[NodeId, NodeId]] = Counter()
        self.items: Counter[tuple[type, NodeId]] = Counter()
        self.older = ""
        super().__init__(shards=1, registry=True)

    def send(self, sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        if lane is Lane.LIVENESS:
            messages = frames.unpack_liveness(frame)
            for at, message in enumerate(messages):
                if isinstance(message, Heartbeat):
                    self.beats[sender, receiver] += 1
                    if self.older in (sender, receiver):
                        messages[at] = msgspec.structs.replace(message, relaxed=None, pause_ms=0)
            frame = frames.pack_liveness(messages)
        elif lane is Lane.RAFT:
            self.items.update((type(item), sender) for item in frames.unpack_raft(frame))
        return super().send(sender, receiver, lane, frame)

    def full_rate(self, name: NodeId) -> set[NodeId]:
        """The peers that send this node a heartbeat in every round, once the rates have settled."""
        self.run(5 * ROUND_MS)
        self.beats.clear()
        self.run(5 * ROUND_MS)
        return {sender for (sender, receiver), count in self.beats.items() if receiver == name and count >= 4}


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Counting:
    monkeypatch.setattr(pacing, "PAUSE_TIMEOUTS_MIN", PAUSE_TIMEOUTS)
    world = Counting()
    client = world.start("a")
    for number in range(4, 10):
        world.join(f"n{number}", client)
    world.run(ELECTION_MS)
    return world


@pytest.mark.slow
def test_pauses_are_not_mistaken_for_failures(world: Counting) -> None:
    assert world.full_rate(NodeId("n1")) == {"n2", "n3"}
    assert not world.full_rate(SPARE)
    for _ in range(int(PAUSE_MS / ROUND_MS)):
        world.run(ROUND_MS)
        for core in [node.core for node in world.nodes.values()]:
            assert all(core.liveness.responds(peer) and core.liveness.acknowledges(peer) for peer in core.peers)


@pytest.mark.slow
def test_a_failure_is_detected_after_the_pause_and_a_recovery_at_once(world: Counting) -> None:
    liveness = world.nodes[OTHER].core.liveness
    world.cut_off(SPARE)
    world.run_until(lambda: SPARE in liveness.silent and not liveness.acknowledges(SPARE), PAUSE_MS + ELECTION_MS)
    world.reconnect()
    world.run_until(lambda: liveness.responds(SPARE) and liveness.acknowledges(SPARE), 2 * ROUND_MS)


@pytest.mark.slow
def test_the_rate_follows_watches_and_replicas(world: Counting) -> None:
    viewer = world.client(SPARE)
    viewer.result(Kind.WATCH, "a")
    assert world.full_rate(SPARE) == {world.leader("a").name}
    viewer.node.driver.close_stream(viewer.number)
    assert not world.full_rate(SPARE)
    moving.move(world, "n3", SPARE)
    assert world.full_rate(SPARE) == {"n1", "n2"}
    moving.move(world, SPARE, "n3")
    world.run(2 * ELECTION_MS)
    assert not world.full_rate(SPARE)


def test_an_older_release_gets_every_round(world: Counting) -> None:
    world.nodes[SPARE].crash()
    world.older = SPARE
    world.boot_all()
    assert len(world.full_rate(SPARE)) == 8


@pytest.mark.slow
def test_reads_send_one_round_to_their_group(world: Counting) -> None:
    leader = world.leader("a").name
    world.client(SPARE).result(Kind.WATCH, "a")
    client = world.client(leader)
    world.beats.clear()
    for _ in range(20):
        client.result(Kind.READ, "a")
    assert all(20 <= world.beats[leader, NodeId(name)] <= 22 for name in moving.followers(world))
    assert world.beats[leader, SPARE] <= 2


@pytest.mark.slow
def test_metadata_and_new_leaders_do_not_wait_for_a_pause(world: Counting) -> None:
    core = world.nodes[SPARE].core
    world.tell_system("access", {"do": "invite", "secret": "ab" * 32, "expires_ms": world.wall_ms + 60_000})
    world.run_until(lambda: core.metadata.current.access.invitations, 2 * ROUND_MS)
    world.go_on_without(world.leader("a"))
    world.run_until(lambda: core.clients.routes.leader(moving.SHARD) == world.leader("a").name, ROUND_MS)


@pytest.mark.slow
def test_a_write_to_a_hung_leader_fails_over_without_a_redirect(world: Counting) -> None:
    world.leader("a").paused_until_ms = float("inf")
    client = world.client(SPARE)
    began_ms = world.now_ms
    client.result(Kind.SEND, "a", "add", {"amount": 1})
    assert world.now_ms - began_ms < ELECTION_MS + 2 * ROUND_MS
    assert all(not reply.failure or reply.failure.reason != LeaderOutOfReach.reason for (reply,) in client.replies.values())


@pytest.mark.slow
@pytest.mark.parametrize("others", [("n1", "n2", "n3"), ()], ids=["from the replicas", "from all"])
def test_a_partitioned_gateway_redirects_its_clients(world: Counting, others: tuple[str, ...]) -> None:
    world.cut_off(SPARE, *others)
    began_ms = world.now_ms
    assert refused(world.client(SPARE)).reason == LeaderOutOfReach.reason
    assert world.now_ms - began_ms < 3 * ELECTION_MS


@pytest.mark.slow
def test_a_probe_is_answered_immediately(world: Counting) -> None:
    core, began_ms = world.nodes[SPARE].core, world.now_ms
    core.network.probe(OTHER, began_ms)
    world.run_until(lambda: core.liveness.alive_ms(OTHER) >= began_ms, 5)


@pytest.mark.slow
def test_a_new_connection_costs_one_heartbeat(world: Counting) -> None:
    core = world.nodes[NodeId("n1")].core
    world.beats.clear()
    for _ in range(20):
        core.network.on_connected(SPARE, world.now_ms)
        world.run(2)
    assert 20 <= world.beats[core.node, SPARE] <= 21
    assert all(world.beats[core.node, peer] <= 1 for peer in core.peers if peer != SPARE)
    assert core.liveness.list_sent


@pytest.mark.slow
def test_only_neighbors_exchange_compilations(world: Counting) -> None:
    world.items.clear()
    world.client("n1").deploy("tally", SECOND)
    world.run(ROUND_MS)
    assert {sender for kind, sender in world.items if kind is CompiledItem} == {"n1", "n2", "n3"}
    core, code = world.nodes[NodeId("n1")].core, bundle_hash(SECOND)
    assert world.items[CompiledItem, core.node] <= 4
    compilations = core.programs.compilations
    compilations.forget_node(NodeId("n2"))
    compilations.want(code)
    world.run_until(lambda: not compilations.wanted)
    assert world.items[CompileRequest, core.node] == 1
    core.code.compilations.ask(OTHER, code)
    moving.move(world, "n3", SPARE)
    world.run(ROUND_MS)
    assert {peer for peer in core.peers if compilations.has(peer, code)} == {"n2", "n3", OTHER, SPARE}


@pytest.mark.slow
def test_few_peers_are_asked_about_a_leaderless_shard(world: Counting, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unreachable_leaders, "NAMED_MAX", 1)
    for name in ("n1", "n2", "n3"):
        world.nodes[NodeId(name)].crash()
    world.run(ELECTION_MS)
    world.items.clear()
    world.nodes[SPARE].core.clients.routes.unreachable_leaders.want(moving.SHARD)
    world.run(1.25 * ELECTION_MS)
    assert world.items[ReachRequest, SPARE] == 3
