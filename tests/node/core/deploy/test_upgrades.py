"""Tests for upgrades of documents in use: which documents get new code and when, exactly once and despite failures."""

from __future__ import annotations

import base64
from collections import Counter
from unittest.mock import Mock

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.errors import CodeMissing
from cluster.foundation.session.operations import Failure, Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.peers.lanes import Lane
from cluster.raft.events import Transfer
from cluster.shard.apply.upgrades import QUORUM_WAIT_MS
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import CompiledItem, CompileRequest, ReadyBuilder, StreamKey
from cluster.shard.model.entries import CommandKind, decode_row
from cluster.shard.persistence import cache
from cluster.shard.persistence.cache import TOUCHED_AT_ONCE
from cluster.shard.reads.reader import Reader
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.history import HistoryStore
from cluster.shard.system.program import bundle_hash
from cluster.shard.waiting.set_aside import UnansweredReads
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.deploy.versions import BROKEN, NATIVE, SECOND, THIRD, code_of, deploy
from tests.node.core.divergence.frozen_documents import frozen_world, order, thaw
from tests.node.core.moving import followers, move
from tests.node.core.nondeterminism import BOARD, planted, replica_of
from tests.node.core.tally import BUNDLE, TallyLoader, TallyProgram, session_id
from tests.node.core.world import Client, SimulatedNode, World, failure_of, tallies

pytestmark = pytest.mark.slow


def upgrades(node: SimulatedNode, key: str) -> list[tuple[int, int]]:
    """Index and outcome of every upgrade in a document's history."""
    shard = node.core.routing.shard_of("tally", key)
    live = node.core.replicas[shard].cache.get("tally", key)
    found = []
    for first, _, body in HistoryStore(node.engine, shard).read(live.id, live.epoch, 1, 1000):
        row = decode_row(body)
        found += [(first + at, row.codes[at]) for at, command in enumerate(row.commands) if command.kind == CommandKind.UPGRADE]
    return found


def started(*keys: str, **options: object) -> tuple[World, Client]:
    world, client = tallies(**options)
    for key in keys:
        assert client.insist(Kind.CREATE, key, "", {"amount": 1}).failure is None
    return world, client


def test_a_document_is_upgraded_once_on_first_access() -> None:
    world, client = started("a", "b")
    deploy(world, client, SECOND)
    assert code_of(world, "a") != bundle_hash(SECOND), "nobody touched it"
    replies = [client.call(Kind.SEND, "a", "add", {"amount": 1}) for _ in range(3)]
    assert [reply.index for reply in replies] == [3, 4, 5], "the upgrade has an index of its own, before the message"
    assert [reply.payload for reply in replies] == [b"2", b"3", b"4"]
    assert code_of(world, "a") == bundle_hash(SECOND)
    assert upgrades(world.leader("a"), "a") == [(2, 0)]
    assert upgrades(world.leader("b"), "b") == []
    world.run(100)
    assert len(set(world.records("a"))) == 1


def test_new_documents_get_the_new_code_at_once() -> None:
    world, client = started()
    deploy(world, client, SECOND)
    client.insist(Kind.CREATE, "n", "", {"amount": 1})
    assert code_of(world, "n") == bundle_hash(SECOND)


def test_a_read_and_an_open_watch_trigger_an_upgrade() -> None:
    world, client = started("read", "watched")
    client.call(Kind.WATCH, "watched", "", None, epoch=0, index=-1)
    client.deltas.clear()
    deploy(world, client, SECOND)
    world.run_until(lambda: code_of(world, "watched") == bundle_hash(SECOND))
    world.run(20)
    assert [(delta.index, delta.reset, delta.body) for delta in client.deltas] == [(2, False, b"[]")], (
        "the view is what it was: the viewer hears of the position and is not sent everything again"
    )
    assert client.call(Kind.READ, "read").index == 2, "a read waits for the upgrade that it causes"
    assert code_of(world, "read") == bundle_hash(SECOND)


