"""Tests for single turns of a node core: time slices, wake-ups, a stalled disk and the containment of exceptions."""

from itertools import count
from unittest.mock import Mock, call

import pytest

from cluster.errors import StorageError
from cluster.foundation.session.operations import Kind, Reply
from cluster.node.core import node_metadata
from cluster.node.core.containment import Containment
from cluster.node.core.outbox import Ready
from cluster.node.core.single_node import ROUNDS_MAX, run_alone
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.lone_node import LoneNode
from tests.node.core.world import tallies


def record_calls(monkeypatch, method, then=lambda replica: None):
    """Return the list of the shards on whose replicas a method is called from now on."""
    shards, original = [], getattr(ShardReplica, method)

    def recorded(replica, *arguments):
        shards.append(replica.id)
        then(replica)
        return original(replica, *arguments)

    monkeypatch.setattr(ShardReplica, method, recorded)
    return shards


@pytest.mark.parametrize(("phase", "queue"), [("step", "ready"), ("apply", "to_apply"), ("housekeep", "untidy")])
def test_replicas_that_do_not_fit_into_a_time_slice_are_next(monkeypatch, phase, queue):
    node = LoneNode("n1", shards=4, step_slice_ms=10, apply_slice_ms=10)
    node.core.step(node.now_ms, 0)
    visited = record_calls(monkeypatch, phase, lambda replica: setattr(node, "now_ms", node.now_ms + 5))
    getattr(node.context.schedule, queue).update(dict.fromkeys([4, 2, 3, 0, 1]))

    for expected in ([4, 2], [3, 0], [1], []):
        assert node.core.goes_on == bool(expected)
        node.core.step(1_000, 0)
        node.core.apply(1_000)
        assert visited == expected
        visited.clear()


@pytest.mark.parametrize("phase", ["step", "apply", "handle"])
def test_an_exception_in_any_phase_halts_only_its_replica(monkeypatch, phase):
    world, client = tallies("a", nodes=1)
    core, shard = client.node.core, world.shard_of("a")
    core.context.containment.reporter = Mock()
    record_calls(monkeypatch, phase, lambda replica: replica.id != shard or replica.health.failed or {}["bug"])
    client.submit(Kind.SEND, "a", "add", {"amount": 1})
    world.run(5)

    assert [each.id for each in core.replicas.values() if each.health.failed] == [shard]
    assert (core.liveness.leads(shard), core.liveness.led_count) == (None, 2)


def test_only_an_exception_outside_storage_and_node_wide_state_is_contained():
    node = LoneNode()
    containment = node.context.containment
    containment.reporter = Mock()
    assert containment.admit(KeyError()) is containment.reporter
    for each, error in [(Containment(), KeyError()), (containment, StorageError("broken"))]:
        with pytest.raises(type(error)):
            each.admit(error)

    with pytest.raises(KeyError), containment.node_wide:
        raise KeyError
    with pytest.raises(IndexError):
        containment.admit(IndexError())
    with pytest.raises(KeyError):
        node.core.flush(node.now_ms)


def test_a_node_lists_no_leadership_while_a_write_has_been_pending_for_over_an_election_timeout():
    node = LoneNode("n1", nodes=1)
    core = node.core
    core.campaign_if_alone(node.now_ms)
    for _ in range(2):
        core.step(node.now_ms, 0)
        core.on_persisted(core.written, node.now_ms)
    assert [change[::2] for change in core.leader_changes] == [(shard, "n1") for shard in range(3)]

    node.revise()
    core.flush(node.now_ms)
    for after_ms, led in [(1_000, 3), (1_001, 0)]:
        core.rounds.beat(node.now_ms + after_ms)
        assert (core.liveness.led_count, core.disk.hangs) == (led, not led)

    core.on_persisted(core.written, node.now_ms)
    core.rounds.beat(node.now_ms + 1_002)
    assert core.liveness.led_count == 3


