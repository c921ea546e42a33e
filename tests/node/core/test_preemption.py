"""Tests that a paused command delays only its own document, and that nothing is lost while it is paused."""

import pytest

from cluster.documents.fibers import FIBERS
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.outbox_queries import WAITS_CHANNEL, PendingQuery, encode
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.scheduling.scheduler import BUSY_MAX
from tests.documents.pauses import pausing
from tests.node.core.replicas.aborting_cluster import SHARD, A, replica_of
from tests.node.core.replicas.pausing_cluster import PausingCluster
from tests.node.core.world import SHORT_LOGS, failure_of


@pytest.fixture(autouse=True)
def _fibers():
    with pausing():
        yield


def test_a_neighbour_is_served_while_the_operations_of_a_busy_document_wait_in_order():
    cluster = PausingCluster()
    cluster.add("a", 1)
    viewer = cluster.client()
    viewer.call(Kind.WATCH, "a")
    client, paused = cluster.pause()
    write = client.submit(Kind.SEND, "a", "add", {"amount": 2}, **cluster.new_session())
    read = client.submit(Kind.READ, "a")
    stale_reader = cluster.world.client(cluster.followers[0].name)
    stale = stale_reader.submit(Kind.READ, "a", consistency=Consistency.ANY)

    for amount in range(1, 9):
        assert cluster.add("b", amount).failure is None
    assert cluster.client().result(Kind.READ, "b")["numbers"] == list(range(9))
    assert [each["index"] for each in cluster.client().result(Kind.LIST, "", "", b"")["documents"]] == [2, 9]
    assert (client.replies, stale_reader.replies, viewer.deltas[-1].index) == ({}, {}, 2)

    assert cluster.finish() == [0, 1, 2]
    assert [client.reply_to(each).index for each in (paused, write)] == [3, 4]
    assert min(client.reply_to(read).index, stale_reader.reply_to(stale).index) >= 3
    assert viewer.deltas[-1].index == 4
    assert set(cluster.runs.values()) == {1}


def test_the_rest_of_an_entry_is_answered_at_once_and_the_digests_stay_equal():
    cluster = PausingCluster()
    cluster.holding = {cluster.leader.name}
    client = cluster.client()
    sent = [("a", "add", {"amount": 1}), ("b", "add", {"amount": 9}), ("a", "halt", None), ("a", "add", {"amount": 2})]
    operations = [client.operation(Kind.SEND, *each) for each in sent]
    client.submit_all(*operations)
    assert client.reply_to(operations[1].id).failure is None
    cluster.add("b", 10)
    cluster.world.run(2_000)
    assert list(client.replies) == [operations[1].id]

    assert cluster.finish() == [0, 1, 2]
    digests = [replica_of(node).digest for node in cluster.world.holders(SHARD)]
    assert len({(each.origin, each.index, each.total) for each in digests}) == 1
    assert not any(node.core.replica_set.divergences.compares for node in cluster.world.others())


@pytest.mark.parametrize(("senders", "is_overloaded"), [(12, False), (40, True)])
def test_paused_commands_are_rejected_only_if_they_would_wait_too_long(senders, is_overloaded):
    """Each command takes the leader 100 ms, so about 20 may wait. Each sender sends again as soon as it has a response."""

    class SlowLeader(PausingCluster):
        def _spin(self, node):
            for _ in range(20 if node is self.leader else 0):
                self.world.now_ms += 5
                FIBERS.pause()
            return False

    cluster = SlowLeader()
    client = cluster.client()
    for _ in range(senders):
        client.submit(Kind.SEND, "a", "halt", **cluster.new_session())
    for answered in range(60):
        cluster.world.run_until(lambda answered=answered: len(client.replies) > answered)
        client.submit(Kind.SEND, "a", "halt", **cluster.new_session())

    reasons = {reply.failure.reason for [reply] in client.replies.values() if reply.failure}
    assert reasons == ({"OVERLOADED"} if is_overloaded else set())


def log_behind_pauses(cluster, keys, *later):
    """Log `halt` for each key, and then one entry for each later message, before the leader applies any of them."""
    client = cluster.client()
    for key in keys:  # cheap runs open the handlers' windows
        client.call(Kind.CREATE, key, "", {"start": 0})
    for channel, payload in [("halt", None), ("add", {"amount": 0})] * 5:
        warming = [client.operation(Kind.SEND, key, channel, payload) for key in keys * 4]
        client.submit_all(*warming)
        client.reply_to(warming[-1].id)

    cluster.holding = {cluster.leader.name}
    sent = [client.operation(Kind.SEND, key, *message) for message in [("halt", None), *later] for key in keys]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replica_of(cluster.leader).proposer.batcher, "_commands_max", len(keys))
        client.submit_all(*sent)
        cluster.world.run_until(lambda: len(cluster.leader.core.context.scheduler.busy) == len(keys))
    return client, [operation.id for operation in sent]