def test_a_watched_document_is_upgraded_despite_a_failed_leadership_transfer() -> None:
    world, client = started("a", "b", shards=1)
    leader, shard = world.leader("a"), world.shard_of("a")
    replica = leader.core.replicas[shard]
    heir = next(node for node in world.others(leader) if node is not world.leader_of(SYSTEM_SHARD))
    client, term = world.client(leader.name), replica.raft.term
    client.call(Kind.WATCH, "a", "", None, epoch=0, index=-1)
    heir.crash()
    replica.handle(Transfer(heir.core.replicas[shard].replica), world.now_ms, leader.core._turn)
    deploy(world, client, SECOND)
    assert client.call(Kind.SEND, "b", "add", {"amount": 1}).failure is not None
    assert replica.raft.transferring_to is not None
    assert not replica.needs_step, "it would propose in each turn, and in vain"
    world.run_until(lambda: code_of(world, "a") == bundle_hash(SECOND), within_ms=5_000)
    assert replica.raft.term == term


def test_a_watched_document_gets_the_code_that_came_while_it_was_frozen() -> None:
    world, client = frozen_world()
    assert client.insist(Kind.WATCH, "a", "", None, space="board", epoch=0, index=-1).failure is None
    newer = bundle.Bundle("board", (("board.py", BOARD.replace(b"version=1", b"version=2")),)).encode()
    client.deploy("board", newer)
    world.run(50)
    assert thaw(client, order(client.node, 2)).failure is None
    cache = replica_of(client.node).cache
    world.run_until(lambda: cache.get("board", "a").code_hash == bundle_hash(newer), within_ms=5_000)


def test_a_resumed_watch_gets_no_patch_from_the_changes_of_the_old_code() -> None:
    """Those changes say nothing about a field that the new code reveals."""
    world = planted(lambda node: "")
    client = world.client()
    claimed = client.insist(Kind.SEND, "a", "claim", {"cell": 1, "owner": "ann"}, space="board")
    newer = BOARD.replace(b"version=1", b"version=2").replace(b"field.private()", b"field.public()")
    client.deploy("board", bundle.Bundle("board", (("board.py", newer),)).encode())
    world.run(50)
    client.insist(Kind.WATCH, "a", "", None, space="board", epoch=claimed.epoch, index=claimed.index)
    assert client.deltas[-1].index > claimed.index
    assert b"ann" in client.deltas[-1].body


def test_a_new_watch_begins_with_the_view_of_the_new_code() -> None:
    world, client = started("a")
    deploy(world, client, SECOND)
    assert client.call(Kind.WATCH, "a", "", None, epoch=0, index=-1).index == 2
    assert [(delta.index, delta.reset) for delta in client.deltas] == [(2, True)]


def test_a_watch_that_ends_while_it_waits_for_new_code_is_never_opened() -> None:
    world, client = started("a")
    deploy(world, client, SECOND)
    watch = client.submit(Kind.WATCH, "a", "", None, epoch=0, index=-1)
    client.submit_all(client.operation(Kind.READ, "a"))
    leader = world.leader("a")
    replica = leader.core.replicas[leader.core.routing.shard_of("tally", "a")]
    world.run_until(lambda: replica.read_server.waiting.held)
    client.submit_all(Operation(watch, Kind.UNWATCH, "tally", "a", "alice@acme"))
    world.run(100)
    assert code_of(world, "a") == bundle_hash(SECOND)
    assert (client.deltas, len(replica.fanout)) == ([], 0)


@pytest.mark.slow
def test_each_read_waits_for_the_upgrade_of_its_own_document_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """If each upgrade ran all that wait again, a deployment would cost the square of the readers."""
    keys = [f"document-{number:03}" for number in range(12 * TOUCHED_AT_ONCE)]
    world, client = started(*keys, shards=1)
    deploy(world, client, SECOND)
    runs: Counter[str] = Counter()
    run = Reader.run

    def count(
        reader: Reader, stream: StreamKey, operation: Operation, turn: ReadyBuilder, now_ms: float, unanswered: UnansweredReads
    ) -> None:
        runs[operation.key] += 1
        run(reader, stream, operation, turn, now_ms, unanswered)

    monkeypatch.setattr(Reader, "run", count)
    asked = [client.operation(Kind.READ, key) for key in keys]
    client.submit_all(*asked)
    world.run_until(lambda: all(each.id in client.replies for each in asked))
    assert {client.replies[each.id][0].index for each in asked} == {2}
    assert sum(runs.values()) <= 3 * len(keys)