WAKE_UPS = {
    "lease": lambda node: node.context.usage.wanting.update(tally=None),
    "compilation": lambda node: node.core.programs.compilations.want(b"code"),
    "unlisted code": lambda node: node.core.metadata.unlisted.doubted.add(("tally", b"code")),
    "files": lambda node: setattr(node.core.files, "has_news", True),
    "scheduler": lambda node: node.context.scheduler.notified.update({1: None}),
    "read round": lambda node: setattr(node.context.turn, "round_needed", True),
    "metadata": LoneNode.revise,
    "analysis": lambda node: node.core.code.on_analysed(b"code", node.now_ms),
    "disconnection": lambda node: node.network.on_disconnected("n2", False, node.now_ms),
    "closed stream": lambda node: node.core.clients.close_stream(1),
    "full disk": lambda node: node.core.disk.set_room("full", node.now_ms),
    "room for entries": lambda node: node.core.disk.take_entries(1, node.now_ms),
    "presence": lambda node: node.submit(node.streams.open(), node.build(1, Kind.PRESENT)),
    "live query": lambda node: node.submit(node.streams.open(), node.build(1, Kind.WATCH, key="")),
    "unknown leader": lambda node: node.core.clients.routes.locate(1),
    "local reply": lambda node: node.streams.reply(node.streams.open(Mock()), Reply(1)),
    "group deltas": lambda node: node.respond("n2", -1),
}


@pytest.mark.parametrize("cause", WAKE_UPS.values(), ids=WAKE_UPS)
def test_new_work_calls_for_a_turn(cause):
    node = LoneNode("n1", shards=1)
    node.core.step(node.now_ms, 0)
    node.core.apply(node.now_ms)
    assert (node.core.busy, node.core.calls_for_turn) == (False, False)

    cause(node)
    node.core.apply(node.now_ms)
    assert node.core.calls_for_turn


