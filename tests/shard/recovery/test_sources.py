"""Tests for the choice of one shard's source, and for the checks of a whole plan, on hand-written surveys."""

from dataclasses import replace

import pytest

from cluster import errors
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.copies import displacing_survivors
from cluster.shard.recovery.plan import Cession, Origin
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.sources import Sources, is_recorded
from cluster.shard.recovery.surveys import (
    ArchivedHistory,
    Ceilings,
    Continuation,
    DocumentEntry,
    Extent,
    LoggedSplit,
    ShardStart,
    Survey,
    SurvivingReplica,
    UnsafeIsolation,
)

LOST, NOBODY, HALF = frozenset("xyz"), frozenset(), HASH_SPACE // 2
FIVE = ("a", "b", "x", "y", "z")
WHOLE = (ShardStart(0, 0, True), ShardStart(1, 0, True))
SPLIT = {"starts": (*WHOLE, ShardStart(2, HALF, True))}
COMMAND = DocumentEntry("tally/k", 12)
HALTED = {"unwell": "halted", "halted_at": 15}
STOPPED = {"detached": True, "stopped": True}


def replica(shard=1, last=20, **fields):
    """A replica of a shard that has lost three of its five voters."""
    return replace(SurvivingReplica(shard, 3, 3, last, last, FIVE, (), 5, "", 0, HASH_SPACE if shard else 0), **fields)


def node(name, *replicas, **fields):
    """The survey of a node. Unless it has another replica of the system shard, `a` is the only voter of that."""
    if name == "a" and all(each.shard for each in replicas):
        replicas = (replica(0, voters=("a",)), *replicas)
    found = Survey(name, NOBODY, NOBODY, LOST, replicas, 5, {0: ("a",), 1: ("x",)}, NOBODY, 0, WHOLE, Ceilings(5, 3, 5))
    return replace(found, **fields)


def history(last=30, **fields):
    return replace(ArchivedHistory(1, 0, HASH_SPACE, 0, 1 << 62, 3, last, 0, True), **fields)


def plan(*surveys, lost=LOST, only=(), archived=()):
    return plan_recovery(surveys, frozenset(lost), frozenset(only), archived)


PREFERRED = {
    "a longer log": ({"last": 21}, {}),
    "a later term": ({"last": 15, "last_term": 4}, {"commit_index": 15}),
    "a later timeline": ({"last": 15, "timeline": 1}, {}),
    "a later checkpoint": ({"saved": 21}, {}),
    "the whole history": ({}, {"history_gap": (2, 5)}),
    "no outvoted document": ({}, {"outvoted": (COMMAND,)}),
    "a running replica": ({}, STOPPED),
    "a voter": ({"voters": ("a", "x", "y")}, {"voters": ("a", "x", "y")}),
    "the only voter without its log": ({"voters": ("a",), **STOPPED}, {"voters": ("a",)}),
    "a healthy replica with the halting command": ({"last": 15}, HALTED),
    "a halted replica with more": (HALTED, {"last": 14}),
    "an intact replica": ({"last": 5}, {"unwell": "corrupt"}),
}


@pytest.mark.parametrize(("better", "worse"), PREFERRED.values(), ids=PREFERRED)
def test_the_best_survivor_is_the_source_and_the_other_is_rebuilt(better, worse):
    (order,) = plan(node("a", replica(**better)), node("b", replica(**worse))).shards

    assert (order.origin, order.source, order.rebuilt) == (Origin.SURVIVOR, "a", ("b",))
    assert ("halted at entry 15. Isolating" in order.caution) == (better is HALTED)
    assert order.caution.count("b has") == len(order.forfeited)


@pytest.mark.parametrize("is_newer", [False, True])
def test_a_plan_assigns_numbers_above_all_that_any_node_has_seen(is_newer):
    ceilings = Ceilings(2_000_000, 70, 40, next_shard=300_000, timeline=8)
    system = replica(0, highest=4_000_001, term=90, timeline=11) if is_newer else replica(0)

    found = plan(node("a", system, replica()), node("b", ceilings=ceilings))

    assert [(each.replica, each.term) for each in found.shards] == [
        (5_000_000, 1_000_090) if is_newer else (3_000_000, 1_000_070),
        (3_000_000, 1_000_070),
    ]
    assert (found.timeline, found.version, found.next_shard) == (12 if is_newer else 9, 41, 600_000)