def test_a_leader_scans_no_documents_until_their_code_arrives() -> None:
    """It would do so in each turn, and in vain."""
    world, _ = started("a")
    replica = world.leader("a").core.replicas[world.leader("a").core.routing.shard_of("tally", "a")]
    replica.cache.touch(("tally", "a"))
    assert replica.needs_step
    replica.health = replica.health.after(HealthEvent.CODE_MISSING, "it is being fetched")
    assert not replica.needs_step
    replica.retry_apply()
    assert replica.needs_step


def test_a_document_walks_through_every_version() -> None:
    world, client = started("a")
    deploy(world, client, SECOND)
    deploy(world, client, THIRD)
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).index == 4
    assert upgrades(world.leader("a"), "a") == [(2, 0), (3, 0)]
    assert code_of(world, "a") == bundle_hash(THIRD)


def test_a_failed_upgrade_is_retried_after_the_next_deployment_not_on_every_access() -> None:
    world, client = started("a")
    deploy(world, client, BROKEN)
    for expected in (3, 4, 5):
        assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).index == expected
    leader = world.leader("a")
    assert upgrades(leader, "a") == [(2, 2)]
    assert [(failure.channel, failure.index, failure.traceback) for failure in leader.failures] == [
        ("-upgrade", 2, "the hook failed")
    ]
    deploy(world, client, THIRD)
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).index == 7
    assert code_of(world, "a") == bundle_hash(THIRD), "straight to the newest, past what failed"


def test_a_failed_upgrade_can_be_retried_manually() -> None:
    world, client = started("a")
    deploy(world, client, BROKEN)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert client.decide("retry", space="tally").failure is None
    world.run(100)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert [code for _, code in upgrades(world.leader("a"), "a")] == [2, 2]


def test_a_plan_leaves_other_documents_on_their_version() -> None:
    world, client = started("a", "b", "pre-c")
    deploy(world, client, SECOND, keys=["a", "new"])
    for key in ("a", "b", "pre-c"):
        client.call(Kind.SEND, key, "add", {"amount": 1})
    client.insist(Kind.CREATE, "new", "", {"amount": 1})
    client.insist(Kind.CREATE, "other", "", {"amount": 1})
    newer = {key for key in ("a", "b", "pre-c", "new", "other") if code_of(world, key) == bundle_hash(SECOND)}
    assert newer == {"a", "new"}
    deploy(world, client, SECOND, prefix="pre-")
    client.call(Kind.SEND, "pre-c", "add", {"amount": 1})
    assert code_of(world, "pre-c") == bundle_hash(SECOND)


def test_a_rollback_reverts_the_documents_that_can_be_reverted() -> None:
    world, client = started("a", "b")
    first = code_of(world, "a")
    deploy(world, client, SECOND)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert client.decide("rollback", space="tally", returns=True).failure is None
    world.run(100)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    client.call(Kind.SEND, "b", "add", {"amount": 1})
    assert [code_of(world, key) for key in "ab"] == [first, first]
    assert [index for index, _ in upgrades(world.leader("a"), "a")] == [2, 4]
    assert upgrades(world.leader("b"), "b") == [], "it never left"
    deploy(world, client, THIRD)
    client.call(Kind.SEND, "b", "add", {"amount": 1})
    assert [index for index, _ in upgrades(world.leader("b"), "b")] == [3], "what was withdrawn is passed over"


def test_a_rollback_after_a_restart_of_all_nodes_reaches_the_first_read() -> None:
    """No node has compiled the earlier code since."""
    world, client = started("a")
    first = code_of(world, "a")
    deploy(world, client, SECOND)
    assert client.call(Kind.READ, "a").index == 2
    world.restart_all()
    world.run_until(world.settled)
    client = world.client()
    assert client.decide("rollback", space="tally", returns=True).failure is None
    world.run(100)
    assert client.insist(Kind.READ, "a").index == 3
    assert code_of(world, "a") == first


def restart_all(world: World) -> None:
    world.restart_all()


def replace_the_leader(world: World) -> None:
    """The next leader's quorum includes a node that has compiled nothing since it restarted."""
    leader = world.leader("a")
    restarted = world.others(leader)[0]
    restarted.crash()
    world.run(100)
    restarted.boot()
    world.run(1000)
    leader.crash()


