"""Tests that an unexpected exception is logged and affects only the replica or connection for which it was raised."""

import logging

import pytest
from msgspec.structs import replace

from cluster.errors import SyncFailed
from cluster.foundation.session.operations import Kind
from cluster.node.admin.faults import _kind_of
from cluster.node.core.clients.routes import Routes
from cluster.node.core.clients.streams import Streams
from cluster.node.core.deploy.metadata import MetadataSync
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.replicas.halts import Halts
from cluster.node.monitoring.halt_log import HaltLog
from cluster.shard.health import HealthEvent
from cluster.shard.messages.halts import HaltQuery, HaltReply
from cluster.shard.persistence import housekeeping
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.persistence.split_data import SplitStaging
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.reader import Reader
from cluster.shard.replica import ShardReplica
from cluster.shard.request_tracker import RequestTracker
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.tools.status.halts import REMEDIES
from tests.node.core.actors import go_on
from tests.node.core.replicas import splitting
from tests.node.core.tally import TallyInstance
from tests.node.core.world import tallies


def cluster(nodes=3):
    """A cluster that logs halts, with a client at the leader of `a`, and a key in another shard."""
    world, client = tallies(nodes=nodes, replication_factor=nodes, shards=3)
    other = next(key for key in "bcdefgh" if world.shard_of(key) != world.shard_of("a"))
    client.create("a", other)
    for node in world.nodes.values():
        HaltLog().attach(node.core)
    return world, world.client(world.leader("a").name), other


def fail_once(monkeypatch, owner, name, concerns, error=None):
    """The next call for which `concerns` holds does its work, and then raises."""
    original = getattr(owner, name)

    def failing(first, *more, **named):
        result = original(first, *more, **named)
        if concerns(first):
            monkeypatch.setattr(owner, name, original)
            raise error or KeyError("a bug")
        return result

    monkeypatch.setattr(owner, name, failing)


def logged(caplog, event):
    return [record for record in caplog.records if record.levelno == logging.ERROR and record.args["event"] == event]


def halts(caplog):
    return logged(caplog, "shard_halted")


@pytest.mark.parametrize("place", ["step", "apply", "read", "credit", "housekeeping", "message", "lost peer", "closed stream"])
def test_the_shard_and_the_node_survive_an_exception(monkeypatch, caplog, place):
    world, client, other = cluster()
    node, shard = client.node, world.shard_of("a")
    replica, added = node.core.replicas[shard], 0
    if place in ("step", "apply"):
        if place == "step":
            fail_once(monkeypatch, Batcher, "make_entries", lambda batcher: batcher.cache is replica.cache)
        else:
            fail_once(monkeypatch, TallyInstance, "run", lambda instance: instance is replica.cache.get("tally", "a").instance)
        failure = client.call(Kind.SEND, "a", "add", {"amount": 5}).failure
        assert (failure.retryable, failure.applied) == (True, "no" if place == "step" else "unknown")
        added = 5 * (place == "apply")
    elif place == "read":
        fail_once(monkeypatch, Reader, "_read", lambda reader: True)
        assert client.call(Kind.READ, "a").failure.retryable
    elif place == "credit":
        watch = client.submit(Kind.WATCH, "a", index=-1)
        client.reply_to(watch)
        fail_once(monkeypatch, Fanout, "grant", lambda fanout: True)
        node.core.clients.streams.grant(client.number, watch, 1)
    elif place == "message":
        fail_once(monkeypatch, ShardReplica, "receive", lambda each: each is replica)
        client.result(Kind.SEND, "a", "add", {"amount": 0})
    elif place == "lost peer":
        client.result(Kind.SEND, "a", "add", {"amount": 0})
        fail_once(monkeypatch, ShardReplica, "peer_unreachable", lambda each: each is replica)
        node.core.network.on_frame_lost(world.others(node)[0].name, Lane.RAFT, world.now_ms)
    elif place == "closed stream":
        viewer = world.client(node.name)
        viewer.call(Kind.WATCH, "a", index=-1)
        fail_once(monkeypatch, RequestTracker, "close_stream", lambda request_tracker: True)
        node.core.clients.close_stream(viewer.number)
    else:
        fail_once(monkeypatch, housekeeping, "evict_ended", lambda cache: cache is replica.cache)
    world.run_until(lambda: replica.health.failed)

    assert client.result(Kind.SEND, "a", "add", {"amount": 1}) == added + 1
    assert client.result(Kind.SEND, other, "add", {"amount": 1}) == 1
    assert all(len(replies) == 1 for replies in client.replies.values())
    assert [each.id for each in node.core.replicas.values() if each.health.cause] == [shard]
    assert REMEDIES[_kind_of(node.core, replica)].startswith("restart")
    [line] = halts(caplog)
    assert (line.args["shard"], line.exc_info[0]) == (shard, KeyError)

    node.crash()
    node.boot()
    world.run(3_000)
    assert len(set(world.records("a"))) == 1