@pytest.mark.parametrize(
    ("recorded", "expected"), [((7, 0), True), ((7, 2_000_000), True), ((7, 1_000_000), False), ((6, 2_000_000), False)]
)
def test_a_recovery_of_the_system_shard_is_recorded_by_its_fork_and_replica(recorded, expected):
    system = replica(0, voters=("a",), recovered=7, highest=2_000_003)

    found = plan(node("a", system, replica(), recorded=recorded[0], recorded_replica=recorded[1]), node("b"))

    assert is_recorded(7, 2_000_003, *recorded) == (found.unrecorded is None) == expected
    rows = [(row["shard"], row["replica"], row["last_index"]) for row in found.record("me", "a fire")["shards"]]
    assert rows == [(0, 2_000_000, 6), (1, 1_000_000, 20)][expected:]


def test_a_recovery_without_a_lost_node_skips_shard_ids_within_the_current_block():
    assert plan(node("a", replica(0, voters=("a",), **STOPPED), replica(voters=("a",))), lost=(), only=[0]).next_shard == 1_002


ISOLATED = (UnsafeIsolation(COMMAND, HALF, logged_at=15),)
OUTVOTED = {"outvoted": (COMMAND,), "applied": 20}
HEALED = {"isolations": (), "heals": (COMMAND,), "point": 14}
OVERRULED = {
    "a complete archive": ({}, {}, Origin.ARCHIVE, False),
    "a shorter archive": ({}, {"last": 19}, Origin.SURVIVOR, True),
    "an archive without a base": ({}, {"complete": False}, Origin.SURVIVOR, True),
    "an isolation beyond the archived entries": (
        {},
        {"isolations": (replace(*ISOLATED, logged_at=21),)},
        Origin.SURVIVOR,
        True,
    ),
    "a survivor that has applied the isolation": ({"applied": 15}, {}, Origin.SURVIVOR, False),
    "a survivor in another timeline": ({"timeline": 1}, {}, Origin.SURVIVOR, False),
    "a survivor that was loaded": ({"loaded": True}, {}, Origin.SURVIVOR, False),
    "a document that has left the shard": ({"end": HALF, "outvoted": (COMMAND,)}, {}, Origin.SURVIVOR, False),
    "an unapplied heal": ({"applied": 11}, {"isolations": (), "heals": (COMMAND,), "point": 12}, Origin.ARCHIVE, False),
    "an applied heal": ({"applied": 12}, {"isolations": (), "heals": (COMMAND,), "point": 12}, Origin.SURVIVOR, False),
    "a heal after the base": ({}, {"isolations": (), "heals": (COMMAND,), "point": 11}, Origin.SURVIVOR, True),
    "a base from the majority": (OUTVOTED, HEALED, Origin.ARCHIVE, False),
    "a base from an outvoted replica": (OUTVOTED, {**HEALED, "unhealed": (COMMAND,)}, Origin.SURVIVOR, True),
    "a survivor loaded from that base": ({**OUTVOTED, "loaded": True, "applied": 14}, HEALED, Origin.SURVIVOR, True),
    "a survivor loaded from another base": ({**OUTVOTED, "loaded": True, "applied": 13}, HEALED, Origin.ARCHIVE, False),
}


@pytest.mark.parametrize(("survivor", "archive", "origin", "warns"), OVERRULED.values(), ids=OVERRULED)
def test_a_survivor_with_a_doubtful_document_is_replaced_if_that_loses_nothing(survivor, archive, origin, warns):
    archived = [history(**{"last": 20, "isolations": ISOLATED, **archive})]

    order = Sources([node("a", replica(**survivor)), node("b")], LOST, archived).best(1, 0)

    assert (order.origin, order.source, "tally/k may continue" in order.caution) == (origin, "a", warns)