def client_after(world: World, interrupt) -> Client:
    interrupt(world)
    world.run_until(world.settled)
    return world.client(world.leader("a").name)


@pytest.mark.parametrize("codes", [[SECOND], [SECOND, THIRD]])
@pytest.mark.parametrize("kind", [Kind.READ, Kind.WATCH, Kind.SEND])
@pytest.mark.parametrize(("nodes", "interrupt"), [(1, restart_all), (3, restart_all), (3, replace_the_leader)])
def test_the_first_use_after_a_restart_waits_for_the_upgrade(nodes: int, interrupt, kind: Kind, codes: list[bytes]) -> None:
    world, client = started("a", nodes=nodes, shards=1)
    for code in codes:
        deploy(world, client, code)
    client = client_after(world, interrupt)
    reply = client.insist(kind, "a", *(("add", {"amount": 1}) if kind == Kind.SEND else ()))
    assert (reply.failure, reply.index) == (None, 1 + len(codes) + (kind == Kind.SEND))


def test_the_old_code_serves_again_if_no_quorum_compiles_the_new_code_after_a_restart() -> None:
    world, client = started("a", shards=1)
    deploy(world, client, NATIVE)
    client = client_after(world, restart_all)
    for node in world.others(world.leader("a")):
        node.core.programs._loader = _OtherEngine()
    client.call(Kind.READ, "a")
    world.run(QUORUM_WAIT_MS)
    assert client.insist(Kind.READ, "a").index == 1
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).index == 2


@pytest.mark.parametrize("leader_compiles", ["before", "after", "never"])
def test_writes_wait_for_a_compilation_only_if_a_dead_node_has_been_part_of_a_quorum(leader_compiles: str) -> None:
    world, client = started("a", shards=1)
    leader = world.leader("a")
    dying, slow = world.others(leader)
    for node in [slow] if leader_compiles == "before" else [slow, leader]:
        node.core.code.compilations._compile = lambda code_hash: False
    deploy(world, client, SECOND)
    world.run(100)
    dying.crash()
    world.run(100)
    if leader_compiles == "after":
        del leader.core.code.compilations._compile
        assert leader.core.code.compilations._compile(bundle_hash(SECOND))

    reply = world.client(leader.name).call(Kind.SEND, "a", "add", {"amount": 1})
    assert (reply.failure is not None) == (leader_compiles == "before")
    assert code_of(world, "a") == bundle_hash(BUNDLE)


@pytest.mark.parametrize("report", ["lost", "repeated", "early", "before connecting"])
def test_no_old_code_serves_if_a_missed_report_has_completed_a_quorum(report: str) -> None:
    world, client = started("a", shards=1)
    leader = world.leader("a")
    dying, unheard = world.others(leader)
    leader.core.code.compilations._compile = lambda code_hash: False
    leader.core.code.compilations.ask = lambda node, code_hash: None
    if report in ("early", "before connecting"):
        leader.receive(unheard.name, Lane.RAFT, CompiledItem(bundle_hash(SECOND), ""))
        unheard.core.code.compilations._compile = lambda code_hash: False
    else:
        world.cut_off(unheard.name, leader.name)
    deploy(world, client, SECOND)
    world.run(100)
    if report == "repeated":
        world.reconnect()
        world.run(100)
    elif report == "lost":
        leader.core.network.on_disconnected(unheard.name, False, world.now_ms)
    elif report == "before connecting":  # each direction has its own connection, so the peer does not repeat its report
        leader.core.network.on_connected(unheard.name, world.now_ms)
    dying.crash()
    world.reconnect()
    world.run(100)

    assert world.client(leader.name).call(Kind.READ, "a").failure is not None


def test_documents_that_cannot_be_reverted_stay_until_the_next_deployment() -> None:
    world, client = started("a")
    deploy(world, client, SECOND)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    client.decide("rollback", space="tally", returns=False)
    world.run(100)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert code_of(world, "a") == bundle_hash(SECOND)
    deploy(world, client, THIRD)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert code_of(world, "a") == bundle_hash(THIRD)


@pytest.mark.usefixtures("unfinished_upgrade")
def test_a_version_that_does_not_increase_is_refused() -> None:
    world, client = started()
    deploy(world, client, SECOND)
    failure = failure_of(client.decide("deploy", space="tally", bundle=base64.b64encode(b"tally 2 again").decode()))
    assert "write version=3" in failure.message