def test_a_failure_drops_incomplete_and_later_writes_but_keeps_acknowledged_ones(monkeypatch):
    world, client, _ = cluster(nodes=1)
    node, shard = client.node, world.shard_of("a")
    replica, written, write = node.core.replicas[shard], [], node.engine.write
    monkeypatch.setattr(type(node.engine), "write", lambda _, batch: written.extend(batch.operations) or write(batch))

    def save_and_fail(fanout):
        if fanout is replica.fanout and replica.cache.get("tally", "a").instance.numbers[-1:] == [5]:
            replica.save_all(node.core._turn)
            return True
        return False

    fail_once(monkeypatch, Fanout, "flush", save_and_fail)
    assert client.result(Kind.SEND, "a", "add", {"amount": 5}) == 5
    assert "is halted on this node" in client.call(Kind.SEND, "a", "add", {"amount": 1}).failure.message
    node.core.replica_set.save_records(None)
    world.run(10_000)
    families = {family for family, key, _, _ in written if keys.shard_of(family, key) == shard}
    assert families == {Family.LOG, Family.HISTORY}

    monkeypatch.undo()
    world.restart_all(lose_unsynced=False)
    assert world.client().result(Kind.SEND, "a", "add", {"amount": 1}) == 6


@pytest.mark.parametrize("nested", ["work", "change"])
def test_a_failed_replica_drops_no_writes_of_another_that_it_has_called(nested):
    world, client, other = cluster(nodes=1)
    client.result(Kind.SEND, other, "add", {"amount": 1})
    core = client.node.core
    failing, called = (core.replicas[world.shard_of(key)] for key in ("a", other))
    with core.failures.work_for(failing):
        if nested == "work":
            core.replica_set.save_records(called.id)
        else:
            called.health, called.resting = called.health.after(HealthEvent.STATE_WRONG, "it was overruled"), False
            core.replica_changed(called, world.now_ms)
        written = list(core._turn.batch.operations)
        raise KeyError("a bug")
    assert list(core.failures.failed) == [failing.id]
    assert called.id in {keys.shard_of(family, key) for family, key, _, _ in written}
    assert core._turn.batch.operations == written


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name"), [(SplitStaging, "step"), (RequestTracker, "split_applied"), (StoredShard, "clear_away")]
)
def test_an_exception_in_a_split_halts_only_the_old_shard(monkeypatch, caplog, owner, name):
    world, _ = splitting.started()
    writers, watchers, actors = splitting.load(world)
    for node in world.nodes.values():
        HaltLog().attach(node.core)
    fail_once(monkeypatch, owner, name, lambda _: True)
    world.tell_system("split", {"shard": splitting.PARENT, "at": splitting.AT})
    go_on(world, actors, 100)
    world.run(2_000)

    [node] = [node for node in world.nodes.values() if node.core.failures.failed]
    assert [line.args["shard"] for line in halts(caplog)] == [splitting.PARENT]
    assert (splitting.CHILD in node.core.replicas) == (name == "clear_away")
    node.crash()
    splitting.finish(world, writers, watchers)


