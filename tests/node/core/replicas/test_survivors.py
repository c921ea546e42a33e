"""Tests that a recovery sees everything on a node's disk, and that the node erases no more than the plan specifies."""

import json
from dataclasses import replace

import pytest

from chaos.sim.bare_admin import places_of, run_command
from cluster.errors import InvalidRequest, NothingSurvives, QuorumStands, StaleConfiguration
from cluster.foundation.session.operations import Kind
from cluster.node.core.replicas import survivors
from cluster.node.core.replicas.survivors import Survivors
from cluster.raft.events import Receive
from cluster.raft.messages import AppendEntries, Run
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.faults.salvage import Salvage
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.messages.ready import InviteItem
from cluster.shard.model.entries import SEMANTICS_MIN, SplitEntry, encode_split
from cluster.shard.recovery.plan import Origin, RecoveryPlan
from cluster.shard.recovery.planner import plan_recovery
from cluster.shard.recovery.surveys import ArchivedHistory, Continuation, DocumentEntry, Extent, LoggedSplit
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.tools.admin import recovery as procedure
from cluster.tools.rpc.calls import ask_one
from tests.node.core.archiving import store as archiving
from tests.node.core.corruption import rot
from tests.node.core.recoveries import REASON, Bare, command, planned, recover, recovered_epoch
from tests.node.core.replicas.losses import SHARD, lose, rot_entry, rot_vote
from tests.node.core.replicas.surveys import HALF, LOST, WHOLE_IN_ARCHIVE, replica, survey
from tests.node.core.world import tallies

THREE = ("n1", "n2", "n3")


def add(world, key, times):
    for _ in range(times):
        assert world.client("n1").insist(Kind.SEND, key, "add", {"amount": 1}).failure is None


def total(world, key):
    return sum(json.loads(world.client("n1").insist(Kind.READ, key).payload)["numbers"])


def bereft():
    """A world in which only n1 is left, with five commands for each document. Also returns that node and its replica."""
    world, _ = tallies("a", "b", shards=1, registry=True)
    add(world, "a", 5)
    add(world, "b", 5)
    lose(world, *LOST)
    node = world.nodes["n1"]
    return world, node, node.core.replicas[SHARD]


def restart(world, node, damage):
    world.run(20)
    node.crash(lose_unsynced=False)
    damage()
    node.boot()
    world.run(500)


@pytest.mark.slow
def test_a_repeated_recovery_notices_that_it_keeps_less_than_the_interrupted_one():
    world, node, survivor = bereft()
    recover(world, *LOST, steps=1)
    assert run_command(command(world, *LOST).plan(), world.run).lowered == ()
    restart(world, node, lambda: rot_entry(node, survivor.raft.last_index))
    plan = run_command(command(world, *LOST).plan(), world.run)
    assert plan.lowered == (SHARD,)
    assert "keeps less" in plan.shards[1].caution


# -- lost logs -----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("damaged", ["vote", "saved entry"])
def test_a_replica_that_has_lost_its_log_is_a_source(damaged):
    world, node, survivor = bereft()
    survivor.checkpoint(node.core._turn)
    restart(world, node, lambda: rot_vote(node) if damaged == "vote" else rot_entry(node, survivor.applied))
    assert SHARD in node.core.replica_set.registry.lost
    order = recover(world, *LOST).shards[1]
    assert (order.origin, order.kept, order.caution) == (Origin.SURVIVOR, (0, survivor.applied), "")
    assert (total(world, "a"), total(world, "b")) == (5, 5)