def test_old_code_serves_no_read_just_because_its_shard_waits_for_other_code(monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = started("a", "b", shards=1)
    leader = world.leader("a")
    client, replica = world.client(leader.name), leader.core.replicas[ShardId(1)]
    deploy(world, client, SECOND)
    monkeypatch.setattr(type(replica.applier), "apply", Mock(side_effect=CodeMissing("it is being compiled")))
    read = client.submit(Kind.READ, "a")
    client.submit(Kind.SEND, "b", "add", {"amount": 1})  # its entry stalls just before the read is confirmed
    world.run_until(lambda: bool(replica.health.stalled))
    world.run(100)
    assert read not in client.replies
    monkeypatch.undo()
    leader.core.code.compilations.retry_apply()
    world.run_until(lambda: read in client.replies, within_ms=2_000)
    assert (client.replies[read][0].index, code_of(world, "a")) == (2, bundle_hash(SECOND))


def test_documents_wait_until_a_quorum_of_voters_has_compiled_the_code() -> None:
    """An upgrade that a majority could not run would commit and then stall apply on every node but the leader's."""
    world, client = started("a")
    leader = world.leader("a")
    deaf = [node for node in world.nodes.values() if node is not leader]
    for node in deaf:
        node.core.code.compilations._compile = lambda code_hash: False  # type: ignore[method-assign]
    deploy(world, client, SECOND)
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).index == 2
    assert code_of(world, "a") != bundle_hash(SECOND)
    world.run(3000)
    assert client.call(Kind.SEND, "a", "add", {"amount": 1}).index == 3, "it serves meanwhile"
    del deaf[0].core.code.compilations._compile
    world.run(3000)  # the leader asks again
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert code_of(world, "a") == bundle_hash(SECOND)


@pytest.mark.parametrize("watched", [False, True])
def test_documents_are_upgraded_when_a_move_gives_the_new_code_a_quorum(watched: bool) -> None:
    """The new voter had reported the code before, so no news comes that would make the leader look again."""
    world, client = started("a", nodes=4, shards=1)
    deaf = followers(world)
    for name in deaf:
        world.nodes[NodeId(name)].core.code.compilations._compile = lambda code_hash: False  # type: ignore[method-assign]
    deploy(world, client, SECOND)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    if watched:
        client.call(Kind.WATCH, "a", "", None, epoch=0, index=-1)
    assert code_of(world, "a") == bundle_hash(BUNDLE)
    move(world, deaf[0], "n4")
    world.run(50)
    if not watched:
        client.insist(Kind.READ, "a")
    assert code_of(world, "a") == bundle_hash(SECOND)


def test_new_documents_get_older_code_until_a_quorum_finishes_a_slow_compilation() -> None:
    """A follower that still compiles would stall its shard."""
    world, client = started("a")
    deaf = [node for node in world.nodes.values() if node is not world.leader("a")]
    for node in deaf:
        node.core.code.compilations._compile = lambda code_hash: False  # type: ignore[method-assign]
    deploy(world, client, NATIVE)
    assert client.insist(Kind.CREATE, "b", "", {"amount": 1}).failure is None
    assert code_of(world, "b") == bundle_hash(BUNDLE)
    for node in deaf:
        del node.core.code.compilations._compile
    world.run(3000)
    assert client.insist(Kind.CREATE, "c", "", {"amount": 1}).failure is None
    assert code_of(world, "c") == bundle_hash(NATIVE)


class _OtherEngine(TallyLoader):
    def load(self, bundle: bytes) -> TallyProgram:
        program = super().load(bundle)
        program.engine = program.engine and "engine 2"
        return program


def test_code_does_not_count_where_another_engine_runs_it() -> None:
    """Other engines may end a command at another step, and then replicas differ."""
    world, client = started("a")
    leader = world.leader("a")
    for node in world.others(leader):
        node.core.programs._loader = _OtherEngine()
    deploy(world, client, NATIVE)
    world.run(3000)
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    assert code_of(world, "a") == bundle_hash(BUNDLE)
    assert world.leader("a") is leader


