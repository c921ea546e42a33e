"""Tests that the phases after healing start from any state that the faults leave, and report no false positives."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest

from chaos.checkers.violation import Violation
from chaos.determinism.guard import sealed
from chaos.plans.faults import SAFETY_MS, ClockJump
from chaos.plans.operations import ScheduledOperation
from chaos.sim import overload
from chaos.sim.bounds import bounded
from chaos.sim.buggify import tiny_appends
from chaos.sim.convergence import converge
from chaos.sim.days import MembershipScenario, draw_story
from chaos.sim.failed_commands import FailedCommands
from chaos.sim.operator import OperatorTask
from chaos.sim.purges import INDEXED, Purges
from chaos.sim.randomness import Streams
from chaos.sim.restored_roles import RestoredRoles
from chaos.sim.run import run
from chaos.sim.scenario import Scenario, resized
from chaos.sim.steering import steer_pages
from chaos.sim.store import ArchivePlan
from chaos.sim.warm_up import warm_up
from chaos.sim.webhooks import Webhooks
from chaos.sim.world import World
from cluster.errors import OutcomeUnknown
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.peers.lanes import Lane
from cluster.shard.accounting.fair_shares import FairShareAccounting
from tests.chaos.sim.scenarios import SMALL, make_leader

pytestmark = pytest.mark.slow

LEDGER = ScheduledOperation(0.0, 0, Kind.CREATE, "ledger", "a", "", b'{"first":0}')


def scenario(*work: ScheduledOperation, nodes: int = 3, shards: int = 1, **more: Any) -> Scenario:
    """One without faults, whose clocks are right."""
    limits = replace(SMALL, nodes=nodes, shards=shards, drift=(1.0,) * nodes, skew_ms=(0.0,) * nodes)
    return replace(Scenario(1, limits, 2, (), work, sites=False), **more)


@contextmanager
def cluster(given: Scenario) -> Iterator[World]:
    """A cluster that has done its work."""
    with sealed(), bounded(given.bounds):
        world = World(given)
        warm_up(world)
        for each in given.work:
            world.after(each.at_ms, "work", each)
        world.run_until(world.now_ms + 1_000.0)
        yield world


@pytest.mark.extended
def test_settings_need_not_overtake_a_frame_delayed_on_a_slow_link() -> None:
    """Frames keep their order, so one that drew a long delay before healing holds up its lane. Idle replicas are equal."""
    with cluster(scenario(LEDGER)) as world:
        system, other, _ = world.running()
        make_leader(world, SYSTEM_SHARD, system)
        make_leader(world, ShardId(1), other)
        world.network.links[system.name, other.name].arrives_ms[Lane.RAFT] = world.now_ms + 3_000.0
        converge(world)
        world.space_settings.count()


@pytest.mark.extended
def test_a_survivor_need_not_archive_a_shard_to_which_it_was_only_invited() -> None:
    archive = ArchivePlan(ArchiveConfig(every_ms=30.0), 1.0, 0.0, (), restored=True, outlived=True, late=True)
    move = OperatorTask(SAFETY_MS - 5.0, 2, 0, 0, handover=False)
    outcome = run(scenario(LEDGER, nodes=4, shards=2, errands=(move,), archive=archive))
    assert not outcome.violation
    assert outcome.marks["archive_lines_begun"] == 1


@pytest.mark.extended
def test_setting_clocks_for_a_joining_node_is_not_reported_as_early_deletion() -> None:
    story = draw_story(Streams(1), MembershipScenario.REPLACE)
    assert story is not None
    work = [
        ScheduledOperation(500.0 + 20.0 * n, 0, Kind.SEND, "ledger", "a", "append", b'{"number":%d}' % n) for n in range(1, 30)
    ]
    faults = tuple(ClockJump(0.0, 0.0, name, 60_000.0) for name in ("n1", "n2", "n3"))
    outcome = run(scenario(LEDGER, *work, faults=faults, story=replace(story, begins_ms=3_000.0), history_ms=100.0))
    assert not outcome.violation
    assert outcome.marks["histories_cut"]


@pytest.mark.extended
def test_the_run_waits_for_the_write_after_a_long_idle_period() -> None:
    work = ScheduledOperation(0.0, 0, Kind.CREATE, "score", "s0", "", b'{"name":"s0"}')
    with cluster(scenario(work)) as world:
        world.watchers.begin()
        world.following.begin()
        world.run_until(world.now_ms + SAFETY_MS)
        world.watchers.rest_and_write()
        converge(world)
        assert [view["number"] for view in world.live_pages.documents().values()] == [1_000_000]


@pytest.mark.extended
def test_a_live_page_may_lose_the_document_that_the_operator_erases() -> None:
    work = ScheduledOperation(0.0, 0, Kind.CREATE, "score", "s0", "", b'{"name":"s0"}')
    with cluster(scenario(work)) as world:
        watcher = world.watchers.all[0]
        watcher.start()
        watcher.open_page("Scores")
        world.run_until(world.now_ms + 1_000.0)
        (page,) = world.live_pages.open
        Purges(world)._erase_indexed()

        page.known[INDEXED] = 2  # as if an update had fallen between the write and the erasure
        world.live_pages._compare(page, {}, None)
        world.live_pages.erased.clear()
        with pytest.raises(Violation, match=INDEXED):
            world.live_pages._compare(page, {}, None)


def test_pages_at_both_followers_are_steered() -> None:
    with cluster(scenario(LEDGER)) as world:
        steer_pages(world)
        converge(world)
        assert world.marks["pages_steered"] == 2


@pytest.mark.extended
def test_an_overloaded_leader_stays_busy_although_a_site_had_disabled_pipelining() -> None:
    limits = replace(resized(SMALL, 5), replication_factor=5, sync_ms=6.0, notice_after_ms=50.0, standby_delay_ms=10.0)
    with cluster(scenario(limits=limits, overload=True)) as world:
        for node in world.running():
            for replica in node.core.replicas.values():
                tiny_appends(node, replica, None)
        world.overload.come()
        assert world.marks["overloads_refused"]


def test_an_overloaded_leader_charges_the_light_user_only_for_its_own_messages(monkeypatch) -> None:
    light = (overload.SPACE, "small@sim")
    charge = FairShareAccounting.charge
    measured_ms = []

    def observed(shares, now_ms, took_ms, costs):
        charge(shares, now_ms, took_ms, costs)
        if light in costs and took_ms >= overload.WORK_MS:
            measured_ms.append(shares.measured_ms(*light))

    monkeypatch.setattr(FairShareAccounting, "charge", observed)
    with cluster(scenario(limits=replace(SMALL, commands_max=512), overload=True)) as world:
        world.overload.come()
    assert measured_ms, "the light user must share an entry with an expensive message"
    assert max(measured_ms) == pytest.approx(overload.CHEAP_MS, rel=0.1)


def test_failed_alarms_are_resolved_once_through_crashes_and_a_split() -> None:
    with cluster(scenario(LEDGER)) as world:
        FailedCommands(world).run()
        assert (world.marks["failures_resolved"], world.marks["shards_divided"]) == (1, 1)


def test_a_restore_revives_no_role_through_crashes() -> None:
    with cluster(scenario(LEDGER)) as world:
        RestoredRoles(world).run()
        assert world.marks["roles_restored"] == 1


@pytest.mark.parametrize("sessions_max", [2, 64])
def test_a_provider_redelivers_only_if_the_response_may_have_been_evicted(sessions_max: int, monkeypatch) -> None:
    answered = Webhooks._answered
    forgotten = Reply(1, failure=failure_of(OutcomeUnknown("evicted", key="forgotten")))
    lost = []

    def evicting(provider, sender, id, body, reply):
        if id == "event0" and body != b"refuse" and lost.count(body) < 2:  # both scheduled deliveries of the round
            lost.append(body)
            reply = forgotten
        answered(provider, sender, id, body, reply)

    monkeypatch.setattr(Webhooks, "_answered", evicting)
    with cluster(scenario(limits=replace(SMALL, sessions_max=sessions_max))) as world:
        if sessions_max == 2:
            Webhooks(world).run()
        else:
            with pytest.raises(Violation, match="event0"):
                Webhooks(world).run()