@pytest.mark.slow
def test_an_unsaved_damaged_entry_ends_the_log_and_newer_records_stay():
    world, _ = tallies("a", "b", shards=1, registry=True)
    node = world.nodes["n1"]
    survivor = node.core.replicas[SHARD]
    world.run(200)
    survivor.checkpoint(node.core._turn)
    add(world, "a", 3)
    add(world, "b", 3)
    world.run(200)
    survivor.cache.save(survivor.cache.get("tally", "b"), node.core._turn.batch)
    add(world, "a", 1)
    for name in LOST:
        world.nodes[name].crash()
    last = survivor.log.last_index
    restart(world, node, lambda: rot_entry(node, last - 4))
    world.run(2_000)
    order = recover(world, *LOST).shards[1]
    assert order.kept == (0, last - 5)
    assert f"the log on n1 is corrupt: its entries {last - 4} to {last} are deleted" in order.caution
    add(world, "b", 1)
    assert (total(world, "a"), total(world, "b")) == (2, 4)


@pytest.mark.slow
def test_the_archive_continues_a_log_that_a_damaged_entry_has_ended():
    world, store, client = archiving.started()
    archiving.add(client, store, 5)
    store.run(300)
    for name in LOST:
        world.nodes[name].crash()
    node, shard = world.nodes["n1"], archiving.shard_of(world)
    last = keys.log_entry(shard, node.core.replicas[shard].log.last_index)
    restart(world, node, lambda: node.engine.corrupt(Family.LOG, last, b"rotten"))
    store.run(2_000)
    order = next(each for each in recover(world, *LOST, store=store).shards if each.shard == shard)
    assert (order.origin, order.kept[1], order.caution) == (Origin.SURVIVOR, order.last_index + 1, "")
    assert total(world, "a") == 5


@pytest.mark.slow
def test_a_learner_continues_a_shard_before_it_has_got_a_configuration():
    world, _ = tallies("a", nodes=4, shards=1, registry=True)
    add(world, "a", 5)
    leader, core = world.leader_of(SHARD).core.replicas[SHARD], world.nodes["n4"].core
    core.replica_set.lifecycle.create(InviteItem(leader.shard, 4, leader.raft.term), world.now_ms)
    entries = AppendEntries(leader.raft.term, 0, 0, 0, leader.log.runs(1, leader.log.last_index, 1 << 20))
    core.replicas[SHARD].handle(Receive(leader.replica, entries), world.now_ms, core._turn)
    lose(world, *THREE)
    assert recover(world, *THREE).dead == ()
    assert world.client("n4").insist(Kind.READ, "a").payload == b'{"numbers":[0,1,1,1,1,1]}'


@pytest.mark.slow
def test_the_only_voter_truncates_corrupt_entries_that_it_has_applied():
    """First the recovery opens the replica again, then the node restarts."""
    world, node, survivor = bereft()
    rot_entry(node, survivor.applied - 1)
    recover(world, *LOST)
    add(world, "a", 2)
    survivor = node.core.replicas[SHARD]
    survivor.checkpoint(node.core._turn)
    restart(world, node, lambda: rot_entry(node, survivor.applied))
    assert (total(world, "a"), total(world, "b")) == (7, 5)
    assert node.core.replicas[SHARD].replica == survivor.replica


@pytest.mark.parametrize(("through", "base", "gap"), [(-1, -1, True), (0, -1, False), (-1, 0, False)])
def test_a_salvage_records_a_gap_if_it_truncates_unarchived_entries(through, base, gap):
    """through, base: the archive's progress, relative to the corrupt entry."""
    world, node, survivor = bereft()
    survivor.checkpoint(node.core._turn)
    survivor.stored.note_archived(
        ArchiveProgress(0, survivor.applied + through, survivor.applied + base), node.core._turn.batch
    )
    world.run(20)
    rot_entry(node, survivor.applied)
    salvage, batch = Salvage(node.engine, SHARD, survivor.raft.configuration), Batch()
    salvage.write(batch)
    node.engine.write(batch)
    assert salvage.archived.gap is gap


