"""Tests for the precautions that a recovery takes before it changes a survivor."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.sim.bare_admin import BareClusterAccess, run_command
from cluster.errors import NothingSurvives, OutcomeUnknown, StorageFull
from cluster.tools.admin.recovery import RecoveryInterrupted
from cluster.tools.admin.recovery_safety import SafetyCopyFailed
from tests.node.core.recoveries import REASON, command, recover
from tests.node.core.replicas.losses import LOST, SHARD, without_majority


def test_nothing_is_fenced_while_one_survivor_cannot_save_and_retries_repeat_their_token(monkeypatch) -> None:
    async def full_on_n4(way, node, method, request):
        if method == "SaveSafetyCopy":
            if node.core.node == "n4":
                raise StorageFull("the disk is full")
            tokens.append(request["token"])
        return await answer(way, node, method, request)

    world, tokens, answer = without_majority(), [], BareClusterAccess._answer
    monkeypatch.setattr(BareClusterAccess, "_answer", full_on_n4)
    for _ in range(2):
        with pytest.raises(SafetyCopyFailed, match=r"^n4 "):
            recover(world, *LOST)
        world.run(1_000)
    assert not world.nodes["n1"].core.context.barred
    assert tokens[0] == tokens[1]


def test_a_loss_that_only_the_last_survey_shows_stops_the_recovery(monkeypatch) -> None:
    async def step(address, method, what, **fields):
        await real_step(address, method, what, **fields)
        steps.append(method)

    def newer_copy_after_recording(*arguments):
        plan = real_planned(*arguments)
        forfeited = ("n4",) if "RecordRecovery" in steps else ()
        return replace(plan, shards=tuple(replace(each, forfeited=forfeited) for each in plan.shards))

    world, steps = without_majority(), []
    work = command(world, *LOST)
    real_step, real_planned = work._step, work._build_plan
    monkeypatch.setattr(work, "_step", step)
    monkeypatch.setattr(work, "_build_plan", newer_copy_after_recording)
    plan = run_command(work.plan(), world.run)
    with pytest.raises(RecoveryInterrupted) as stopped:
        run_command(work.carry_out(plan, REASON, lambda step: None), world.run)
    assert stopped.value.reason == NothingSurvives.reason
    assert not world.nodes["n1"].core.replicas[SHARD].serves


def test_a_fence_whose_response_is_lost_counts_as_an_interruption(monkeypatch) -> None:
    async def silent_after_fence(way, node, method, request):
        response = await answer(way, node, method, request)
        if method == "BarNodes":
            raise OutcomeUnknown("no response in time")
        return response

    world, answer = without_majority(), BareClusterAccess._answer
    monkeypatch.setattr(BareClusterAccess, "_answer", silent_after_fence)
    with pytest.raises(RecoveryInterrupted) as stopped:
        recover(world, *LOST)
    assert "may have begun" in stopped.value.state
    assert world.nodes["n1"].core.context.barred