@pytest.mark.parametrize("unhealed", [(), (COMMAND,)])
def test_a_plan_warns_of_a_base_that_an_outvoted_replica_wrote(unhealed):
    order = Sources([node("a")], LOST, [history(**HEALED, unhealed=unhealed)]).best(1, 0)

    assert (order.origin, "tally/k may continue" in order.caution) == (Origin.ARCHIVE, bool(unhealed))


@pytest.mark.parametrize(("last", "origin"), [(20, Origin.ARCHIVE), (19, Origin.SURVIVOR)])
def test_a_child_inherits_the_doubt_about_a_command_that_its_parent_has_isolated(last, origin):
    archived = [history(end=HALF, isolations=ISOLATED), history(last, shard=2, start=HALF)]
    surveys = [node("a", replica(end=HALF), replica(2), **SPLIT), node("b", **SPLIT)]

    order = Sources(surveys, LOST, archived).best(2, HALF)

    assert (order.origin, "tally/k may continue" in order.caution) == (origin, origin is Origin.SURVIVOR)


@pytest.mark.parametrize(
    ("archived", "origin", "kept", "caution"),
    [
        ([history(20)], Origin.SURVIVOR, 20, ""),
        ([history(first_index=21, complete=False)], Origin.SURVIVOR, 30, ""),
        ([history(first_index=22, complete=False)], Origin.SURVIVOR, 20, "up to 30, but they cannot be used: a can confirm"),
        ([history(point=25)], Origin.ARCHIVE, 30, "will begin after entry 25"),
        ([history(), history(40, complete=False)], Origin.ARCHIVE, 30, "up to 40, but they cannot be used: some before"),
    ],
)
def test_the_archive_extends_or_replaces_a_survivor_and_unusable_entries_are_named_once(archived, origin, kept, caution):
    (order,) = plan(node("a", replica()), node("b"), archived=archived).shards

    assert (order.origin, order.kept, order.needs_loading) == (origin, (0, kept), kept > 20)
    assert caution in order.caution
    assert (bool(order.caution), order.caution.count("cannot be used")) == (bool(caution), caution.count("cannot be used"))


def test_the_newest_shard_map_decides_which_shards_are_reported():
    older, newer = node("a", replica(end=HALF), replica(2)), node("b", map_version=6, **SPLIT)
    assert plan(older, newer).unreported == plan(newer, older).unreported == ()

    assert plan(replace(older, map_version=7), newer).unreported == (ShardStart(2, HALF),)


def test_shards_without_a_copy_are_spread_over_the_nodes():
    found = plan(node("a", **SPLIT), node("b", **SPLIT))

    assert [(each.origin, each.source) for each in found.shards] == [(Origin.NOTHING, "a"), (Origin.NOTHING, "b")]
    assert found.dead == (1, 2)


THREE = {"voters": ("a", "b", "x")}
A, B = node("a", replica()), node("b")
REJECTED = {
    "nothing is named": ([A, B], {"lost": ()}, errors.InvalidRequest, "name the nodes"),
    "an unknown node": ([A, B], {"lost": "xw"}, errors.UnknownNode, "'w'"),
    "an unknown shard": ([A, B], {"only": [9]}, errors.UnknownShard, "shard 9"),
    "a reachable node": ([A, node("b", heard=frozenset("y"))], {}, errors.NodeAlive, "y is not lost: b can still"),
    "only lost nodes respond": ([node("x", barred=LOST)], {}, errors.NothingSurvives, "every responding node"),
    "a missing voter": ([A], {}, errors.LossIncomplete, "missing b: start it"),
    "a missing peer": ([A, node("b", peers=frozenset("acx"))], {}, errors.LossIncomplete, "shard 1 .* --lost c,x,y,z"),
    "a named shard with a quorum": ([A, B], {"only": [0]}, errors.QuorumStands, "shard 0 has a majority"),
    "no shard without a quorum": ([node("a", replica(voters=("a",)))], {}, errors.QuorumStands, "every shard"),
    "a named shard without a copy": ([node("a")], {"only": [1]}, errors.NothingSurvives, "replica of shard 1 is lost"),
    "no copy of the system shard": ([node("b", holders={0: ("x",)})], {}, errors.NothingSurvives, "shard 0 is lost"),
    "the system shard is omitted": ([node("a", replica(0), replica()), B], {"only": [1]}, errors.InvalidRequest, "--shard 0"),
    "a silent voter": (
        [node("a", replica(**THREE)), node("b", replica(**THREE, silent=True))],
        {},
        errors.LossIncomplete,
        "restart b",
    ),
    "a halted system shard": (
        [node("a", replica(0, last=19, **THREE), replica()), node("b", replica(0, **THREE, **HALTED))],
        {},
        errors.ApplyHalted,
        r"can lead \(b: halted",
    ),
    "a parent that has yet to split": (
        [node("a", replica(voters=("a",)), replica(3, voters=("a",), end=HALF), starts=(*SPLIT["starts"], ShardStart(3, 9)))],
        {},
        errors.StaleConfiguration,
        "shard 1 still holds the documents of shard 2",
    ),
    "a base without a lost node": (
        [node("a", replica(voters=("a",), **STOPPED), holders={0: ("a",)})],
        {"lost": (), "only": [1], "archived": [history()]},
        errors.InvalidRequest,
        "--without-archive",
    ),
}