@pytest.mark.slow
def test_an_unopenable_replica_is_not_treated_as_absent():
    world, node, _ = bereft()
    restart(world, node, lambda: node.engine.corrupt(Family.META, keys.term_start(SHARD, 1), b"rotten"))
    with pytest.raises(NothingSurvives, match="no surviving replica of shard 1 is usable"):
        planned(world, *LOST)


@pytest.mark.slow
def test_a_lost_replica_is_not_revived_beside_a_majority():
    world, _ = tallies("a", shards=1, registry=True)
    node = world.nodes["n1"]
    world.cut_off("n1")
    restart(world, node, lambda: rot_vote(node))
    node.core.replica_set.recovery.bar(frozenset({"n9"}))
    with pytest.raises(QuorumStands):
        node.core.replica_set.recovery.revive(SHARD, (), world.now_ms)


@pytest.mark.slow
@pytest.mark.parametrize("damaged", ["tail", "tail and saved entry", "unsaved entry"])
def test_an_only_voter_that_has_lost_entries_stops_and_is_recovered_without_a_lost_node(damaged):
    world, _ = tallies("a", "b", shards=1, nodes=1, registry=True)
    node = world.nodes["n1"]
    only = node.core.replicas[SHARD]
    add(world, "a", 2)
    only.checkpoint(node.core._turn)
    saved = only.applied
    add(world, "a", 1)
    add(world, "b", 3)
    only.cache.save(only.cache.get("tally", "b"), node.core._turn.batch)

    def damage():
        if "tail" in damaged:
            batch = Batch()
            batch.delete_range(Family.LOG, keys.log_entry(SHARD, saved + 1), keys.log_entry(SHARD, only.applied + 1))
            node.engine.write(batch)
            node.engine.sync()
        if "entry" in damaged:
            rot_entry(node, saved + ("unsaved" in damaged))

    restart(world, node, damage)
    assert SHARD not in node.core.replicas
    assert node.core.replica_set.recovery.is_needed(SHARD)
    assert recover(world, only=frozenset({SHARD})).shards[0].kept == (0, saved)
    add(world, "b", 1)
    assert (total(world, "a"), total(world, "b")) == (2, 4)
    assert world.client("n1").insist(Kind.READ, "b").epoch == recovered_epoch(world, "b")


@pytest.mark.slow
def test_the_survey_reads_the_splits_behind_a_long_or_damaged_log(monkeypatch):
    world, node, survivor = bereft()
    monkeypatch.setattr(survivors, "READ_BYTES", 100)
    last, term = survivor.log.last_index, survivor.raft.term + 1
    split = encode_split(SplitEntry(SEMANTICS_MIN, Split(SHARD, HALF, 2), HASH_SPACE, survivor.raft.configuration))
    payloads = [*survivor.log.runs(last, last, 0)[0].payloads * 9, split]
    entries = AppendEntries(term, last, survivor.log.term(last), 0, [Run(last + 1, term, payloads)])
    survivor.handle(Receive(survivor.replica % 3 + 1, entries), world.now_ms, node.core._turn)
    world.run(20)
    assert planned(world, *LOST).shards[1].splits == (LoggedSplit(HALF, last + 10, timeline=0),)
    restart(world, node, lambda: None)
    rot_entry(node, last + 4)
    assert planned(world, *LOST).shards[1].splits == (LoggedSplit(HALF, last + 10, timeline=0),)


# -- the check on the node -----------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_no_node_is_fenced_without_a_plan():
    world, node, _ = bereft()
    (place,) = places_of({"n1": Bare(node)}, lambda: world.now_ms, lambda: 0)
    with pytest.raises(InvalidRequest, match="complete recovery plan"):
        run_command(ask_one(place, "BarNodes", lost=sorted(LOST)), world.run)
    assert not node.core.context.barred