def test_a_checkpoint_in_slices_saves_each_changed_document_of_its_shard_once():
    world, client = tallies(*"abcdefgh", nodes=1)
    core, shard = client.node.core, world.shard_of("a")
    unsaved = {each.id: len(each.cache.unsaved) for each in core.replicas.values()}
    core.context.clock = count(step=core.context.apply_slice_ms / 2).__next__

    slices = list(core.replica_set.save_in_slices(shard))
    assert slices == [2] * (unsaved[shard] // 2) + [unsaved[shard] % 2]
    assert {each.id: len(each.cache.unsaved) for each in core.replicas.values()} == unsaved | {shard: 0}
    assert core.replica_set.save_records(None) == sum(unsaved.values()) - unsaved[shard] > 0
    assert list(core.replica_set.save_in_slices(None)) == [0]


def test_slowed_documents_have_their_timers_rechecked_in_slices(monkeypatch):
    node = LoneNode("n1")
    look_at = Mock()
    monkeypatch.setattr(node.context.schedule, "look_at", look_at)
    node.context.clock = count(step=node.context.apply_slice_ms / 2).__next__
    node.core.rounds.slow_documents(0.25)
    assert {each.proposer.clock.speed for each in node.core.replicas.values()} == {0.25}

    for checked in (2, 3, 3):
        node.core.rounds.beat(node.now_ms)
        assert look_at.call_count == checked


@pytest.mark.parametrize(("goes_on", "expired", "rounds"), [(False, False, 1), (True, True, 1), (True, False, ROUNDS_MAX)])
def test_a_single_node_holds_the_output_of_a_bounded_number_of_rounds(goes_on, expired, rounds):
    core, write = Mock(goes_on=goes_on, needs_sync=False), Mock()
    held, needs_sync = run_alone(core, lambda step: Ready(frames=["frame"], deliveries=["reply"]), int, write, lambda: expired)
    assert (held.frames, held.deliveries) == (["frame"] * 3 * rounds, ["reply"] * 3 * rounds)
    assert (needs_sync, write.called) == (False, False)


@pytest.mark.parametrize(("phase", "method"), [("step", "step"), ("apply", "apply"), ("sync", "handle"), ("check", "set_room")])
def test_the_writes_that_precede_the_work_of_a_failing_replica_are_kept(monkeypatch, phase, method):
    node = LoneNode("n1", nodes=1, shards=1)
    core, context = node.core, node.context
    core.campaign_if_alone(node.now_ms)
    earlier = [each for each in core.step(node.now_ms, 0).batch.operations if keys.shard_of(*each[:2]) == 0]
    context.containment.reporter = Mock()
    record_calls(monkeypatch, method, lambda replica: replica.health.failed or {}["bug"])
    context.schedule.ready, context.schedule.to_apply = {1: None}, {1: None}
    context.turn.complete = 0
    context.turn.batch.operations += earlier

    output = {
        "step": lambda: core.step(node.now_ms, 0),
        "apply": lambda: core.apply(node.now_ms),
        "sync": lambda: core.on_persisted(core.written, node.now_ms),
        "check": lambda: core.disk.set_room("full", node.now_ms) or core.flush(node.now_ms),
    }[phase]()
    assert core.replicas[1].health.failed
    assert output.batch.operations[: len(earlier)] == earlier != []


def test_the_first_turn_restores_the_lead_of_cluster_time():
    engine, batch = MemoryEngine(), Batch()
    node_metadata.remember_cluster_ahead(batch, 5_000)
    engine.write(batch)
    node = LoneNode(engine=engine)
    node.core.step(node.now_ms, 70_000)
    assert node.context.cluster_time.read(node.now_ms) == 75_000


def test_a_task_runs_at_its_deadline_and_one_that_was_not_woken_is_reported():
    node = LoneNode()
    core, task = node.core, Mock(busy=False, deadline_ms=node.now_ms + 7)
    core.tasks.before += (task,)
    core.tasks.all += (task,)
    core.step(node.now_ms, 0)
    assert core.deadline_ms == task.deadline_ms

    for after_ms, ticks in [(6, 1), (7, 2)]:
        core.step(node.now_ms + after_ms, after_ms)
        core.tasks.check()
        assert task.tick.call_count == ticks

    core.tasks.check()
    for work in ({"busy": True}, {"busy": False, "deadline_ms": 0}):
        task.configure_mock(**work)
        with pytest.raises(AssertionError, match="not woken"):
            core.tasks.check()


def test_applying_charges_each_shard_its_own_time_and_marks_it_for_housekeeping(monkeypatch):
    node = LoneNode("n1", apply_slice_ms=50)
    record_calls(monkeypatch, "apply", lambda replica: setattr(node, "now_ms", node.now_ms + replica.id))
    monkeypatch.setattr(node.core.replica_set.placement, "ran", (charged := {}).__setitem__)
    node.context.schedule.moved.clear()
    node.context.schedule.to_apply.update({2: None, 1: None})
    node.core.apply(node.now_ms)
    assert (charged, list(node.context.schedule.moved)) == ({2: 2, 1: 1}, [2, 1])


def test_tasks_run_before_and_after_the_replicas_only_in_a_turn_that_may_have_work_for_them():
    node, calls = LoneNode(), Mock()
    core, heartbeats, housekeeping = node.core, node.network.heartbeats, node.core.tasks.housekeeping
    core.step(node.now_ms, 0)
    core.tasks.before, core.tasks.after = (calls.before,), (calls.after,)

    for woken, round_ms, housekeeping_ms in [(False, 1, 1), (True, 1, 1), (False, 0, 1), (False, 1, 0)]:
        core.tasks.poll()
        calls.reset_mock()
        node.context.schedule.tasks_due = woken
        heartbeats.due_ms, housekeeping.due_ms = node.now_ms + round_ms, node.now_ms + housekeeping_ms
        core.step(node.now_ms, 0)
        runs = woken or 0 in (round_ms, housekeeping_ms)
        assert [name for name, _, _ in calls.mock_calls] == ["before.tick", "after.tick"] * runs


@pytest.mark.parametrize(
    ("nodes", "due_in_ms", "greeting", "reads", "sent"),
    [
        (3, 1, False, False, []),
        (3, 1, True, False, ["greet"]),
        (3, 0, True, False, ["beat"]),
        (3, 1, False, True, ["beat"]),
        (9, 1, False, False, []),
        (9, 0, False, False, ["beat"]),
        (9, 1, False, True, ["beat_for_reads"]),
    ],
)
def test_a_turn_sends_the_smallest_round_that_is_needed(nodes, due_in_ms, greeting, reads, sent):
    node = LoneNode(nodes=nodes)
    node.core.rounds = Mock()
    node.network.heartbeats.due_ms, node.network.heartbeats.greeting_due = node.now_ms + due_in_ms, greeting
    node.context.turn.round_needed = reads
    node.core.step(node.now_ms, 0)
    assert [name for name, _, _ in node.core.rounds.mock_calls] == sent


def test_each_turn_sets_the_time_and_drops_unused_code_and_only_a_jump_of_the_clock_rearms_alarms(monkeypatch):
    node = LoneNode()
    node.core.programs = Mock()
    node.core.step(node.now_ms, 50_000)
    monkeypatch.setattr(node.context.schedule, "wall_clock_set", rearm := Mock())

    for after_ms, wall_ms, jumps in [(1, 50_001, 0), (2, 90_000, 1)]:
        node.core.step(node.now_ms + after_ms, wall_ms)
        assert (node.core.now_ms, rearm.call_count) == (node.now_ms + after_ms, jumps)
    node.core.submit(node.streams.open(), [], node.now_ms + 3)
    assert (node.core.now_ms, node.core.programs.drop_unused.call_count) == (node.now_ms + 3, 3)


@pytest.mark.parametrize(("no_room", "budget", "applied"), [("", 0, [1, 2]), ("full", 1, [1, 2]), ("full", 0, [2])])
def test_a_full_disk_without_a_budget_applies_only_the_entries_of_shards_in_use(monkeypatch, no_room, budget, applied):
    node = LoneNode("n1")
    monkeypatch.setattr(ShardReplica, "is_used", property(lambda replica: replica.id == 2))
    visited = record_calls(monkeypatch, "apply")
    node.core.disk.no_room, node.network.inbox.entries_bytes = no_room, budget
    node.context.schedule.to_apply = {1: None, 2: None}
    node.core.apply(node.now_ms)
    assert visited == applied


@pytest.mark.parametrize(("unfinished", "refused_ms"), [(False, 0), (True, 9_000)])
def test_applying_reports_its_cost_the_time_of_the_shard_and_finished_deliveries(unfinished, refused_ms):
    node, replica = LoneNode(), Mock(applied=4, time_ms=7_000, sessions_refused_ms=refused_ms)
    core, context = node.core, node.context
    core.replicas[1], context.schedule.to_apply, replica.fanout.unfinished = replica, {1: None}, unfinished
    core.replica_changed, context.schedule.size_next_batch = Mock(), Mock()
    context.traces, context.cluster_time = Mock(), Mock()
    expired = []

    def apply(now_ms, turn, is_expired, clock):
        replica.applied = 7
        for spent_ms in (context.apply_slice_ms - 1, context.apply_slice_ms):
            node.now_ms = now_ms + spent_ms
            expired.append(is_expired())

    replica.apply = apply
    core.apply(1_000)
    assert (expired, context.traces.sent_to_viewers.called) == ([False, True], not unfinished)
    context.schedule.size_next_batch.assert_called_once_with(replica, 3, context.apply_slice_ms, 1_000)
    assert context.cluster_time.mock_calls == [call.raise_to(7_000, 1_000), *[call.sessions_refused(9_000, 1_000)] * unfinished]
    core.replica_changed.assert_called_once_with(replica, 1_000)


@pytest.mark.parametrize(("resting", "traced"), [(False, True), (True, False)])
def test_a_sync_is_traced_and_takes_the_fast_path_only_for_a_resting_replica(resting, traced):
    node = LoneNode("n1", nodes=1, shards=1)
    core, context, calls = node.core, node.context, Mock()
    core.campaign_if_alone(node.now_ms)
    core.flush(node.now_ms)
    assert core.needs_sync
    for shard in core.replicas:
        core.replicas[shard] = Mock(resting=resting)
    core.replica_changed, context.schedule.look_at_resting, context.traces = calls.changed, calls.rested, Mock(logged=traced)

    core.on_persisted(core.written, node.now_ms)
    assert {name for name, _, _ in calls.mock_calls} == {"rested" if resting else "changed"}
    assert (context.traces.record_stored.called, core.needs_sync) == (traced, False)


def test_a_replica_with_peers_waits_for_their_leader_instead_of_campaigning_at_once(monkeypatch):
    node = LoneNode("n1")
    handled = record_calls(monkeypatch, "handle")
    node.core.campaign_if_alone(node.now_ms)
    assert handled == []


def test_notifications_are_consumed_by_the_turn_that_they_wake():
    node = LoneNode("n1", shards=1)
    node.core.step(node.now_ms, 0)
    node.context.scheduler.notified.update({1: None, 7: None})
    node.core.files.has_news = True
    node.core.flush(node.now_ms)
    assert (list(node.context.schedule.ready), len(node.context.scheduler.notified), node.core.files.has_news) == (
        [1],
        0,
        False,
    )


@pytest.mark.parametrize(("excess_bytes", "log_due", "woken"), [(0, False, False), (1, False, True), (0, True, True)])
def test_an_overrun_of_the_cache_or_the_log_wakes_the_tasks(excess_bytes, log_due, woken):
    node = LoneNode()
    node.context.cache_budget, node.core.tasks.log_budget = (
        Mock(used_bytes=9 + excess_bytes, loads={}, overrun_bytes=9),
        Mock(is_due=log_due),
    )
    node.context.schedule.tasks_due = False
    node.core.apply(node.now_ms)
    assert node.context.schedule.tasks_due == woken


INPUTS = {
    "output": lambda node: node.context.turn.send_now("n2", "item"),
    "news of peers": lambda node: setattr(node.core, "liveness", Mock(has_news=True)),
    "due round": lambda node: setattr(node.network.heartbeats, "due_ms", node.now_ms),
    "fence of a peer": lambda node: setattr(node.network.heartbeats, "fenced", "wiped"),
    "fence of a recovery": lambda node: setattr(node.core.metadata_sync, "fenced", "missed"),
    "ready replica": lambda node: node.context.schedule.ready.update({1: None}),
    "reply": lambda node: setattr(node.core, "clients", Mock()),
}


@pytest.mark.parametrize("cause", INPUTS.values(), ids=INPUTS)
def test_input_that_wakes_no_task_still_calls_for_a_turn(cause):
    node = LoneNode()
    node.core.step(node.now_ms, 0)
    assert (node.core.busy, node.core.calls_for_turn) == (False, False)
    cause(node)
    assert node.core.calls_for_turn


def test_a_checkpoint_in_slices_skips_what_changes_between_its_slices():
    node, replicas = LoneNode(), {}
    for shard in range(1, 6):
        replica = replicas[shard] = Mock(id=shard, health=Mock(damaged="", failed=""))
        unsaved = replica.cache.unsaved = {name: name for name in "abc"}
        replica.cache.save.side_effect = lambda name, batch, unsaved=unsaved: unsaved.pop(name)
    node.core.replicas.update(replicas)
    node.context.clock = count(step=node.context.apply_slice_ms).__next__
    slices = node.core.replica_set.save_in_slices(None)

    assert next(slices) == 1
    del node.core.replicas[1], node.core.replicas[2], replicas[5].cache.unsaved["c"]
    replicas[3].health.damaged, replicas[4].health.failed = "rot", "bug"
    assert next(slices) == 1
    del replicas[5].cache.unsaved["b"]
    assert next(slices) == 0
    assert [each.cache.save.call_count for each in replicas.values()] == [1, 0, 0, 0, 1]
