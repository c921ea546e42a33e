"""An unexpected exception stops one replica, writes nothing incomplete, and is logged once, like every other halt."""

import logging

import pytest

from cluster.errors import SyncFailed
from cluster.node.admin.faults import _kind_of
from cluster.node.halt_log import HaltLog
from cluster.overview.halts import REMEDIES
from cluster.session.operations import Kind
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.reader import Reader
from cluster.storage import keys
from cluster.storage.engine import Family
from tests.pump.tally import TallyInstance
from tests.pump.world import tallies


def cluster(nodes=3):
    """A cluster that logs halts, with a client at the leader of `a`, and a key in another shard."""
    world, client = tallies(nodes=nodes, replication_factor=nodes, shards=3)
    other = next(key for key in "bcdefgh" if world.shard_of(key) != world.shard_of("a"))
    client.create("a", other)
    for node in world.nodes.values():
        HaltLog().attach(node.pump)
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


def halts(caplog):
    return [record for record in caplog.records if record.levelno == logging.ERROR and record.args["event"] == "shard_halted"]


@pytest.mark.parametrize("place", ["step", "apply", "read", "credit", "housekeeping"])
def test_the_shard_and_the_node_go_on(monkeypatch, caplog, place):
    world, client, other = cluster()
    node, shard = client.node, world.shard_of("a")
    replica, added = node.pump.replicas[shard], 0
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
        node.pump.streams.grant(client.number, watch, 1)
    else:
        fail_once(monkeypatch, DocumentCache, "housekeep", lambda cache: cache is replica.cache)
    world.run_until(lambda: replica.health.failed)

    assert client.result(Kind.SEND, "a", "add", {"amount": 1}) == added + 1
    assert client.result(Kind.SEND, other, "add", {"amount": 1}) == 1
    assert all(len(replies) == 1 for replies in client.replies.values())
    assert [each.id for each in node.pump.replicas.values() if each.health.cause] == [shard]
    assert REMEDIES[_kind_of(node.pump, replica)].startswith("restart")
    [line] = halts(caplog)
    assert (line.args["shard"], line.exc_info[0]) == (shard, KeyError)

    node.crash()
    node.boot()
    world.run(3_000)
    assert len(set(world.records("a"))) == 1


def test_nothing_incomplete_or_later_is_written_but_what_was_answered_is(monkeypatch):
    world, client, _ = cluster(nodes=1)
    node, shard = client.node, world.shard_of("a")
    replica, written, write = node.pump.replicas[shard], [], node.engine.write
    monkeypatch.setattr(type(node.engine), "write", lambda _, batch: written.extend(batch.operations) or write(batch))

    def save_and_fail(fanout):
        if fanout is replica.fanout and replica.cache.get("tally", "a").instance.numbers[-1:] == [5]:
            replica.save_all(node.pump._turn)
            return True
        return False

    fail_once(monkeypatch, Fanout, "flush", save_and_fail)
    assert client.result(Kind.SEND, "a", "add", {"amount": 5}) == 5
    assert "is halted on this node" in client.call(Kind.SEND, "a", "add", {"amount": 1}).failure.message
    node.pump.save_records(None)
    world.run(10_000)
    families = {family for family, key, _, _ in written if keys.shard_of(family, key) == shard}
    assert families == {Family.LOG, Family.HISTORY}

    monkeypatch.undo()
    world.restart_all(lose_unsynced=False)
    assert world.client().result(Kind.SEND, "a", "add", {"amount": 1}) == 6


def test_a_fault_of_the_storage_engine_ends_the_node(monkeypatch):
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
