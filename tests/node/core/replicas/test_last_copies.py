"""Tests that a recovery never silently replaces or discards the last copy of acknowledged commands."""

import json
import sys
from dataclasses import replace
from itertools import count

import pytest

from chaos.sim.bare_admin import run_command
from cluster.errors import ApplyHalted, ArchiveDamaged, NothingSurvives, StaleConfiguration
from cluster.foundation.session.operations import Kind
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import LOGS, BaseName
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import Origin
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.sources import Sources
from cluster.shard.recovery.surveys import ArchivedHistory, LoggedSplit, ShardStart
from tests.counting import without_collections
from tests.node.core.archiving.store import add, ask, shard_of, started
from tests.node.core.recoveries import command, recover
from tests.node.core.replicas.surveys import HALF, LOST, WHOLE_IN_ARCHIVE, replica, survey


def test_a_range_is_not_forfeited_while_a_recovered_shard_has_yet_to_split_it_off():
    recovered, between = replica(1, 23, ("n1",), HASH_SPACE, fork=21), replica(3, 50, ("n1",), HALF)
    recovered = replace(recovered, splits=(LoggedSplit(HALF, 22, 1), LoggedSplit(HALF // 2, 20, 0)))
    with pytest.raises(StaleConfiguration, match="shard 1 still holds the documents of shard 2"):
        plan_recovery([survey(recovered, between, more=[ShardStart(3, HALF // 2, True)])], LOST)


@pytest.mark.parametrize("fault", [{"unwell": "out of memory", "halted_at": 19}, {"unwell": "checksum mismatch"}])
def test_a_plan_does_not_wait_for_the_split_of_a_stuck_parent(fault):
    parent, between = replica(1, 23, ("n1",), HASH_SPACE, fork=21), replica(3, 50, ("n1",), HALF)
    parent = replace(parent, splits=(LoggedSplit(HALF, 22, 1), LoggedSplit(HALF // 2, 20, 0)), **fault)
    with pytest.raises(ApplyHalted, match="shard 2 cannot be recovered yet, because shard 1 has halted on n1"):
        plan_recovery([survey(parent, between, more=[ShardStart(3, HALF // 2, True)])], LOST)


def test_a_later_round_does_not_wait_for_the_split_of_a_corrupt_parent():
    first = plan_recovery([survey(replica(1, 20, ("n1", "n2", "n3"), HASH_SPACE))], LOST)
    agreed = tuple(each.continuation for each in first.shards)
    parent = replace(replica(1, 23, ("n1",), HASH_SPACE, fork=21), splits=(LoggedSplit(HALF, 21, 0),), unwell="bad checksum")
    later = replace(survey(parent), barred=LOST, removed=LOST, agreed=agreed)
    with pytest.raises(ApplyHalted, match="because shard 1 has halted on n1"):
        plan_recovery([later], LOST, continued=frozenset({1, 2}))


def test_the_archive_does_not_replace_the_last_copy_of_a_shard_that_was_not_named():
    before_split = replica(1, 20, ("n1", "n2", "n3"), HASH_SPACE)
    plan = plan_recovery([survey(before_split)], LOST, frozenset({1}), [replace(WHOLE_IN_ARCHIVE[0], end=HALF)])
    assert [each.origin for each in plan.shards] == [Origin.SURVIVOR, Origin.PARENT]


def test_a_shard_without_a_history_of_its_own_comes_from_the_archive_of_its_parent():
    plan = plan_recovery([survey()], LOST, archived=WHOLE_IN_ARCHIVE)
    assert [(each.start, each.end, each.archived.shard) for each in plan.shards] == [(0, HALF, 1), (HALF, HASH_SPACE, 1)]
    assert plan.dead == ()


@pytest.mark.parametrize("only", [(), (1,)])
def test_a_range_is_not_forfeited_while_an_outdated_replica_has_it(only):
    voters = ("n1", "n2", "n3", "n4", "n5")
    lost = LOST | {"n5"}
    newer = replace(survey(replica(1, 30, voters, HALF)), known=lost)
    older = replace(newer, node="n4", replicas=(replica(1, 20, voters, HASH_SPACE),))
    with pytest.raises(NothingSurvives, match=r"only copy of shard 2 is on n4.*give it up, stop n4.* n2,n3,n4,n5 ") as refusal:
        plan_recovery([newer, older], lost, frozenset(only))
    assert "stop n1" not in refusal.value.message, "no recovery is possible without the only copy of the system shard"


@pytest.mark.parametrize("only", [(), (1,)])
def test_an_outdated_replica_is_not_deleted_while_it_has_more_of_a_range_than_the_archive(only):
    voters = ("n1", "n2", "n3", "n4", "n5")
    lost = LOST | {"n5"}
    newer = replace(survey(replica(1, 600, voters, HALF)), known=lost)
    older = replace(newer, node="n4", replicas=(replica(0, 8, ("n1",), 0), replica(1, 500, voters, HASH_SPACE)))
    with pytest.raises(NothingSurvives, match=r"newest copy of shard 2 is on n4.*keep it.*stop n1.*give it up, stop n4"):
        plan_recovery([newer, older], lost, frozenset(only), WHOLE_IN_ARCHIVE)
    plan = plan_recovery([newer, older], lost, frozenset(only), [replace(WHOLE_IN_ARCHIVE[0], last_index=500)])
    assert plan.shards[0].rebuilt == ("n4",)


def test_the_index_of_a_child_is_not_compared_with_that_of_its_parent():
    """The survivor has not applied the split, and its log goes on for longer than that of the child."""
    parent = replica(1, 200, ("n1", "n2", "n3"), HASH_SPACE)
    archived = [ArchivedHistory(2, HALF, HASH_SPACE, 0, 1 << 62, 1, 170, 0, True)]
    child = plan_recovery([survey(parent)], LOST, archived=archived).shards[1]
    assert (child.origin, child.kept) == (Origin.ARCHIVE, (0, 170))


def test_a_child_that_is_split_off_again_has_a_warning_if_the_archive_has_later_entries_of_it():
    parent = replica(1, 20, ("n1", "n2", "n3"), HASH_SPACE)
    after_gap = ArchivedHistory(2, HALF, HASH_SPACE, 0, 31, 1, 500, 0, False)
    child = plan_recovery([survey(parent)], LOST, archived=[after_gap]).shards[1]
    assert (child.origin, child.caution) == (Origin.PARENT, "the archive has entries up to 500, but they cannot be used")


def test_the_plan_says_that_the_archive_replaces_the_history_of_a_survivor():
    outdated = replica(1, 20, ("n1", "n2", "n3"), HALF)
    replaced, loaded = plan_recovery([survey(outdated)], LOST, archived=WHOLE_IN_ARCHIVE).shards
    assert "the command history on n1 is deleted" in replaced.caution
    assert "command history" not in loaded.caution


def reserve(last, **changes):
    """A reserve of shard 1 from before its split."""
    return replace(replica(1, last, ("n1", "n2", "n3"), HASH_SPACE), detached=True, stopped=True, **changes)


@pytest.mark.parametrize("source", ["second copy", "archived log", "archived base"])
@pytest.mark.parametrize(("term", "is_named"), [(5, False), (1_000_005, True)])
def test_a_longer_log_does_not_supply_corrupt_entries_that_may_be_in_a_later_timeline(source, term, is_named):
    corrupt = reserve(9, damaged_through=30, term=term)
    if source == "second copy":
        plan = plan_recovery([replace(survey(reserve(80, term=term)), other_copies=(corrupt,))], LOST)
    else:
        first = 1 if source == "archived log" else 50
        plan = plan_recovery(
            [survey(corrupt)], LOST, archived=[replace(WHOLE_IN_ARCHIVE[0], first_index=first, point=first - 1)]
        )
    assert ("its entries 10 to 30 are deleted" in plan.shards[0].caution) == is_named


@pytest.mark.parametrize("voters", [("n1",), ("n1", "n2", "n3")], ids=["parent with a quorum", "parent without"])
def test_a_child_continues_from_a_retired_copy_of_its_parent_unless_the_archive_has_as_much(voters):
    surveys = [replace(survey(replica(1, 30, voters, HALF, fork=21)), other_copies=(reserve(20),))]
    for only in ((), (2,)):
        child = plan_recovery(surveys, LOST, frozenset(only)).shards[-1]
        assert (child.shard, child.origin, child.reserve_of, child.kept) == (2, Origin.RESERVE, 1, (0, 20))
    for last, origin in ((19, Origin.RESERVE), (20, Origin.ARCHIVE)):
        child = plan_recovery(surveys, LOST, archived=[replace(WHOLE_IN_ARCHIVE[0], last_index=last)]).shards[-1]
        assert (child.origin, child.forfeited) == (origin, ())


def test_a_corrupt_retired_copy_with_more_of_a_child_than_the_archive_is_reported():
    surveys = [replace(survey(replica(1, 30, ("n1",), HALF, fork=21)), other_copies=(reserve(20, unwell="bad checksum"),))]
    for archived in ([], [replace(WHOLE_IN_ARCHIVE[0], last_index=19)]):
        (child,) = plan_recovery(surveys, LOST, archived=archived).shards
        assert child.forfeited == ("n1",)
        assert "n1 has entries of shard 1 up to 20, but cannot serve (bad checksum)" in child.caution


def test_entries_after_a_corrupt_fork_entry_are_named():
    source = survey(reserve(20, timeline=1))
    other = replace(source, node="n4", replicas=(reserve(9, damaged_through=30),))
    assert "n4 is corrupt: its entries 10 to 30 are deleted" in plan_recovery([source, other], LOST).shards[0].caution


def test_each_copy_with_more_than_the_source_is_named_once():
    source = survey(reserve(20))
    halted, corrupt = reserve(21, unwell="halted", halted_at=15), reserve(900, unwell="bad checksum", timeline=1)
    other = replace(source, node="n4", replicas=(halted,), other_copies=(corrupt,))
    caution = plan_recovery([source, other], LOST).shards[0].caution
    assert [caution.count(f"n4 has entries up to {last},") for last in (21, 900)] == [1, 1]


def test_a_corrupt_replica_next_to_a_better_retired_copy_still_counts_toward_its_quorum():
    corrupt = replace(replica(1, 30, ("n1",), HASH_SPACE, fork=21), unwell="bad checksum")
    surveys = [replace(survey(reserve(20)), other_copies=(corrupt,))]
    assert Sources(surveys, LOST, []).has_quorum(1)


def test_of_two_equal_logs_the_one_with_the_whole_history_is_the_source():
    voters, lost = ("n1", "n2", "n3", "n4", "n5"), LOST | {"n5"}
    whole = replace(survey(replica(1, 30, voters, HALF)), known=lost)
    partial = replace(whole, node="n4", replicas=(replace(whole.replicas[1], history_gap=(0, 20)),))
    assert plan_recovery([whole, partial], lost).shards[0].source == "n1"


@pytest.mark.parametrize(
    ("applied", "gap", "is_named"),
    [(29, (0, 0), True), (29, (15, 25), True), (29, (0, 15), True), (29, (10, 20), False), (10, (0, 0), False)],
)
def test_an_older_copy_is_named_if_it_has_history_that_the_source_lacks(applied, gap, is_named):
    voters, lost = ("n1", "n2", "n3", "n4", "n5"), LOST | {"n5"}
    older = replace(survey(replace(replica(1, 29, voters, HALF), applied=applied, history_gap=gap)), known=lost)
    newer = replace(older, node="n4", replicas=(replace(replica(1, 30, voters, HALF), history_gap=(10, 20)),))
    order = plan_recovery([older, newer], lost).shards[0]
    assert (order.source, order.forfeited) == ("n4", ("n1",) if is_named else ())
    assert ("n1 has command history that the source on n4 lacks (entries 11 to 20)" in order.caution) == is_named


def test_a_copy_of_the_system_shard_is_named_if_it_has_history_that_the_source_lacks():
    voters = ("n1", "n2", "n3", "n4")
    older = replace(survey(), replicas=(replace(replica(0, 29, voters, 0), applied=29),))
    newer = replace(older, node="n4", replicas=(replace(replica(0, 30, voters, 0), history_gap=(0, 20)),))
    assert plan_recovery([older, newer], LOST).shards[0].forfeited == ("n1",)


def test_the_plan_says_that_the_archive_replaces_the_history_in_a_parent_and_in_the_system_shard():
    voters = ("n1", "n2", "n3")
    outdated = replace(survey(), replicas=(replica(0, 9, voters, 0), replica(1, 20, voters, HASH_SPACE)))
    archived = [replace(WHOLE_IN_ARCHIVE[0], shard=0, end=0), replace(WHOLE_IN_ARCHIVE[0], shard=2, start=HALF)]
    plan = plan_recovery([outdated], LOST, archived=archived)
    assert [each.shard for each in plan.shards if "the command history on n1 is deleted" in each.caution] == [0, 2]


def test_a_later_plan_may_keep_a_lower_index_of_a_child_but_not_of_the_same_log():
    voters = ("n1", "n2", "n3")
    agreed = plan_recovery([survey(replica(1, 200, voters, HASH_SPACE))], LOST)
    split = plan_recovery([survey(replica(1, 202, ("n1",), HALF, fork=201), replica(2, 150, voters, HASH_SPACE))], LOST)
    split.check_within(agreed)
    for less in (survey(replica(1, 199, voters, HASH_SPACE)), survey(replica(1, 200, voters, HALF))):
        with pytest.raises(NothingSurvives, match="less data of shard"):
            plan_recovery([less], LOST).check_within(agreed)


@pytest.mark.slow
def test_planning_takes_a_number_of_calls_that_is_linear_in_the_shards():
    @without_collections()
    def calls(shards):
        """Every third shard has a survivor, is in the archive, or has no copy."""
        ranges = {shard: ((shard - 1) * 1000, shard * 1000 if shard < shards else HASH_SPACE) for shard in range(1, shards + 1)}
        held = [replica(shard, 5, ("n1", "n2", "n3"), end) for shard, (_, end) in ranges.items() if shard % 3 == 0]
        archived = [
            ArchivedHistory(shard, *owned, 0, 1 << 62, 1, 9, 0, True) for shard, owned in ranges.items() if shard % 3 == 1
        ]
        starts = tuple(ShardStart(shard, start, True) for shard, (start, _) in ranges.items())
        events = count()
        sys.setprofile(lambda *_: next(events))
        try:
            plan = plan_recovery([replace(survey(*held), starts=starts)], LOST, archived=archived)
            plan.check_within(plan)
        finally:
            sys.setprofile(None)
        return next(events)

    assert calls(300) < 5.5 * calls(60)


def with_an_unwell_survivor(*, archived):
    world, store, client = started()
    add(client, store, 5)
    store.run(500)
    store.away = not archived
    add(client, store, 20)
    store.run(1_000)
    for name in LOST:
        world.nodes[name].crash()
    world.run(500)
    survivor = world.nodes["n1"].core.replicas[shard_of(world)]
    survivor.health = survivor.health.after(HealthEvent.APPLY_FAILED, "cannot run the code")
    store.away = False
    return world, store


@pytest.mark.slow
def test_an_older_archive_does_not_replace_a_survivor_that_cannot_serve():
    world, store = with_an_unwell_survivor(archived=False)
    with pytest.raises(NothingSurvives, match="n1 has more of shard"):
        recover(world, *LOST, store=store)
    assert not world.nodes["n1"].core.context.barred


@pytest.mark.slow
def test_a_complete_archive_replaces_a_survivor_that_has_voted_and_cannot_serve():
    world, store = with_an_unwell_survivor(archived=True)
    recover(world, *LOST, store=store)
    store.run(500)
    assert sum(json.loads(ask(store, world.client("n1"), Kind.READ, "a").payload)["numbers"]) == 25


@pytest.mark.slow
def test_a_damaged_object_that_hides_newer_entries_stops_the_recovery():
    world, store, _ = started()
    store.run(1_000)
    world.cut_off("n1")
    store.run(2_500)
    add(world.client("n2"), store, 60)
    store.run(500)
    for name in LOST:
        world.nodes[name].crash()
    damaged = [
        name
        for name in store.names(LOGS)
        if any(
            part.shard == shard_of(world) and part.first <= part.last for part, _ in decode_log(name, store.objects[name], "")
        )
    ][-2]
    store.objects[damaged] = store.objects[damaged][:-5]
    world.run(500)
    with pytest.raises(ArchiveDamaged) as raised:
        recover(world, *LOST, store=store)
    assert raised.value.details["object"] == damaged
    assert not world.nodes["n1"].core.context.barred


@pytest.mark.slow
def test_unreadable_objects_at_the_end_stop_the_recovery_until_the_operator_skips_them():
    world, store, _ = started()
    store.run(1_000)
    world.cut_off("n1")
    store.run(2_500)
    older = set(store.names(LOGS))
    add(world.client("n2"), store, 5)
    store.run(500)
    for name in LOST:
        world.nodes[name].crash()
    world.run(500)

    def problems(**options):
        work = command(world, *LOST, store=store)
        run_command(work.plan(**options), world.run)
        return set(work.problems)

    old_base, new_base = (BaseName(shard_of(world), 0, point, "n2", 9, 1).end for point in (1, 1_000))
    store.objects[old_base] = b"damaged"
    assert problems() == {old_base}
    store.objects[new_base] = b"damaged"
    with pytest.raises(ArchiveDamaged, match="may have later entries"):
        problems()
    del store.objects[new_base]
    newest = set(store.names(LOGS)) - older
    store.objects.update({name: store.objects[name][:-5] for name in newest})
    with pytest.raises(ArchiveDamaged, match=r"may have later entries.*--skip-unreadable"):
        problems()
    assert problems(skip_unreadable=True) == {old_base, *newest}