def test_a_neighbour_does_not_wait_for_the_commands_that_are_logged_behind_paused_ones():
    cluster = PausingCluster()
    keys = [f"slow{number}" for number in range(8)]
    client, sent = log_behind_pauses(cluster, keys, ("add", {"amount": 1}))
    assert cluster.add("b", 1).failure is None
    assert replica_of(cluster.leader).settled < replica_of(cluster.leader).applied - 1
    assert client.replies.keys().isdisjoint(sent)

    cluster.finish()
    indexes = [client.reply_to(each).index for each in sent]
    assert indexes[8:] == [index + 1 for index in indexes[:8]]
    digests = [replica_of(node).digest for node in cluster.world.holders(SHARD)]
    assert len({(each.origin, each.index, each.total) for each in digests}) == 1


@pytest.mark.parametrize("event", ["nothing", "crash", "runaway"])
def test_queued_commands_run_once_and_in_order_whatever_ends_the_pause(event):
    cluster = PausingCluster()
    client, sent = log_behind_pauses(cluster, ["a"], ("add", {"amount": 1}), ("halt", None), ("add", {"amount": 2}))
    cluster.add("b", 1)
    leader = cluster.leader
    (busy,) = leader.core.context.scheduler.busy
    assert len(busy.queued) == 3

    class SecondHalt(set):
        def __contains__(self, name):
            return name == leader.name and bool(busy.recorded)

    cluster.holding = SecondHalt()
    cluster.world.run_until(lambda: len(busy.recorded) == 2)
    cluster.add("b", 2)
    assert client.replies.keys().isdisjoint(sent)

    if event == "crash":
        cluster.holding = set()
        cluster.world.restart_all(lose_unsynced=False)
    elif event == "runaway":
        cluster.failing = {leader.name}
        cluster.holding = set()
        failures = [client.reply_to(each).failure for each in sent]
        assert [failure and failure.reason for failure in failures] == [None, None, "UNAVAILABLE", "UNAVAILABLE"]
        cluster.failing = set()
    assert [number for number in cluster.finish() if number] == [1, 2]


def test_a_follower_waits_at_the_next_command_of_a_busy_document():
    cluster = PausingCluster()
    slow = cluster.followers[0]
    cluster.pause(slow)
    cluster.add("b", 1)
    cluster.add("a", 1)
    cluster.add("b", 2)
    cluster.world.run(1_000)
    replica = replica_of(slow)
    assert (replica.cache.get("tally", "b").index, replica.apply_waits, replica.health.cause) == (2, False, "")
    assert cluster.finish() == [0, 1]


def test_a_crash_during_a_pause_loses_no_unsaved_command():
    cluster = PausingCluster(nodes=1, compaction=SHORT_LOGS)
    cluster.add("a", 1)
    cluster.pause()
    for amount in range(3 * SHORT_LOGS.every_entries):
        cluster.add("b", amount)
    cluster.world.run(2_000)
    cluster.holding = set()
    cluster.world.restart_all(lose_unsynced=False)
    assert cluster.settle() == [0, 1]


def test_a_checkpoint_that_becomes_due_during_a_run_is_written_when_it_ends():
    cluster = PausingCluster(nodes=1, compaction=SHORT_LOGS)
    cluster.add("a", 1)
    client, paused = cluster.pause()
    for amount in range(3 * SHORT_LOGS.every_entries):
        cluster.add("b", amount)
    cluster.holding = set()
    client.reply_to(paused)
    assert A not in replica_of(cluster.leader).cache.unsaved


def test_a_snapshot_waits_for_the_run():
    cluster = PausingCluster(compaction=SHORT_LOGS)
    away, other = cluster.followers
    away.crash()
    for amount in range(3 * SHORT_LOGS.every_entries):
        cluster.add("b", amount)
    cluster.add("a", 1)
    cluster.pause(cluster.leader, other)
    away.boot()
    cluster.world.reconnect()
    cluster.world.run(2_000)
    assert cluster.finish() == [0, 1]


def test_a_split_waits_for_the_run_and_moves_its_result():
    cluster = PausingCluster()
    cluster.add("a", 1)
    client, paused = cluster.pause()
    cluster.world.tell_system("split", {"shard": SHARD, "at": key_hash(*A)})
    cluster.world.run(2_000)
    assert not any(ShardId(2) in node.core.replicas for node in cluster.world.others())

    cluster.holding = set()
    assert client.reply_to(paused).index == 3
    cluster.world.run_until(lambda: all(ShardId(2) in node.core.replicas for node in cluster.world.others()))
    reply = client.insist(Kind.SEND, "a", "add", {"amount": 2}, **cluster.new_session())
    assert (reply.index, client.result(Kind.READ, "a")["numbers"]) == (4, [0, 1, 2])


def test_a_new_leader_finishes_the_run_before_it_serves_and_a_retry_finds_the_response():
    cluster = PausingCluster()
    cluster.pause()
    cluster.world.cut_off(cluster.leader.name)
    cluster.world.run_until(lambda: any(replica_of(node).leads for node in cluster.followers))
    cluster.world.run(1_000)
    assert not any(replica_of(node).request_tracker.led_term for node in cluster.followers)

    cluster.world.reconnect()
    cluster.finish()
    assert cluster.client().insist(Kind.SEND, "a", "halt", **cluster.session).index == 2
    assert set(cluster.runs.values()) == {1}