@pytest.mark.slow
def test_a_node_refuses_a_plan_that_keeps_less_than_it_has_unless_its_copy_is_forfeited():
    _, node, survivor = bereft()
    has = Extent(0, survivor.log.term(survivor.log.last_index), survivor.log.last_index)
    less = replace(has, index=has.index - 1)
    lower, upper = Continuation(SHARD, 0, HALF, 0, has, ()), Continuation(2, HALF, HASH_SPACE, 0, has, ())
    shorter, child = replace(upper, extent=less), replace(upper, log_start=HALF)
    for plan in ([replace(lower, extent=less), upper], [lower, shorter], [lower, replace(child, extent=less)]):
        with pytest.raises(StaleConfiguration, match=f"n1 has entries of shard 1 up to {has.index}"):
            node.core.replica_set.recovery.bar(LOST, plan)
    assert not node.core.context.barred
    node.core.replica_set.recovery.bar(LOST, [lower, child])
    node.core.replica_set.recovery.bar(LOST, [replace(lower, extent=less, forfeited=("n1",))])
    assert node.core.context.barred == LOST


@pytest.mark.slow
@pytest.mark.parametrize("checked_by", ["BarNodes", "InstallArchived"])
def test_a_plan_that_overlooks_a_replica_does_not_erase_it(checked_by, monkeypatch):
    world, node, _ = bereft()
    restart(world, node, lambda: rot_vote(node))
    with monkeypatch.context() as patch:
        surveyed = Survivors.survey
        patch.setattr(Survivors, "survey", lambda self: tuple(each for each in surveyed(self) if each.shard != SHARD))
        patch.setattr(Survivors, "other_copies", lambda self: ())
        patch.setattr(procedure, "IDLE_ROUNDS_MAX", 2)
        if checked_by == "InstallArchived":
            patch.setattr(procedure, "continuation_fields", lambda order: {"shard_id": 99})
        work = command(world, *LOST)
        plan = run_command(work.plan(), world.run)
        assert plan.dead == (SHARD,)
        with pytest.raises((StaleConfiguration, procedure.RecoveryInterrupted), match="the plan would abandon them"):
            run_command(work.carry_out(plan, REASON, lambda step: None), world.run)
    assert bool(node.core.context.barred) == (checked_by == "InstallArchived")
    recover(world, *LOST)
    assert total(world, "a") == 5


# -- the planner ---------------------------------------------------------------------------------------------------------


def halted(last, end):
    return replace(replica(1, last, THREE, end), unwell="halted", halted_at=10)


def two_survivors(first, second):
    """The plan for shard 1, of which n1 and n4 have replicas."""
    lost, voters = LOST | {"n5"}, (*THREE, "n4", "n5")
    one = replace(survey(replace(first, voters=voters)), known=lost)
    other = replace(one, node="n4", replicas=(replace(second, voters=second.voters and voters),))
    return plan_recovery([one, other], lost).shards[0]


def test_an_archive_that_ends_after_a_halt_does_not_replace_the_longer_log():
    heal = DocumentEntry("tally/a", 5)
    healed = ArchivedHistory(1, 0, HALF, 0, 1 << 62, 1, 100, 0, True, point=8, heals=(heal,))
    for last, origin in ((120, Origin.SURVIVOR), (100, Origin.ARCHIVE)):
        outvoted = replace(halted(last, HALF), outvoted=(heal,))
        assert plan_recovery([survey(outvoted)], LOST, archived=[healed]).shards[0].origin is origin
    assert plan_recovery([survey(halted(120, HASH_SPACE))], LOST, archived=WHOLE_IN_ARCHIVE).shards[1].origin is Origin.PARENT


def test_an_archive_does_not_replace_records_that_are_ahead_of_their_log():
    ahead = replace(replica(1, 20, THREE, HASH_SPACE), saved=101)
    assert plan_recovery([survey(ahead)], LOST, archived=WHOLE_IN_ARCHIVE).shards[0].origin is Origin.SURVIVOR