def test_a_node_that_gets_new_code_late_learns_again_which_peers_can_run_it() -> None:
    world, client = started("a")
    deploy(world, client, SECOND)
    node, late = world.nodes[world.names[0]], world.names[1]
    node.core.code.compilations.forget_peer(late)
    for _ in range(2):
        node.core.code.compilations.on_compiled(late, CompiledItem(bundle_hash(SECOND)), world.now_ms)
    assert node.core._turn.raft_now[late] == [CompiledItem(bundle_hash(SECOND))], "once, or they would tell each other for ever"


def test_undeployed_code_is_neither_compiled_for_a_peer_nor_remembered() -> None:
    world, _ = started()
    node = world.nodes[next(iter(world.nodes))]
    node.core.code.compilations.on_compiled(world.names[1], CompiledItem(b"x" * 32), world.now_ms)
    node.core.code.compilations.on_request(world.names[1], CompileRequest(b"x" * 32), world.now_ms)
    assert not node.core.programs.compilations.has(world.names[1], b"x" * 32)
    assert not node.core.programs.missing
    assert CompiledItem(b"x" * 32) not in node.core._turn.raft_now.get(world.names[1], [])


def test_a_pipelined_session_crosses_an_upgrade_and_a_dead_leader_exactly_once() -> None:
    world, client = started("a")
    session = session_id(1)
    deploy(world, client, SECOND)
    leader = world.leader("a")
    asking = world.client(next(name for name in world.names if name != leader.name))
    for sequence in range(1, 6):
        asking.submit(Kind.SEND, "a", "add", {"amount": sequence}, session=session, sequence=sequence)
    world.run(8)
    leader.crash()
    world.run_until(world.settled)
    for sequence in range(1, 6):
        reply = asking.insist(Kind.SEND, "a", "add", {"amount": sequence}, session=session, sequence=sequence)
        assert reply.failure is None
    reply = asking.insist(Kind.READ, "a")
    assert msgspec.json.decode(reply.payload) == {"numbers": [1, 1, 2, 3, 4, 5]}
    assert [code for _, code in upgrades(world.leader("a"), "a")] == [0]


def test_a_node_that_lacks_the_code_fetches_it_and_replays_across_the_upgrade() -> None:
    world, client = started("a")
    deploy(world, client, SECOND)
    leader = world.leader("a")
    lacking = next(node for node in world.nodes.values() if node is not leader and node.name != "n1")
    client.call(Kind.SEND, "a", "add", {"amount": 1})
    world.run(100)
    lacking.crash()
    batch = Batch()
    batch.delete(Family.BUNDLES, bundle_hash(SECOND))
    lacking.engine.write(batch)
    lacking.engine.sync()
    lacking.boot()
    client.insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run_until(lambda: len(set(world.records("a"))) == 1)
    assert lacking.core.code.bundles.get(bundle_hash(SECOND)) == SECOND


SPELT = """
from cluster import Command, Document, anyone, field, on

class Book(Document, version=VERSION):
    gate = anyone
    total: int = field.public(0)

    @on.construct
    def open(self, ctx: Command, PARAMETERS) -> None:
        self.total = 0 // one

    @on.message
    def write(self, ctx: Command, PARAMETERS) -> int:
        self.total += one + two
        return self.total

    @on.delete
    def end(self, ctx: Command) -> bool:
        return True
"""


class _Books:
    """A cluster with a document whose messages are encoded differently by each version of its code."""

    def __init__(self) -> None:
        self.world = World(loader=lambda node: AnyLoader())
        self.client = self.world.start()
        self.deploy(1, "one: int, two: int")
        assert self.create(session_id(4)) == (1, 1, None)

    def deploy(self, version: int, parameters: str) -> None:
        source = SPELT.replace("VERSION", str(version)).replace("PARAMETERS", parameters)
        code = base64.b64encode(bundle.from_source(source).encode()).decode()
        assert self.client.decide("deploy", space="book", bundle=code).failure is None
        self.world.run(200)

    def ask(self, kind: Kind) -> None:
        assert self.client.insist(kind, "b", "", {}, space="book").failure is None

    def create(self, key: bytes) -> tuple[int, int, Failure | None]:
        reply = self.client.insist(Kind.CREATE, "b", "", {"one": 1, "two": 2}, space="book", session=key)
        return reply.epoch, reply.index, reply.failure

    def write(self, sequence: int) -> tuple[int, int, bytes, Failure | None]:
        numbers, session = {"one": 1, "two": 2}, session_id(3)
        reply = self.client.insist(Kind.SEND, "b", "write", numbers, space="book", session=session, sequence=sequence)
        return reply.epoch, reply.index, reply.payload, reply.failure


