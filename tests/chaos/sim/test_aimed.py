"""Tests the suite in which steps trigger faults, and its checkers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.checkers.polling import WAKEUPS_MAX
from chaos.plans.aimed import Action, AimedPlan, Trigger
from chaos.plans.operations import ScheduledOperation
from chaos.sim.aimed import steps
from chaos.sim.aimed.actions import Firing
from chaos.sim.aimed.draw import draw_aimed
from chaos.sim.bounds import Bound
from chaos.sim.days import steady_work
from chaos.sim.operator import OperatorTask
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, resized
from chaos.sim.shrink import Shrinker
from chaos.sim.store import ArchivePlan
from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.packing import Packer
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.node.core.snapshot.history import HistoryPuller
from cluster.shard.messages.ready import SnapshotClose
from cluster.shard.storage.engine import Batch, Family


def moving(*triggers: Trigger) -> Scenario:
    """A short run in which one replica moves, and needs a snapshot."""
    limits = resized(draw_aimed(2).limits, 4)
    limits = replace(limits, shards=1, every_entries=4, kept_entries=2, lagging_entries=2, checkpoints=True, restarted=False)
    plan, move = AimedPlan(("move",), triggers, 2_500.0), OperatorTask(1_500.0, 1, 0, 0, False)
    return Scenario(2, limits, 1, (), steady_work(1, 400.0), (move,), sites=False, aimed=plan)


def test_a_message_flag_is_a_separate_step() -> None:
    (frame,) = frames.pack_bulk([SnapshotClose(7, 1, 2, 1, False), SnapshotClose(8, 1, 2, 1, True)])
    found = [(step.name, step.shard) for step in steps.of_frame("sent", "n1", "n2", Lane.BULK, frame)]
    assert found == [("sent_snapshot_close", 7), ("sent_snapshot_close", 8), ("sent_snapshot_close_done", 8)]
    assert {name for name, _ in found} <= set(steps.STEPS)


def test_steps_are_unique_and_actions_are_implemented() -> None:
    assert len(set(steps.STEPS)) == len(steps.STEPS)
    assert {action.value for action in Action} <= vars(Firing).keys()


@pytest.mark.slow
def test_triggers_fire_only_at_the_chosen_occurrences() -> None:
    crash = Trigger("received_snapshot_chunk", Action.CRASH, times=2, lasts_ms=20.0)
    outcome = run(moving(crash, Trigger("sent_invite", Action.PAUSE, skips=1_000)))
    assert not outcome.violation
    assert (outcome.faults, outcome.marks[crash.mark], outcome.marks["moves_done"]) == ({"crash": 2}, 2, 1)


@pytest.mark.slow
@pytest.mark.extended
def test_a_gap_in_one_history_is_detected_and_shrunk_to_its_trigger(monkeypatch: pytest.MonkeyPatch) -> None:
    def count_as_complete(puller: HistoryPuller, node: str, now_ms: float) -> None:
        for search in puller._asking.values():
            if search.peer is not None and search.replica.members.node_of(search.peer) == node:
                search.replica.stored.lacking = None

    monkeypatch.setattr(HistoryPuller, "node_lost", count_as_complete)
    needed = Trigger("received_history_pull", Action.CRASH, lasts_ms=100.0)
    shrunk = Shrinker(moving(needed, Trigger("uploaded_base", Action.PAUSE)), runs_max=4).shrink()
    assert (shrunk.outcome.checker, shrunk.scenario.aimed.triggers) == ("copies", (needed,))


@pytest.mark.slow
@pytest.mark.extended
def test_data_that_a_move_leaves_behind_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    delete = Batch.delete_range
    monkeypatch.setattr(
        Batch, "delete_range", lambda batch, family, *keys: family is Family.HISTORY or delete(batch, family, *keys)
    )
    assert "still stores" in run(moving()).violation


@pytest.mark.slow
@pytest.mark.extended
def test_a_task_that_polls_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SplitExecutor, "_copy", lambda splits, shard, now_ms: setattr(splits, "_copies_due", True))
    assert "for a split" in run(replace(moving(), errands=(), splits_ms=(500.0,))).violation


@pytest.mark.slow
@pytest.mark.extended
def test_a_rate_limited_scan_polls_only_if_it_does_not_advance(monkeypatch: pytest.MonkeyPatch) -> None:
    config = ArchiveConfig(
        every_ms=100.0, cold_after_ms=400.0, cold_bytes_min=0, base_every_ms=400.0, base_bytes_per_second=200_000
    )
    archive = ArchivePlan(config, 1.0, 0.0, (), restored=False, outlived=False)
    one_at_a_time = Bound("node.core.archiving.packing", "READ_BYTES", 1)
    work = tuple(ScheduledOperation(0.0, 0, Kind.CREATE, "counter", f"c{each}", "", b"{}") for each in range(WAKEUPS_MAX + 20))
    scenario = replace(moving(), errands=(), work=work, archive=archive, bounds=(one_at_a_time,))
    assert not run(scenario).violation
    monkeypatch.setattr(Packer, "_read", lambda packer, search, now_ms: packer._bucket.charge(1_000, now_ms))
    assert "for Archiver" in run(scenario).violation


@pytest.mark.slow
@pytest.mark.extended
def test_a_request_that_is_retried_without_a_pause_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    def on_chunk(puller, replica, chunk, now_ms, turn) -> None:
        puller._pull(puller._searches[replica.id], now_ms, turn)

    monkeypatch.setattr(HistoryPuller, "on_chunk", on_chunk)
    scenario = moving()
    limits = replace(scenario.limits, sync_ms=0.0, snapshot_bytes_per_second=1 << 30)
    assert "repeated sent_history" in run(replace(scenario, limits=limits)).violation
