"""Tests that checkers and actors report no false positives for a correct cluster, whichever faults the seed selects."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from chaos.checkers import flows
from chaos.checkers.history import Name
from chaos.checkers.old_history import OldHistory
from chaos.checkers.violation import Violation
from chaos.plans.faults import ClockJump, ReadsFail
from chaos.plans.operations import ScheduledOperation
from chaos.sim.convergence import converge
from chaos.sim.counted_work import _WorkBoundPhase, count_work
from chaos.sim.feed_consumer import FeedConsumer
from chaos.sim.lone_node import LoneNode
from chaos.sim.node import SimulatedNode
from chaos.sim.restoring import restore_archive
from chaos.sim.store import ArchivePlan
from chaos.sim.world import World
from cluster.documents.deploy.bundle import code_hash
from cluster.errors import HistoryTrimmed
from cluster.foundation.access import Access
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SYSTEM_SHARD, DocumentId, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.snapshot.history import HistoryPuller
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.chaos.sim.scenarios import cluster, make_leader

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SHARD = ShardId(1)


def leader_without(world: World, name: Name) -> SimulatedNode:
    """The leader, when the work is done and a document has left its memory."""
    world.run_until(world.now_ms + 3_000.0)
    leader = next(node for node in world.running() if node.core.replicas[SHARD].serves)
    assert leader.core.replicas[SHARD].cache.peek(*name) is None
    return leader


def rot_at_leader(world: World, name: Name) -> None:
    """Let a record rot that nobody reads any more."""
    leader = leader_without(world, name)
    key = keys.checkpoint(keys.checkpoints_prefix(SHARD, leader.core.replicas[SHARD].cache.generation), DocumentId(*name))
    value = leader.disk.peek(Family.RECORDS, key)
    assert value is not None
    leader.disk.corrupt(Family.RECORDS, key, value[:-1] + bytes([value[-1] ^ 1]))
    converge(world)


def test_a_tally_is_counted_despite_a_corrupt_record_at_the_leader() -> None:
    with cluster(ScheduledOperation(0.0, 0, Kind.SEND, "article", "a", "views", b'{"by":3}')) as world:
        rot_at_leader(world, ("article", "a"))
        world.tallies.finished()
        world.tallies._acknowledged["article", "a"] = 4
        with pytest.raises(Violation, match="has 3 views, outside the range from 4 acknowledged"):
            world.tallies.finished()


def test_coins_are_counted_despite_a_corrupt_purse_at_the_leader() -> None:
    with cluster(ScheduledOperation(0.0, 0, Kind.CREATE, "purse", "p", "", b"{}")) as world:
        rot_at_leader(world, ("purse", "p"))
        world.sends.finished()
        world.sends._made[SHARD, 0, 0] = 1
        with pytest.raises(Violation, match="began with 1001, and now hold 1000"):
            world.sends.finished()


def test_the_copy_of_an_album_waits_for_a_leader_whose_reads_fail() -> None:
    name = ("album", "wall")
    with cluster(ScheduledOperation(0.0, 0, Kind.SEND, *name, "take_down", b'{"name":"none"}'), uploads=True) as world:
        leader = leader_without(world, name)
        assert world.uploading._record("wall") is not None
        world.injector.begin(ReadsFail(0.0, 1.0, leader.name, Family.RECORDS))
        assert world.uploading._record("wall") is None


def test_a_thaw_proceeds_without_a_node_whose_reads_fail() -> None:
    name = ("counter", "c")
    with cluster(ScheduledOperation(0.0, 0, Kind.CREATE, *name, "", b"{}")) as world:
        leader = leader_without(world, name)
        world.injector.begin(ReadsFail(0.0, 1.0, leader.name, Family.RECORDS))
        assert world.thaws._ask(*name).keys() == set(world.names) - {leader.name}


def test_a_run_waits_for_a_flow_whose_message_is_in_flight() -> None:
    """No alarm is set meanwhile, and after failures a leader pauses for seconds before it sends again."""
    order = b'{"number":1,"pause_ms":20,"failing":0,"mended_ms":1}'
    work = (
        ScheduledOperation(0.0, 0, Kind.CREATE, "errand", "f", "", b"{}"),
        ScheduledOperation(60.0, 0, Kind.SEND, "errand", "f", "go", order),
    )
    with cluster(*work) as world:
        assert world.run_until(world.now_ms + 1_000.0, lambda: bool(world.flows.behind()), 0.1)
        assert world.run_until(world.now_ms + 5_000.0, lambda: not world.flows.behind(), 0.1)
        world.flows.finished()
        assert world.marks["flows_ended"] == 1


def test_setting_clocks_back_is_not_reported_as_early_history_deletion() -> None:
    work = [ScheduledOperation(20.0 * n, 0, Kind.SEND, "ledger", "a", "append", b'{"number":%d}' % n) for n in range(1, 30)]
    with cluster(ScheduledOperation(0.0, 0, Kind.CREATE, "ledger", "a", "", b'{"first":0}'), *work, history_ms=100.0) as world:
        world.run_until(world.now_ms + 3_000.0)
        for name in world.names:
            world.injector.begin(ClockJump(0.0, 0.0, name, -60_000.0))
        OldHistory(world).finished()
        world.injector.jumped_from_ms = 0
        with pytest.raises(Violation, match="too early"):
            OldHistory(world).finished()


def test_a_link_into_an_oscillating_cycle_may_remain_pending() -> None:
    work = [ScheduledOperation(0.0, 0, Kind.CREATE, "echo", "e", "", b"{}")]
    for key, other in (("spin0", "spin1"), ("spin1", "spin0")):
        work.append(ScheduledOperation(0.0, 0, Kind.CREATE, "mirror", key, "", b"{}"))
        work.append(
            ScheduledOperation(0.0, 0, Kind.SEND, "mirror", key, "look", b'{"keys":["%s"],"spins":true}' % other.encode())
        )
        work.append(ScheduledOperation(50.0, 0, Kind.WATCH, "mirror", key))
    with cluster(*work, ScheduledOperation(9_000.0, 0, Kind.SEND, "echo", "e", "listen", b'{"near":"spin0"}')) as world:
        world.run_until(world.now_ms + 9_100.0)
        converge(world)
        world.links.finished()
        world.links._latest.clear()
        with pytest.raises(Violation, match="echo/e reads None"):
            world.links.finished()


def test_a_fork_waits_for_a_leader_that_has_not_received_its_code() -> None:
    """The source has new code in one shard. The leader of the other one does not reach that of the system shard."""
    name, second = ("errand", "f0"), code_hash(flows.second_version(flows.BUNDLE))
    with cluster(ScheduledOperation(0.0, 0, Kind.CREATE, *name, "", b"{}"), shards=2) as world:
        shard_of = world.splits.shard_map.shard_of
        world.run_until(world.now_ms + 500.0)
        deciding, forking, _ = world.names
        for shard, leader in (SYSTEM_SHARD, deciding), (shard_of(*name), deciding), (shard_of(*flows.FORK), forking):
            make_leader(world, shard, world.nodes[leader])
        for link in (deciding, forking), (forking, deciding):
            world.network.cut(link, 60_000.0)
        world.flows._deploy()
        world.after(0.0, "work", ScheduledOperation(0.0, world.names.index(deciding), Kind.WATCH, *name))
        fork = partial(world.operator_edits._fork_if, *name, lambda live: live.code_hash == second, flows.FORK[1])
        assert world.run_until(world.now_ms + 10_000.0, fork)
        assert world.run_until(world.now_ms + 10_000.0, lambda: flows.FORK in world.replicas.newest)


def test_history_pages_are_not_counted_at_a_new_leader_that_lacks_the_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HistoryPuller, "look_after", lambda *given: None)
    read_history = _WorkBoundPhase._read_history

    def after_a_snapshot_and_a_handover(club: _WorkBoundPhase) -> None:
        away.restart()
        replica = away.core.replicas[SHARD]
        assert world.run_until(world.now_ms + 5_000.0, lambda: replica.stored.lacking is not None)
        leader.ask(lambda core, now_ms: core.replica_set.changes.transfer(SHARD, away.name, now_ms))
        assert world.run_until(world.now_ms + 1_000.0, lambda: replica.serves)
        read_history(club)

    monkeypatch.setattr(_WorkBoundPhase, "_read_history", after_a_snapshot_and_a_handover)
    with cluster(work_counted=True) as world:
        leader = next(node for node in world.running() if node.core.replicas[SHARD].serves)
        away = next(node for node in world.running() if node is not leader)
        away.kill(1.0)
        count_work(world)


def test_a_survivor_with_a_log_gap_is_lost_only_once_it_has_a_base_after_the_gap(monkeypatch: pytest.MonkeyPatch) -> None:
    run_until = LoneNode.run_until

    def with_a_gap(node: LoneNode, what: str, holds: Callable[[], bool]) -> None:
        if what == "the archive is incomplete":
            replica = node.core.replicas[SHARD]
            assert replica.archive is not None
            stream, begun = node.driver.open_stream(lambda events: None), replica.applied
            for number in range(1, 21):
                replica.archive.release()  # each object that arrives makes the log wait for the archive again
                create = Operation(number, Kind.CREATE, "ledger", f"k{number}", "alice@acme", "", b'{"first":0}')
                node.driver.submit(stream, [create], [])
                node.run(1)
            assert replica.raft.snapshot.index > max(begun, replica.archive.archived.through)
        run_until(node, what, holds)

    monkeypatch.setattr(LoneNode, "run_until", with_a_gap)
    monkeypatch.setattr("chaos.sim.restoring._restore_earlier", lambda world: pytest.fail("the moment may be in the gap"))
    plan = ArchivePlan(ArchiveConfig(every_ms=1_000.0), 1.0, 0.0, (), restored=True, outlived=True, late=False)
    with cluster(archive=plan) as world:
        world.run_until(world.now_ms + 5_000.0)
        converge(world)
        restore_archive(world)
        assert world.marks["archive_lines_begun"] == world.marks["archives_restored"] == 1


@pytest.mark.parametrize("erased", [set(), {"gone"}])
def test_a_feed_may_be_told_to_start_over_only_once_after_an_erasure(erased):
    trimmed = Reply(1, failure=failure_of(HistoryTrimmed("start it over")))
    with cluster(ScheduledOperation(0.0, 0, Kind.CREATE, "score", "s0", "", b'{"name":"s0"}')) as world:
        world.live_pages.erased |= erased
        consumer = FeedConsumer(world)
        for _ in erased:
            consumer._answered(trimmed)
        with pytest.raises(Violation, match="HISTORY_TRIMMED"):
            consumer._answered(trimmed)


def test_the_feed_consumer_is_admitted_by_a_secure_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    create = ScheduledOperation(0.0, 0, Kind.CREATE, "score", "s0", "", b'{"name":"s0"}')
    with cluster(create, ScheduledOperation(100.0, 0, Kind.SEND, "score", "s0", "put", b'{"number":1}')) as world:
        monkeypatch.setattr(Access, "secure", True)
        FeedConsumer(world).begin()
        assert world.run_until(world.now_ms + 3_000.0, lambda: world.marks["feeds_told"] > 0)