@pytest.mark.parametrize(("surveys", "options", "error", "message"), REJECTED.values(), ids=REJECTED)
def test_a_doubtful_recovery_is_rejected_with_its_cause(surveys, options, error, message):
    with pytest.raises(error, match=message):
        plan(*surveys, **options)


AGREED = Continuation(1, 0, HASH_SPACE, 0, Extent(0, 3, 20), ())


def recovered(*others, agreed=AGREED, removed=LOST, **fields):
    """The survey of the node on which an earlier run has recovered shard 1."""
    source = replica(**{"voters": ("a",), "timeline": 1, "recovered": 21, "last": 21, **fields})
    return node("a", source, *others, barred=LOST, removed=removed, agreed=(agreed,))


@pytest.mark.parametrize(
    ("fields", "error", "message"),
    [
        ({"electing": True}, errors.StaleConfiguration, "not elected a leader"),
        ({"timeline": 0, "last": 19}, errors.StaleConfiguration, "not recovered up to entry 20"),
        ({"timeline": 0, "last": 19, **HALTED}, errors.ApplyHalted, "has halted on a"),
    ],
)
def test_a_recovery_is_done_only_when_the_shard_serves_the_agreed_entries(fields, error, message):
    assert plan(recovered()).done

    with pytest.raises(error, match=message):
        plan(recovered(**fields))


UNKNOWN_EXTENT = {"agreed": replace(AGREED, extent=Extent(1, 3, 20)), "timeline": 2}
LATE = {
    "more entries": ({"last": 21}, {}, {}, True),
    "the same entries": ({}, {}, {}, False),
    "corrupt entries beyond the source": ({"last": 15, "damaged_through": 21}, {}, {}, True),
    "corrupt entries that the source has": ({"last": 15, "damaged_through": 20}, {}, {}, False),
    "a node that was surveyed": ({"last": 21}, {"barred": LOST}, {}, False),
    "a copy that the plan gave up": ({"last": 21}, {}, {"agreed": replace(AGREED, forfeited=("b",))}, False),
    "a recovery whose plan is forgotten": ({}, {}, UNKNOWN_EXTENT, True),
    "an empty replica": ({"last": 0}, {}, UNKNOWN_EXTENT, False),
    "a node that has accepted a plan": ({}, {"agreed": (AGREED,)}, UNKNOWN_EXTENT, False),
    "a node that joined later": ({}, {"removed": LOST}, UNKNOWN_EXTENT, False),
    "a replica of the current timeline": (
        {"timeline": 2},
        {},
        {**UNKNOWN_EXTENT, "agreed": replace(AGREED, shard=7, end=0)},
        False,
    ),
}


@pytest.mark.parametrize(("copy", "late", "source", "is_named"), LATE.values(), ids=LATE)
def test_a_node_that_responds_late_is_named_if_it_may_have_more_than_was_recovered(copy, late, source, is_named):
    surveys = recovered(replica(0), removed=NOBODY, **source), node("b", replica(**copy), **late)

    assert plan(*surveys).superseded == ((("b", 1),) if is_named else ())


