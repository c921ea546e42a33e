"""Tests for the recovery planner, on generated split histories with survivors and archives of random ages."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise
from random import Random
from typing import Any

import pytest

from cluster.errors import (
    ApplyHalted,
    InvalidRequest,
    NodeAlive,
    NothingSurvives,
    QuorumStands,
    StaleConfiguration,
    StorageFull,
)
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId, Term
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import Origin, RecoveryPlan
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.surveys import (
    ArchivedHistory,
    DocumentEntry,
    LoggedSplit,
    Survey,
)
from tests.seeds import first_seed
from tests.shard.recovery.surveys import (
    CHILD,
    CURRENT,
    LOST,
    MIDDLE,
    ONE_SPLIT,
    PARENT,
    Layout,
    live_parent,
    lost_child,
    reserve,
    survey,
    unsplit,
)

HISTORIES = 1_000


@dataclass
class Disaster:
    """final: the ranges after the last split. standing: those with a quorum.

    copies: node, shard and range of all other sources; the node is None for the archive.
    """

    final: Layout
    standing: Layout
    copies: list[tuple[NodeId | None, ShardId, int, int]]
    plan: RecoveryPlan


def layouts(random: Random) -> list[Layout]:
    """The ranges of all shards after each split. The position in the list is an age."""
    found: list[Layout] = [{ShardId(1): (0, HASH_SPACE)}]
    for at in random.sample(range(1, HASH_SPACE), random.randint(1, 5)):
        now = found[-1]
        parent, (start, end) = next(each for each in now.items() if each[1][0] < at < each[1][1])
        found.append({**now, parent: (start, at), ShardId(len(now) + 1): (at, end)})
    return found


def disaster(seed: int, stopped: Collection[str] = ()) -> Disaster | NothingSurvives:
    """stopped: further nodes that are lost."""
    random = Random(seed)
    history = layouts(random)
    newest = len(history) - 1
    standing = {shard: owned for shard, owned in history[newest].items() if random.random() < 0.25}
    surveys = [survey(node, history, newest, random.randint(0, newest), [*standing], (*CURRENT, LOST[0])) for node in CURRENT]
    copies, archived = [], []
    for number in range(random.randint(0, 3)):
        node, age = NodeId(f"stale{number}"), random.randint(0, newest)
        held = [shard for shard in history[age] if shard not in standing and random.random() < 0.5]
        stale = survey(node, history, age, random.randint(0, age), held, (node, *LOST[:2]))
        if random.random() < 0.3:
            system, *others = stale.replicas
            stale = replace(stale, replicas=(system, *[replace(each, detached=True, stopped=True) for each in others]))
        if node not in stopped:
            surveys.append(stale)
            copies += [(node, shard, *history[age][shard]) for shard in held]
    if random.random() < 0.5:
        age = random.randint(0, newest)
        for shard, (start, end) in history[age].items():
            archived.append(ArchivedHistory(shard, start, end, 0, LogIndex(1 << 62), Term(1), LogIndex(age + 1), 0, True))
            copies.append((None, shard, start, end))
    try:
        return Disaster(history[newest], standing, copies, plan_recovery(surveys, frozenset(LOST), archived=archived))
    except NothingSurvives as refusal:
        return refusal


def disasters() -> Iterator[tuple[int, Disaster]]:
    """Those that have a plan, each with its seed."""
    found = [(seed, disaster(seed)) for seed in range(first_seed(), first_seed() + HISTORIES)]
    planned = [(seed, made) for seed, made in found if isinstance(made, Disaster)]
    assert len(planned) > 0.9 * HISTORIES
    return iter(planned)


@pytest.mark.extended
def test_every_hash_gets_one_owner_under_an_id_of_its_own() -> None:
    origins = set()
    for seed, made in disasters():
        planned = [each for each in made.plan.shards if each.shard != SYSTEM_SHARD]
        origins |= {each.origin for each in planned}
        owners = [(each.start, each.end, each.shard) for each in planned]
        owners = sorted(owners + [(*owned, shard) for shard, owned in made.standing.items()])
        assert (owners[0][0], owners[-1][1]) == (0, HASH_SPACE), seed
        assert all(left[0] < left[1] == right[0] for left, right in pairwise(owners)), seed
        assert len({shard for *_, shard in owners}) == len(owners), seed
        assert all(made.final[shard][0] == start for start, _, shard in owners if shard in made.final), seed
    assert origins == set(Origin)


def test_a_plan_tiles_the_hash_space_with_sources_that_cover_their_ranges() -> None:
    for seed in range(first_seed(), first_seed() + 40):
        if isinstance(made := disaster(seed), Disaster):
            planned = [each for each in made.plan.shards if each.shard != SYSTEM_SHARD]
            bounds = sorted([*made.standing.values(), *[(each.start, each.end) for each in planned]])
            assert [0, *[end for _, end in bounds]] == [*[start for start, _ in bounds], HASH_SPACE], seed
            for each in planned:
                holders = [node for node, _, start, end in made.copies if start <= each.start and each.end <= end]
                assert bool(holders) == (each.origin is not Origin.NOTHING), seed
                assert not holders or (None if each.origin is Origin.ARCHIVE else each.source) in holders, seed


@pytest.mark.slow
def test_no_range_begins_empty_while_any_copy_has_it() -> None:
    for seed, made in disasters():
        empty = [each for each in made.plan.shards if each.origin is Origin.NOTHING]
        assert made.plan.dead == tuple(sorted(each.shard for each in empty)), seed
        assert not any(start < each.end and each.start < end for each in empty for _, _, start, end in made.copies), seed


@pytest.mark.slow
def test_a_refusal_names_a_node_whose_loss_permits_a_plan() -> None:
    refusals = 0
    for seed in range(first_seed(), first_seed() + HISTORIES // 4):
        given_up = set()
        while isinstance(made := disaster(seed, given_up), NothingSurvives):
            node, lost = re.search(r"give it up, stop (\w+) and run: moot shards recover --lost (\S+) ", made.message).groups()
            assert set(lost.split(",")) == {*LOST, node}, seed
            assert node not in given_up, seed
            given_up.add(node)
        refusals += len(given_up)
    assert refusals


@pytest.mark.parametrize(("healthy_to", "halted_to", "source"), [(9, 9, "a"), (5, 9, "a"), (4, 9, "b")])
def test_a_halted_reserve_yields_to_a_healthy_one_that_has_the_command(healthy_to: int, halted_to: int, source: str) -> None:
    halted = reserve("b", halted_to, unwell="it has halted at entry 5", halted_at=5)
    child = lost_child([*live_parent(), reserve("a", healthy_to), halted])
    assert (child.origin, child.source) == (Origin.RESERVE, source)
    assert child.forfeited == (("b",) if healthy_to == 5 else ())


def test_a_halted_reserve_yields_to_a_survivor_of_the_parent_that_has_the_command() -> None:
    child = lost_child([unsplit("a", 5), reserve("b", 9, unwell="it has halted at entry 5", halted_at=5)])
    assert (child.origin, child.source, child.forfeited) == (Origin.PARENT, "a", ("b",))


@pytest.mark.parametrize("splits", [(), (LoggedSplit(MIDDLE, LogIndex(4)),)])
def test_a_plan_names_the_entries_of_the_child_that_a_corrupt_reserve_loses(splits: tuple[LoggedSplit, ...]) -> None:
    child = lost_child([*live_parent(), reserve("a", 5, damaged_through=9, splits=splits)])
    assert ("the log on a is corrupt: its entries 6 to 9 are deleted" in child.caution) == (not splits)


@pytest.mark.parametrize("splits", [(), (LoggedSplit(MIDDLE, LogIndex(7)),)])
def test_a_plan_names_the_archive_of_a_child_that_a_recovered_parent_has_yet_to_cede(splits: tuple[LoggedSplit, ...]) -> None:
    """Without a pending split, the earlier recovery has abandoned the child, and the parent has served its range since."""
    archived = ArchivedHistory(CHILD, MIDDLE, HASH_SPACE, 0, LogIndex(1 << 62), Term(1), LogIndex(50), 0, True)
    child = lost_child([unsplit("a", 7, timeline=1, recovered=6, splits=splits)], [archived])
    assert child.origin is Origin.PARENT
    assert ("the archive has entries up to 50" in child.caution) == bool(splits)


def test_a_recovery_is_not_done_while_a_child_that_the_map_has_lost_waits_for_its_split() -> None:
    node, lost = NodeId("a"), frozenset(LOST)
    found = replace(survey(node, ONE_SPLIT, 0, 0, [PARENT], (node,)), barred=lost, removed=lost)
    system, parent = found.replicas

    def plan(**changes: Any) -> RecoveryPlan:
        replicas = replace(system, voters=(node,)), replace(parent, **changes)
        return plan_recovery([replace(found, replicas=replicas)], lost, continued=frozenset({PARENT, CHILD}))

    splits = (LoggedSplit(MIDDLE, LogIndex(1)),)
    with pytest.raises(StaleConfiguration, match="has not applied its split"):
        plan(splits=splits)
    assert plan().done
    assert plan(splits=splits, halted_at=1).done  # waiting would not end the halt


def test_a_plan_names_the_entries_after_the_corruption_in_a_reserve_that_it_does_not_use() -> None:
    child = lost_child([*live_parent(), reserve("a", 7), reserve("b", 5, damaged_through=9)])
    assert child.source == "a"
    assert "the log on b is corrupt: its entries 6 to 9 are deleted" in child.caution


@pytest.mark.parametrize(("saved", "forfeited"), [(5, ()), (8, ("b",))])
def test_a_checkpoint_ahead_of_the_log_does_not_replace_another_copy(saved: int, forfeited: tuple[str, ...]) -> None:
    child = lost_child([*live_parent(), reserve("a", 5, saved=9), reserve("b", 0, saved=saved, unwell="a corrupt document")])
    assert (child.source, child.forfeited) == ("a", forfeited)


def test_a_checkpoint_ahead_of_the_log_does_not_replace_agreed_entries() -> None:
    agreed = lost_child([unsplit("a", 9, unwell="it has halted at entry 3", halted_at=3)])
    cut = replace(agreed, last_index=LogIndex(5), saved=LogIndex(9))
    assert cut.keeps_less_than(agreed)
    assert cut.falls_short_of(agreed.continuation)


def test_a_fenced_node_that_responds_is_no_survivor() -> None:
    with pytest.raises(InvalidRequest, match="use --lost b,lost1"):
        lost_child([replace(unsplit("a", 5), barred=frozenset({NodeId("b")})), unsplit("b", 9)])


@pytest.mark.parametrize("third", ["behind", "skipped", "lost"])
def test_a_child_is_not_recovered_while_its_other_voters_can_elect_after_the_split(third: str) -> None:
    voters = ("a", "b", LOST[0] if third == "lost" else "c")
    found = [survey("a", ONE_SPLIT, 1, 1, [PARENT, CHILD], voters), survey("b", ONE_SPLIT, 0, 1, [PARENT], voters)]
    if third == "lost":
        assert lost_child(found).source == "a"
    else:
        with pytest.raises(QuorumStands, match=r"shard 2 .* votes of b, c:"):
            lost_child([*found, survey("c", ONE_SPLIT, int(third == "skipped"), 1, [PARENT], voters)])


def test_a_shard_is_not_recovered_while_an_older_configuration_can_elect() -> None:
    old = ("a", "b", LOST[0])
    learner = unsplit("c", 6, voters=("a", *LOST[:2]), outgoing=old)
    with pytest.raises(QuorumStands, match=r"shard 1 .* votes of a, b:"):
        lost_child([unsplit("a", 5, voters=old), unsplit("b", 5, voters=old), learner])


def test_a_plan_that_the_system_shard_cannot_record_is_rejected() -> None:
    with pytest.raises(InvalidRequest, match="add --shard 0"):
        plan_recovery([unsplit("a", 5)], frozenset(LOST), frozenset({PARENT}))


def test_a_learner_that_is_ahead_of_the_only_voter_is_the_source() -> None:
    found = [reserve("a", 5, voters=("a",)), unsplit("b", 9, voters=("a",))]
    found = [replace(each, holders={}, replicas=tuple(one for one in each.replicas if one.shard == PARENT)) for each in found]
    plan = plan_recovery(found, frozenset(), frozenset({PARENT}))
    assert {each.source for each in plan.shards} == {"b"}


def test_a_rerun_in_a_later_timeline_may_not_give_up_another_copy() -> None:
    agreed = lost_child([unsplit("a", 5)])
    assert not replace(agreed, from_timeline=1).falls_short_of(agreed.continuation)
    assert replace(agreed, from_timeline=1, forfeited=(NodeId("b"),)).falls_short_of(agreed.continuation)


def test_a_reserve_keeps_less_command_history_than_a_parent_with_the_same_entries() -> None:
    parent, copied = lost_child([unsplit("a", 5, applied=5)]), lost_child([*live_parent(), reserve("a", 5, applied=5)])
    assert (parent.origin, copied.origin) == (Origin.PARENT, Origin.RESERVE)
    assert copied.deletes_history_of(parent)
    assert copied.falls_short_of(parent.continuation)
    assert not copied.deletes_history_of(copied)
    assert not copied.falls_short_of(copied.continuation)


@pytest.mark.parametrize("second_is_recorded", [True, False])
def test_nodes_that_joined_after_a_recovery_never_reuse_its_shard_ids(second_is_recorded):
    def recover(lost, fenced, removed, next_shard):
        plain = survey(CURRENT[0], [{1: (0, HASH_SPACE)}], 0, 0, [1], (CURRENT[0], *lost))
        replicas = tuple(replace(each, voters=(CURRENT[0], *lost)) for each in plain.replicas)
        known = replace(plain, replicas=replicas, holders=dict.fromkeys((0, 1), lost), known=frozenset(lost))
        ceilings = replace(plain.ceilings, next_shard=next_shard)
        known = replace(known, barred=frozenset(fenced), removed=frozenset(removed), ceilings=ceilings)
        return plan_recovery([known], frozenset(lost)).next_shard

    first = recover(LOST, (), (), 0)
    second = recover(("a", "b"), (), LOST, first)
    recorded = ((*LOST, "a", "b"), second) if second_is_recorded else (LOST, first)
    assert 0 < first < second < recover(("c",), ("a", "b"), *recorded)


def only_survivor(**system: Any) -> Survey:
    """The survey of a node whose data shard has no quorum. system: the changes to its replica of the system shard."""
    found = survey(CURRENT[0], [{ShardId(1): (0, HASH_SPACE)}], 0, 0, [ShardId(1)], (CURRENT[0], *LOST[:2]))
    return replace(found, replicas=(replace(found.replicas[0], **system), found.replicas[1]))


def test_a_halted_replica_of_the_system_shard_is_a_source_only_if_no_restart_can_resume_it() -> None:
    with pytest.raises(ApplyHalted, match="restart it"):
        plan_recovery([only_survivor(unwell="halted", halted_at=1)], frozenset(LOST))
    reserve = only_survivor(unwell="halted", halted_at=1, stopped=True, detached=True, reserve=True)
    assert plan_recovery([reserve], frozenset(LOST)).shards[0].halted_at


@pytest.mark.parametrize("voters", [CURRENT[:1], (CURRENT[0], *LOST)])
def test_a_recovery_is_rejected_if_the_system_shard_has_no_room_to_record_it(voters: tuple[NodeId, ...]) -> None:
    with pytest.raises(StorageFull, match="the disk is full"):
        plan_recovery([replace(only_survivor(voters=voters), no_room="the disk is full")], frozenset(LOST))


@pytest.mark.parametrize(
    ("last_index", "fields", "is_named"),
    [
        (5, {}, False),
        (4, {}, True),
        (9, {"unwell": "corrupt"}, True),
        (9, {"unwell": "halted", "halted_at": 5}, True),
        (9, {"unwell": "halted", "halted_at": 6}, False),
        (9, {"history_gap": (0, 3)}, True),
        (9, {"end": MIDDLE}, True),
        (9, {"outvoted": (DocumentEntry("board/a", LogIndex(2)),)}, True),
    ],
)
def test_the_best_copies_on_a_running_node_are_named(last_index: int, fields: dict[str, Any], is_named: bool) -> None:
    running = replace(unsplit("a", 5), known=frozenset({"a"}))
    with pytest.raises(NodeAlive, match="keep its data directory") as raised:
        plan_recovery([running, unsplit("b", last_index, **fields)], frozenset({"a", *LOST}))
    assert ("best copy of shards 1, 2;" in raised.value.message) == is_named


OUTVOTED = {"outvoted": (DocumentEntry("board/a", LogIndex(2)),)}


@pytest.mark.parametrize(("last_index", "source"), [(5, "a"), (6, "b")])
def test_an_outvoted_copy_loses_only_a_tie(last_index: int, source: str) -> None:
    assert lost_child([unsplit("a", 5), unsplit("b", last_index, **OUTVOTED)]).source == source
    assert lost_child([*live_parent(), reserve("a", 5), reserve("b", last_index, **OUTVOTED)]).source == source


@pytest.mark.parametrize(("fields", "loss"), [(OUTVOTED, "board/a"), ({"damaged_through": 9}, "corrupt log on b")])
def test_a_later_plan_may_not_add_a_loss_that_its_extent_does_not_show(fields: dict[str, Any], loss: str) -> None:
    agreed = plan_recovery([unsplit("a", 5)], frozenset(LOST))
    later = plan_recovery([unsplit("a", 5), reserve("b", 6, **fields)], frozenset(LOST))
    later.check_within(later)
    with pytest.raises(NothingSurvives, match=loss):
        later.check_within(agreed)


def test_a_running_node_that_has_not_reported_may_have_any_best_copy() -> None:
    with pytest.raises(NodeAlive, match="lost1 may have the best copy of any shard"):
        lost_child([replace(unsplit("a", 5), heard=frozenset(LOST[:1]))])