def test_a_promise_whose_write_is_dropped_is_not_sent(monkeypatch):
    world, client, _ = cluster()
    node, shard = client.node, world.shard_of("a")
    replica, peer, heard = node.core.replicas[shard], world.others(node)[0], []
    rows = peer.core.network.inbox.rows
    peer.core.network.inbox.rows = {**rows, HaltReply: rows[HaltReply]._replace(handle=lambda _, item, __: heard.append(item))}
    query = HaltQuery(shard, replica.replica, replica.applied + 1, replica.raft.term, 0, "tally", "a", wants_promise=True)
    node.receive(peer.name, Lane.RAFT, query)
    world.run_until(lambda: heard)

    fail_once(monkeypatch, Halts, "on_query", lambda _: True)
    rows = node.core.network.inbox.rows
    node.core.network.inbox.rows = {**rows, HaltQuery: rows[HaltQuery]._replace(handle=node.core.replica_set.halts.on_query)}
    node.receive(peer.name, Lane.RAFT, replace(query, offset=1))
    world.run(1_000)
    assert replica.health.failed
    assert [reply.offset for reply in heard] == [0]


def test_an_exception_in_the_work_for_a_peer_resets_its_lane(monkeypatch, caplog):
    world, leader, _ = cluster()
    client = world.client(world.others(leader.node)[0].name)
    fail_once(monkeypatch, Routes, "submit_here", lambda routes: routes is leader.node.core.clients.routes)
    assert client.call(Kind.SEND, "a", "add", {"amount": 5}).failure.applied == "unknown"

    assert client.result(Kind.SEND, "a", "add", {"amount": 1}) == 6
    assert all(len(replies) == 1 for replies in client.replies.values())
    assert [line.args["peer"] for line in logged(caplog, "connection_failed")] == [client.node.name]
    assert not halts(caplog)


@pytest.mark.slow
@pytest.mark.parametrize("at_leader", [True, False])
def test_an_exception_in_the_work_for_a_client_fails_its_stream(monkeypatch, caplog, at_leader):
    world, leader, _ = cluster()
    node = leader.node if at_leader else world.others(leader.node)[0]
    client, neighbour = world.client(node.name), world.client(node.name)
    client.call(Kind.WATCH, "a", index=-1)
    fail_once(monkeypatch, Streams, "_on_delta", lambda streams: True)
    failure = client.call(Kind.SEND, "a", "add", {"amount": 5}).failure
    assert (failure.retryable, failure.applied) == (True, "unknown")
    assert client.deltas[-1].failure == failure

    assert neighbour.result(Kind.SEND, "a", "add", {"amount": 1}) == 6
    world.run(3_000)
    assert client.deltas[-1].failure == failure
    assert all(len(replies) == 1 for replies in client.replies.values())
    assert [line.exc_info[0] for line in logged(caplog, "connection_failed")] == [KeyError]
    assert not halts(caplog)


def test_an_exception_in_shared_state_stops_the_node_even_within_a_replica(monkeypatch):
    world, client, _ = cluster(nodes=1)
    fail_once(monkeypatch, MetadataSync, "_tell_parts", lambda sync: True)
    with pytest.raises(KeyError):
        world.tell_system("split", {"shard": 1, "at": 1})
    with pytest.raises(KeyError):
        client.node.core.flush(world.now_ms)


def test_no_exception_is_contained_without_a_reporter(monkeypatch):
    _, client = tallies("a")
    fail_once(monkeypatch, ShardReplica, "receive", lambda replica: True)
    with pytest.raises(KeyError):
        client.call(Kind.SEND, "a", "add", {"amount": 1})


def test_a_fault_of_the_storage_engine_stops_the_node(monkeypatch):
    _, client, _ = cluster(nodes=1)
    fail_once(monkeypatch, Reader, "_read", lambda reader: True, SyncFailed("the disk is gone"))
    with pytest.raises(SyncFailed):
        client.call(Kind.READ, "a")


def test_a_halt_at_a_command_is_logged_once(caplog):
    world, client, _ = cluster(nodes=1)
    client.node.halts = True
    client.call(Kind.SEND, "a", "halt")
    world.run(5_000)
    assert [line.args["why"] for line in halts(caplog)] == ["a fault that is not an answer"]