@pytest.mark.parametrize(("barred", "last", "lowered"), [(LOST, 19, (1,)), (LOST, 20, ()), (frozenset("xy"), 19, ())])
def test_a_plan_is_compared_with_an_interrupted_one_only_for_the_same_lost_nodes(barred, last, lowered):
    found = plan(node("a", replica(last=last), barred=barred, agreed=(AGREED,)), B)

    assert (found.barred, found.lowered, "keeps less" in found.shards[0].caution) == (True, lowered, bool(lowered))


@pytest.mark.parametrize(
    ("agreed", "lowered"), [((), (2,)), ((replace(AGREED, shard=2, start=HALF, extent=Extent(0, 3, 5)),), ())]
)
def test_a_child_is_compared_with_the_plan_of_its_parent_unless_it_had_its_own(agreed, lowered):
    replicas = replica(end=HALF, timeline=1), replica(2)
    whole = replace(AGREED, extent=Extent(1, 3, 20))

    assert plan(node("a", *replicas, barred=LOST, agreed=(whole, *agreed), **SPLIT), node("b", **SPLIT)).lowered == lowered


@pytest.mark.parametrize(
    ("other", "archived", "expected"),
    [
        ({}, [], []),
        ({"replicas": (replica(2, 5),)}, [], [2]),
        ({"other_copies": (replica(1, 5, end=HALF, **STOPPED),)}, [], [1]),
        ({"other_copies": (replica(1, 5, **STOPPED),)}, [], [1, 2]),
        ({}, [history(5)], [1, 2]),
        ({}, [history(5, complete=False)], []),
    ],
)
def test_a_survivor_is_verified_only_if_it_displaces_another_copy(other, archived, expected):
    surveys = node("a", replica(end=HALF), replica(2), **SPLIT), replace(node("b", **SPLIT), **other)

    assert [each.shard for each in displacing_survivors(plan(*surveys, archived=archived), surveys, archived)] == expected


@pytest.mark.parametrize(
    ("other", "is_lost"),
    [
        ({}, False),
        ({"last": 19}, True),
        ({"end": HALF}, True),
        ({"history_gap": (2, 5)}, True),
        ({"outvoted": (COMMAND,)}, True),
        ({"unwell": "corrupt"}, True),
        ({**HALTED, "halted_at": 20}, True),
    ],
)
def test_stopping_a_node_costs_its_copy_unless_another_is_as_good(other, is_lost):
    sources = Sources([node("a", replica(**other)), node("b", replica())], LOST, ())

    assert ("best copy of shard 1;" in sources.cost_of_stopping(["b"])) == is_lost
    assert "best copy" not in sources.cost_of_stopping(["c"])


@pytest.mark.parametrize(("fault", "is_lost"), [({}, False), ({"unwell": "corrupt"}, True), ({"history_gap": (2, 5)}, True)])
def test_stopping_a_node_costs_nothing_if_an_intact_majority_remains(fault, is_lost):
    copies = {"a": {}, "b": fault, "c": {"last": 21}}
    sources = Sources([node(name, replica(voters=tuple(copies), **fields)) for name, fields in copies.items()], LOST, ())

    assert ("best copy of shard 1;" in sources.cost_of_stopping(["c"])) == is_lost


@pytest.mark.parametrize("last", [20, 21])
def test_archived_entries_after_a_halt_are_named_only_if_the_source_lacks_them(last):
    archived = [history(last, complete=False, last_term=2)]

    (order,) = plan(node("a", replica(**HALTED)), node("b", replica(last=10)), archived=archived).shards

    assert ("the archive has entries" in order.caution, "b has" in order.caution) == (last > 20, False)


def test_a_survivor_is_preferred_to_the_archive_if_it_has_the_only_copy_of_a_child():
    found = plan(node("a", replica(), **SPLIT), node("b", **SPLIT), archived=[history(end=HALF)])

    assert [(each.origin, each.end) for each in found.shards] == [(Origin.SURVIVOR, HALF), (Origin.PARENT, HASH_SPACE)]
    assert found.shards[0].cessions == (Cession(HALF, 2, creates=True),)