def test_a_command_that_runs_away_after_a_pause_is_aborted():
    cluster = PausingCluster()
    cluster.add("a", 1)
    cluster.pause()
    cluster.add("b", 1)
    cluster.failing, cluster.holding = cluster.holding, set()
    reply = cluster.client().insist(Kind.SEND, "a", "halt", **cluster.session)
    assert (failure_of(reply).reason, reply.epoch) == ("BUDGET_EXCEEDED", 1)
    assert cluster.finish() == [0, 1]


@pytest.mark.parametrize(("follower_fails", "reason"), [(True, "BUDGET_EXCEEDED"), (False, None)])
def test_a_follower_finishes_a_paused_command_before_it_answers_the_leaders_query(follower_fails, reason):
    cluster = PausingCluster()
    cluster.pause()
    names = {node.name for node in cluster.world.others()}
    cluster.failing = names if follower_fails else {cluster.leader.name}
    cluster.holding.remove(cluster.leader.name)
    cluster.world.run_until(lambda: A in replica_of(cluster.leader).cache.unready.parked)
    cluster.failing.discard(cluster.leader.name)
    cluster.end_pause_after(2_000)

    reply = cluster.client().insist(Kind.SEND, "a", "halt", **cluster.session)
    assert (reply.failure and reply.failure.reason, reply.epoch) == (reason, 1)
    cluster.finish()


def test_saving_all_checkpoints_finishes_the_run_and_responds():
    cluster = PausingCluster(nodes=1)
    client, paused = cluster.pause()
    cluster.end_pause_after(5)
    cluster.leader.core.replica_set.save_records(SHARD)
    cache = replica_of(cluster.leader).cache
    assert (cache.unready.busy, cache.oldest_unsaved()) == ({}, None)
    assert client.reply_to(paused).index == 2


def test_the_state_of_a_busy_document_cannot_be_used():
    cluster = PausingCluster(nodes=1)
    cache = replica_of(cluster.leader).cache
    live = cache.get(*A)
    cluster.pause()
    for use in (live.record, lambda: cache.peek(*A)):
        with pytest.raises(AssertionError, match="busy document"):
            use()


def test_only_so_many_documents_are_paused():
    cluster = PausingCluster(nodes=1)
    keys = [f"k{number}" for number in range(BUSY_MAX + 2)]
    client = cluster.client()
    client.create(*keys)
    cluster.leader.skip_slow_start("halt")
    cluster.holding = {cluster.leader.name}
    operations = [client.operation(Kind.SEND, key, "halt") for key in keys]
    client.submit_all(*operations)
    cluster.world.run_until(lambda: cluster.runs[cluster.leader.name] == len(keys))
    assert len(cluster.leader.core.context.scheduler.busy) == BUSY_MAX

    cluster.finish()
    assert [client.reply_to(each.id).failure for each in operations] == [None] * len(keys)


def test_a_leaders_query_of_its_own_busy_document_is_answered_after_the_run():
    cluster = PausingCluster(nodes=1)
    cluster.pause()
    replies = []
    relay = replica_of(cluster.leader).leader_tasks.get(OutboxRelay)
    query = encode(PendingQuery((1, 1, 0)))
    relay._ask(Kind.READ, "tally/a", "tally/b", WAITS_CHANNEL, query, lambda reply, now_ms: replies.append(reply))
    cluster.add("b", 1)
    cluster.world.run(100)
    assert replies == []

    cluster.finish()
    assert [reply.failure for reply in replies] == [None]


def test_the_log_budget_truncates_what_it_can_instead_of_waiting_for_a_run():
    cluster = PausingCluster(nodes=1)
    replica = replica_of(cluster.leader)
    cluster.add("b", 1)
    kept = replica.applied + 1
    cluster.add("a", 1)
    cluster.pause()
    assert replica.compactor.shrink_log(replica.applied, cluster.leader.clock_ms, cluster.leader.core.context.turn)
    assert (replica.log.snapshot.index, replica.cache.unready.busy[A].must_save) == (kept - 1, True)


def test_busy_documents_get_half_of_the_cache_unless_there_is_only_one():
    cluster = PausingCluster(nodes=1)
    cache = replica_of(cluster.leader).cache
    a, b = cache.get(*A), cache.get("tally", "b")
    cluster.pause()
    needed = 2 * (a.weighed_bytes + b.weighed_bytes)
    for bytes_max, expected in [(needed, True), (needed - 1, False)]:
        cache.budget.bytes_max = bytes_max
        assert cache.unready.may_pause(b) == expected

    cluster.holding = set()
    cluster.world.run_until(lambda: not cache.unready.busy)
    cache.budget.bytes_max = 1
    assert cache.unready.may_pause(b)


def test_a_discarded_run_is_not_kept_alive_by_its_unused_time_slice():
    cluster = PausingCluster(nodes=1)
    cluster.pause()
    scheduler = cluster.leader.core.context.scheduler
    scheduler.grant_slice()
    replica_of(cluster.leader).cache.discard()
    assert (scheduler.busy, scheduler.granted, FIBERS.paused) == ({}, None, {})