def test_a_newer_survivor_is_restarted_if_that_may_help_and_otherwise_named():
    newer = replace(replica(1, 130, THREE, HASH_SPACE), unwell="an error")
    with pytest.raises(NothingSurvives, match=r"n4 has more of shard 1 than n1.*restart it"):
        two_survivors(replica(1, 120, THREE, HASH_SPACE), replace(newer, needs_restart=True))
    order = two_survivors(halted(120, HASH_SPACE), newer)
    assert order.forfeited == ("n4",)
    assert "n1 has halted" in order.caution
    assert "n4 has entries up to 130" in order.caution


def test_a_learner_without_a_configuration_is_a_source_but_not_part_of_a_majority():
    learner = replace(replica(1, 130, (), HASH_SPACE), detached=True)
    assert two_survivors(replica(1, 120, THREE, HASH_SPACE), learner).source == "n4"
    assert plan_recovery([survey(learner)], LOST).shards[0].origin is Origin.SURVIVOR


def test_a_later_plan_keeps_the_term_and_the_records_of_the_agreed_one():
    source = replace(replica(1, 120, THREE, HASH_SPACE), last_term=5, saved=130)
    agreed = plan_recovery([survey(source)], LOST)
    agreed.check_within(agreed)
    for less in (replace(source, last_term=4, last_index=140), replace(source, saved=120)):
        with pytest.raises(NothingSurvives, match="less data of shard 1"):
            plan_recovery([survey(less)], LOST).check_within(agreed)


def test_a_later_plan_forfeits_only_the_copies_that_the_agreed_one_names():
    source, other = replica(1, 120, THREE, HASH_SPACE), replica(1, 110, THREE, HASH_SPACE)
    agreed, later = (RecoveryPlan((), True, True, (two_survivors(source, replace(other, saved=at)),)) for at in (0, 130))
    assert "stays as a retired copy" in later.shards[0].caution
    later.check_within(later)
    with pytest.raises(NothingSurvives, match="n4 has more entries of shard 1"):
        later.check_within(agreed)


def plan_without_lost(shard, archived=(), **held):
    """Plan the recovery of a shard while all three nodes respond. `held` has each node's replicas."""
    surveys = [replace(survey(*held.get(node, ())), node=node) for node in THREE]
    surveys = [replace(each, starts=each.starts[: shard + 1]) for each in surveys]
    return [each.source for each in plan_recovery(surveys, frozenset(), frozenset({shard}), archived).shards]


def lost_log(shard, last, voters):
    return replace(replica(shard, last, voters, HASH_SPACE), detached=True, stopped=True)


@pytest.mark.parametrize("voters", [THREE[:1], THREE[:2], THREE])
@pytest.mark.parametrize(("last", "source"), [(110, "n1"), (130, "n2")])
def test_without_a_lost_node_the_newest_copy_is_recovered(voters, last, source):
    intact = replica(1, last, voters, HASH_SPACE)
    assert plan_without_lost(1, n1=[lost_log(1, 120, voters)], n2=[intact], n3=[lost_log(1, 100, voters)]) == [source]