def test_a_child_without_a_base_of_its_own_is_loaded_from_its_parent():
    partial = history(40, shard=2, start=HALF, complete=False)
    for own, shard in (([], 1), ([partial], 1), ([partial, history(10, shard=2, start=HALF)], 2)):
        order = Sources([node("a", **SPLIT)], LOST, [history(), *own]).best(2, HALF)
        assert (order.origin, order.archived.shard, "from before the split" in order.caution) == (
            Origin.ARCHIVE,
            shard,
            shard == 1,
        )


def test_naming_a_shard_includes_the_unknown_range_that_follows_it():
    starts = {"starts": (*WHOLE, ShardStart(2, HALF, True), ShardStart(3, HALF + 9, True))}
    surveys = node("a", replica(end=5), replica(2, end=HALF + 5), **starts), node("b", **starts)

    for only, ranges in ((1, [(0, 5), (5, HALF)]), (2, [(HALF, HALF + 5), (HALF + 5, HALF + 9)])):
        assert [(each.start, each.end) for each in plan(*surveys, only=[only]).shards] == ranges


@pytest.mark.parametrize(("at", "last", "is_named"), [(HALF, 21, True), (HALF, 20, False), (HALF + 1, 21, False)])
def test_the_archived_entries_of_a_parent_are_named_for_the_child_that_loses_them(at, last, is_named):
    archived = [history(end=HALF, complete=False, splits=(LoggedSplit(at, last),))]

    _, child = plan(node("a", replica(), **SPLIT), node("b", **SPLIT), archived=archived).shards

    assert (child.origin, "entries of shard 1 up to" in child.caution) == (Origin.PARENT, is_named)


OLD = {"voters": ("a", "b", "c")}


@pytest.mark.parametrize(
    ("other", "vacated"),
    [
        ({}, ("c",)),
        ({"last": 19, "voters": ("b", "x", "y")}, ("c",)),
        (STOPPED, ("b", "c")),
        ({"loaded": True, "last": 19}, ("b", "c")),
        ({"last": 21, "commit_index": 20, "unwell": "corrupt"}, ("c",)),
        ({"last": 21, "unwell": "corrupt", "voters": ("b", "x", "y")}, ("b", "c")),
    ],
)
def test_the_voters_that_respond_but_cannot_vote_for_the_source_are_vacated(other, vacated):
    surveys = [node("a", replica(**OLD)), node("b", replica(**OLD | other)), node("c")]

    assert Sources(surveys, LOST, ()).best(1, 0).vacated == vacated


@pytest.mark.parametrize(
    ("better", "worse"),
    [
        ({"last": 21}, {}),
        ({"last": 15, "timeline": 1}, {}),
        ({"last": 15, "last_term": 4}, {}),
        ({"saved": 21}, {}),
        ({"saved": 12}, {"saved": 11}),
        ({}, {"outvoted": (COMMAND,), "saved": 12}),
        ({"last": 5}, {"unwell": "corrupt"}),
        ({"last": 5}, {"stopped": False}),
        ({"last": 15}, HALTED),
        (HALTED, {"last": 14}),
    ],
)
def test_a_child_without_a_replica_continues_from_the_best_retired_copy_of_its_parent(better, worse):
    surveys = [node(name, replica(**STOPPED | fields), **SPLIT) for name, fields in (("a", better), ("b", worse))]

    order = Sources(surveys, LOST, ()).newer_reserve(2, HALF, None)

    assert (order.origin, order.source, order.reserve_of, order.start, order.log_start) == (Origin.RESERVE, "a", 1, HALF, 0)