def test_a_retry_is_recognized_even_if_new_code_encodes_it_differently() -> None:
    """Also across an upgrade, and after the document was deleted and created again with other code."""
    books = _Books()
    told = books.write(1)
    assert told == (1, 2, b"3", None)
    books.deploy(2, "two: int, one: int")
    assert books.write(2) == (1, 4, b"6", None), "the upgrade came first"
    assert books.write(1) == told
    books.ask(Kind.DELETE)
    assert books.create(session_id(5)) == (2, 1, None)
    assert books.write(1) == told


def test_a_retry_to_a_deleted_document_is_recognized_after_a_deployment() -> None:
    """The code that encoded the first answer is not available any more."""
    books = _Books()
    told = books.write(1)
    books.ask(Kind.DELETE)
    books.deploy(2, "two: int, one: int")
    assert books.write(1) == told


REORDERED, STRICTER = "two: int, one: int", "one: int, two: int, three: int"


@pytest.mark.parametrize("parameters", [REORDERED, STRICTER])
def test_a_retried_creation_gets_its_original_response_after_a_deployment(parameters: str) -> None:
    books = _Books()
    books.deploy(2, parameters)
    assert books.create(session_id(4)) == (1, 1, None)


@pytest.mark.parametrize("parameters", [REORDERED, STRICTER])
def test_a_retried_failed_creation_gets_its_original_error_after_a_deployment(parameters: str) -> None:
    """Nothing records which code gave the answer."""
    books = _Books()
    creation = (Kind.CREATE, "c", "", {"one": 0, "two": 2})
    first = books.client.insist(*creation, space="book", session=session_id(6))
    assert failure_of(first).reason == "HANDLER_FAILED"
    books.deploy(2, parameters)
    assert books.client.insist(*creation, space="book", session=session_id(6)).failure == first.failure


@pytest.mark.parametrize("deleted", [False, True])
def test_a_retry_gets_its_original_response_even_if_newer_code_would_reject_it(deleted: bool) -> None:
    """This holds if its document has been deleted, and while the upgrade that it caused is in flight."""
    books = _Books()
    told = books.write(1)
    if deleted:
        books.ask(Kind.DELETE)
    books.deploy(2, STRICTER)
    books.world.sync_ms = lambda: 10.0  # a leader is confirmed sooner than an entry is committed
    assert books.write(1) == told


def test_followers_build_no_not_leader_errors_for_upgrades(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would make one at every event, once a document was read there."""
    world, _ = started("a", shards=1)
    world.run(100)
    for node in world.nodes.values():
        node.core.replicas[ShardId(1)].cache.touch(("tally", "a"))
    refusals: list[object] = []
    monkeypatch.setattr("cluster.shard.proposals.proposer.not_leader", refusals.append)
    world.run(1_000)
    assert refusals == []


def test_a_watched_document_gets_the_code_that_came_while_it_was_compared() -> None:
    world, client = started("a")
    client.call(Kind.WATCH, "a", "", None, epoch=0, index=-1)
    core = world.leader("a").core
    replica = core.replicas[world.shard_of("a")]
    replica.cache.unready.hold(("tally", "a"), doubted=False)
    deploy(world, client, SECOND)
    replica.cache.release(("tally", "a"))
    core.replica_changed(replica, world.now_ms)
    world.run_until(lambda: code_of(world, "a") == bundle_hash(SECOND), within_ms=5_000)


def test_all_watched_documents_get_new_code_however_many_they_are(monkeypatch: pytest.MonkeyPatch) -> None:
    keys = [f"k{number}" for number in range(12)]
    world, client = started(*keys)
    for key in keys:
        client.call(Kind.WATCH, key, "", None, epoch=0, index=-1)
    monkeypatch.setattr(cache, "TOUCHED_MAX", 2)
    deploy(world, client, SECOND)
    world.run_until(lambda: all(code_of(world, key) == bundle_hash(SECOND) for key in keys), within_ms=5_000)