def test_without_a_lost_node_no_shard_is_copied_from_a_retired_copy_of_its_parent():
    with pytest.raises(InvalidRequest, match="name the nodes that are lost"):
        plan_without_lost(2, n1=[replica(1, 130, ("n1",), HASH_SPACE // 2)], n2=[lost_log(1, 120, THREE)])


@pytest.mark.parametrize("archived", [(), WHOLE_IN_ARCHIVE])
def test_without_a_lost_node_the_error_for_corrupt_copies_names_the_node_to_stop(archived):
    corrupt = replace(lost_log(1, 0, ()), unwell="checksum mismatch", reserve=True)
    with pytest.raises(NothingSurvives, match=r"stop n2 and run: moot shards recover --lost n2 .* Use the archive"):
        plan_without_lost(1, archived, n2=[corrupt])


@pytest.mark.parametrize("fault", [{}, {"halted_at": 5}])
def test_a_voter_with_a_newer_configuration_does_not_count_toward_the_quorum_of_the_source(fault):
    removed = replica(1, 9, ("n1", "n2", "n4"), HASH_SPACE)
    newer = replace(replica(1, 27, ("n2", "n3", "n4"), HASH_SPACE), unwell="a fault", **fault)
    order = plan_recovery([survey(removed), replace(survey(), node="n4", replicas=(newer,))], LOST).shards[0]
    assert (order.source, order.vacated) == ("n1", ("n4",))


def test_voters_that_missed_a_configuration_change_can_still_elect_a_leader():
    joint, older = replace(lost_log(1, 121, THREE[:2]), outgoing=THREE), replica(1, 120, THREE, HASH_SPACE)
    with pytest.raises(QuorumStands, match="n2, n3"):
        plan_without_lost(1, n1=[joint], n2=[older], n3=[older])
    assert plan_without_lost(1, n1=[joint], n2=[replace(joint, detached=False, stopped=False)], n3=[older]) == ["n2"]


def test_voters_that_have_yet_to_apply_a_split_can_still_elect_a_leader():
    parent = replica(1, 120, THREE, HASH_SPACE)
    with pytest.raises(QuorumStands, match="n2, n3"):
        plan_without_lost(2, n1=[replace(parent, end=HASH_SPACE // 2), lost_log(2, 121, THREE)], n2=[parent], n3=[parent])


@pytest.mark.slow
@pytest.mark.parametrize("damaged", ["record", "record beside a lost log", "unapplied entry"])
def test_the_plan_avoids_a_survivor_with_latent_corruption(damaged, monkeypatch):
    monkeypatch.setattr(survivors, "READ_BYTES", 1)  # the damage is not in the first part
    world, client = tallies("a", "b", nodes=5, shards=1, replication_factor=5, registry=True)
    lost, node = ("n3", "n4", "n5"), world.nodes["n2"]
    for key in "abab":
        assert client.insist(Kind.SEND, key, "add", {"amount": 1}).failure is None
    world.run(50)
    last = node.core.replicas[SHARD].raft.last_index
    if damaged == "unapplied entry":
        for name in ("n2", *lost):
            world.nodes[name].crash(lose_unsynced=False)
        node.boot()
        lose(world, *lost)
        rot_entry(node, last)
    else:
        lose(world, *lost)
        rot(node, "b")
    if damaged == "record beside a lost log":
        node.core.replicas[SHARD].checkpoint(node.core._turn)
        world.run(50)
        for each in (world.nodes["n1"], node):
            each.crash(lose_unsynced=False)
        rot_vote(world.nodes["n1"])
        rot_entry(node, last - 1)  # its salvage loses nothing, so it reads no record
        for each in (world.nodes["n1"], node):
            each.boot()
        world.run(3_000)
        node.core.replica_set.lost_logs.found[SHARD] = "an entry is damaged"
        world.run(50)

    assert planned(world, *lost).shards[-1].source == "n2"
    assert recover(world, *lost).shards[-1].source == "n1"
    assert world.client("n1").result(Kind.READ, "b")["numbers"] == [0, 1, 1]


def test_a_corrupt_system_document_is_found_before_any_node_is_fenced():
    world, _ = tallies("a", shards=1, registry=True)
    lose(world, *sorted(LOST))
    node = world.nodes["n1"]
    node.core.replicas[0].save_all(node.core._turn)
    world.run(50)
    node.crash(lose_unsynced=False)
    stored, _ = next(iter(node.engine.scan(Family.RECORDS, b"\0\0\0\0", b"\0\0\0\1")))
    node.engine.corrupt(Family.RECORDS, stored, b"rotten")
    node.boot()
    world.run(2_000)
    assert not node.core.replicas[0].health.damaged
    with pytest.raises(NothingSurvives, match="no surviving replica of shard 0 is usable"):
        run_command(command(world, *LOST).plan(), world.run)