@pytest.mark.parametrize(("at", "end", "names_corruption"), [(HALF, HASH_SPACE, False), (HALF + 1, HALF + 1, True)])
def test_a_retired_copy_supplies_a_range_up_to_its_next_split_and_names_its_losses(at, end, names_corruption):
    copy = replica(**STOPPED, splits=(LoggedSplit(at, 18),), damaged_through=25, applied=11, outvoted=(COMMAND,))

    order = Sources([node("a", copy, **SPLIT)], LOST, ()).newer_reserve(2, HALF, None)

    assert (order.end, order.history_deleted, "entries 21 to 25" in order.caution) == (end, 11, names_corruption)
    assert "tally/k may continue" in order.caution


@pytest.mark.parametrize(
    ("source", "other", "warning", "is_given"),
    [
        ({}, {"last": 5, "damaged_through": 21}, "entries 6 to 21 are deleted", True),
        ({}, {"last": 5, "damaged_through": 20}, "are deleted", False),
        ({"timeline": 1}, {"last": 5, "damaged_through": 21}, "are deleted", True),
        ({}, {"last": 5, "saved": 21}, "its log is missing some entries", True),
        ({}, {"last": 21, "unwell": "rot"}, "b has entries up to 21, but cannot serve (rot)", True),
        ({**STOPPED, "term": 1_000_003}, {"last": 5}, "before an earlier recovery", True),
        ({"term": 1_000_003}, {"last": 5}, "before an earlier recovery", False),
        ({**STOPPED, "term": 500_003}, {"last": 5}, "before an earlier recovery", False),
    ],
)
def test_a_plan_warns_of_the_entries_that_its_source_may_lack(source, other, warning, is_given):
    order = Sources([node("a", replica(**source)), node("b", replica(**other))], LOST, ()).best(1, 0)

    assert (order.source, warning in order.caution) == ("a", is_given)


@pytest.mark.parametrize(("system", "lost"), [(("a",), ("x", "y")), (("a", "x"), ("x", "y", "z"))])
def test_a_plan_repeats_the_nodes_of_earlier_recoveries_whose_loss_it_has_to_record(system, lost):
    survey = node("a", replica(0, voters=system), replica(voters=("a", "x", "y")), barred=frozenset("yz"))

    found = plan(survey, lost="x")

    assert (found.lost, found.barred) == (lost, False)


def test_the_copies_of_the_next_range_are_no_loss():
    (order,) = plan(node("a", replica(end=HALF), replica(2, voters=("a",)), **SPLIT), node("b", **SPLIT)).shards

    assert (order.shard, order.end, order.caution) == (1, HALF, "")


def test_an_unusable_archive_of_another_shard_within_the_range_is_named_and_abandoned():
    (order,) = plan(node("a", replica()), node("b"), archived=[history(shard=7, start=HALF, complete=False)]).shards

    assert order.caution == "the archive has entries of shard 7 in this range, up to 30: they are lost"
    assert order.abandoned == (7,)


@pytest.mark.parametrize(
    ("archived", "caution"),
    [
        (history(20), ""),
        (history(30, end=HALF, first_index=21, splits=(LoggedSplit(HALF, 25),)), ""),
        (history(20, shard=2, start=HALF, complete=False), ""),
        (history(21, shard=2, start=HALF, complete=False), "the archive has entries up to 21, but they cannot be used"),
    ],
    ids=["the same entries", "the split", "nothing more of the child", "more of the child"],
)
def test_a_surviving_parent_splits_off_its_child_unless_the_archive_can_supply_more(archived, caution):
    _, child = plan(node("a", replica(), **SPLIT), node("b", **SPLIT), archived=[archived]).shards

    assert (child.origin, child.start, child.end, child.caution) == (Origin.PARENT, HALF, HASH_SPACE, caution)


def test_a_child_waits_for_the_split_of_a_parent_with_a_quorum_only_if_it_has_no_survivor():
    parent = node("a", replica(voters=("a",)), **SPLIT)

    (child,) = plan(parent, node("b", replica(2), **SPLIT)).shards

    assert (child.shard, child.origin, child.source) == (2, Origin.SURVIVOR, "b")
    with pytest.raises(errors.StaleConfiguration, match="shard 1 still holds the documents of shard 2"):
        plan(parent, node("b", replica(2, **STOPPED, unwell="corrupt"), **SPLIT), archived=[history(shard=2, start=HALF)])
