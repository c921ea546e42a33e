"""Mutants of the rule for destroying replica data: one for each of its clauses."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable
from itertools import cycle, permutations

from msgspec.structs import replace

from chaos.checkers.disk_contents import document_in
from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reach import SHORT_LOGS, Reach, focused, only, steady
from chaos.plans import aimed
from chaos.plans.disasters import Action, Step
from chaos.plans.faults import CRASH_POINTS, SAFETY_MS, Crash, Divergence, Slow, Starve
from chaos.sim import batch
from chaos.sim.disasters.draw import BRIEF_CUSTODY
from chaos.sim.focused.tracks import spans
from chaos.sim.randomness import Streams
from chaos.sim.scenario import Scenario, node_names
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.node.core.replicas import custody, labels, witnesses
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.node.core.snapshot import receiver
from cluster.node.core.snapshot.merging import MergedChunk
from cluster.node.core.snapshot.retired_history import RetiredHistory
from cluster.raft.log import Log
from cluster.shard.apply.applier import Applier
from cluster.shard.apply.task import Task
from cluster.shard.files.state import Files
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.copies import Label
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CommandKind
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys, shard_copy
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.log import erase_log

MUTANTS, mutant = collector()

THAWS = only(
    "thaws",
    faults=[Divergence],
    where=lambda scenario: any(isinstance(each, Divergence) and each.everywhere for each in scenario.faults),
    **SHORT_LOGS,
)
HEALS = only(faults=[Divergence], notice_after_ms=0.0, **SHORT_LOGS)
"""The majority applies a heal before the outvoted replica is repaired."""


def _with(actions: str, *, expiring: bool = False) -> Reach:
    """Custody seeds with these actions in place of their own. The seed still chooses the nodes, the shards and the timing.

    expiring: whether copies expire within the run.
    """

    def composed(seed: int) -> Scenario:
        plain, source = batch.CUSTODY.draw(seed), Streams(seed).named("actions")
        assert plain.disasters is not None
        steps = tuple(Step(Action[name.upper()], source.getrandbits(32)) for name in actions.split())
        return dataclasses.replace(plain, disasters=dataclasses.replace(plain.disasters, steps=steps))

    def admits(scenario: Scenario) -> bool:
        return (BRIEF_CUSTODY in scenario.bounds) == expiring

    return Reach(f"custody: {actions}", batch.Suite(composed, "", ()), admits)


_ROLLBACK = "write cut_off write corrupt_document destroy recover"
"""A recovery from an older replica, after which nothing covers the newer, corrupt one."""
RECOVERIES = _with(_ROLLBACK)
EXPIRIES = _with(_ROLLBACK, expiring=True)
MISSED_SPLITS = _with("write stall_history cut_off split write write wait reconnect wait")
STALLED_HISTORY = _with("write stall_history write move wait wait")


def _taking_turns(seed: int) -> Scenario:
    """A focused seed in which two nodes are down in turn, and no history is transferred."""
    plain, source, names = focused().suite.draw(seed), Streams(seed).named("turns"), node_names(3)
    turns = zip(spans(source, 900.0), cycle(source.sample(names, 2)))
    crashes = [Crash(*span, name, source.choice(CRASH_POINTS), 1.0, False) for span, name in turns]
    return dataclasses.replace(plain, faults=(*[Starve(0, SAFETY_MS, name, "history") for name in names], *crashes))


TAKING_TURNS = Reach("outages in turn, without history", batch.Suite(_taking_turns, "", ()), focused("replication").admits)


def _failing_over_after_snapshots(seed: int) -> Scenario:
    """A follower returns to steady writes. Once it has a slow snapshot, the leader is cut off, and all nodes restart."""
    limits = {"client_window": 16, "commands_max": 1, "sync_ms": 0.0}
    plain, (late, *others) = steady(lagging_entries=2, snapshot_chunk_bytes=1, **limits).suite.draw(seed), node_names(3)
    faults = (
        Crash(100.0, 1_200.0, late, "anywhere", 1.0, False),
        Slow(1_200.0, SAFETY_MS, tuple(permutations(others, 2)), 80.0),
    )
    triggers = (
        aimed.Trigger("stored_partial", aimed.Action.PAUSE, lasts_ms=1_000.0),
        aimed.Trigger("stored_generation", aimed.Action.PARTITION, aimed.Target.LEADER, lasts_ms=SAFETY_MS),
        aimed.Trigger("stored_generation", aimed.Action.CUT_POWER, delay_ms=20.0, lasts_ms=10.0),
    )
    return dataclasses.replace(plain, faults=faults, aimed=aimed.AimedPlan((), triggers, 2 * SAFETY_MS))


SECOND_SNAPSHOTS = Reach("failovers after snapshots", batch.Suite(_failing_over_after_snapshots, "", ()))


def _covered_if(patch: Patch, is_enough: Callable[[Custody, list[set[NodeId]]], bool]) -> None:
    """Destroy a copy also if `is_enough` accepts the nodes that cover each of its parts."""
    real = Custody.is_covered

    def is_covered(keeper: Custody, labels: Iterable[Label], *, is_blocking: bool) -> bool:
        covering = [keeper._witnesses.covering(part) for _, part in keeper._witnesses.parts(labels)]
        return is_enough(keeper, covering) or real(keeper, labels, is_blocking=is_blocking)

    patch.set(Custody, "is_covered", is_covered)


def _compare(patch: Patch, changed: Callable[[ShardReplica, Label], Label]) -> None:
    """Make witnesses look for the entries of a changed label."""
    real = labels.has_entries
    patch.set(labels, "has_entries", lambda replica, label: real(replica, changed(replica, label)))


# -- who must confirm a deletion ---------------------------------------------------------------------------------------


@mutant("a retired copy is destroyed without witnesses", STALLED_HISTORY, checker="copies")
def destroyed_without_witnesses(patch: Patch) -> None:
    _covered_if(patch, lambda keeper, covering: True)


@mutant("a majority of the witnesses is enough, although the disk has free space", STALLED_HISTORY)
def majority_of_witnesses_enough(patch: Patch) -> None:
    _covered_if(patch, lambda keeper, covering: all(2 * len(nodes) > keeper._replication_factor for nodes in covering))


@mutant(
    "a retired copy is destroyed once one of its hash ranges is covered",
    _with("write cut_off write split write destroy recover"),
)
def one_covered_range_enough(patch: Patch) -> None:
    _covered_if(patch, lambda keeper, covering: any(len(nodes) >= keeper._replication_factor for nodes in covering))


@mutant("any running replica on the same node replaces a retired copy, whatever it holds", RECOVERIES)
def own_replica_always_covers(patch: Patch) -> None:
    def covering(asked: Witnesses, label: Label) -> set[NodeId]:
        ((shard, _),) = asked.parts([label])
        return set(real(asked, label)) | ({asked._context.node} if shard.shard in asked._context.replicas else set())

    real = patch.set(Witnesses, "covering", covering)


@mutant("a replica drops a hash range that has neither witnesses nor a retired copy", MISSED_SPLITS)
def narrowed_without_a_copy(patch: Patch) -> None:
    patch.set(SplitCleanupGuard, "_is_safe", lambda narrowing, replica, waiting: True)


# -- what a witness must have ------------------------------------------------------------------------------------------


@mutant("a replica covers a copy although it is missing the copy's command history", STALLED_HISTORY)
def covered_without_history(patch: Patch) -> None:
    def covers(replica: ShardReplica, label: Label, files: Files, *, has_copied_history: bool) -> bool:
        return labels.covers(replica, label, files, has_copied_history=True)

    patch.set(witnesses, "covers", covers)


@mutant("a replica covers a copy although it is missing large files", _with("stall_file write move wait wait"))
def covered_without_files(patch: Patch) -> None:
    def covers(replica: ShardReplica, label: Label, files: Files, *, has_copied_history: bool) -> bool:
        lacking = replica.stored.lacking
        return labels.has_entries(replica, label) and (lacking is None or lacking.first >= label.index or has_copied_history)

    patch.set(witnesses, "covers", covers)


@mutant("a replica covers a copy whose last entries it does not have", _with("stall_log write move wait wait"))
def covered_at_any_position(patch: Patch) -> None:
    def changed(replica: ShardReplica, label: Label) -> Label:
        is_same_timeline = label.line == replica.raft.configuration.lineage.timeline
        return replace(label, index=LogIndex(0), term=Term(0)) if is_same_timeline else label

    _compare(patch, changed)


@mutant(
    "a replica covers a copy from an abandoned timeline once its own log is as long", _with(f"{_ROLLBACK} write write write")
)
def covered_in_any_timeline(patch: Patch) -> None:
    _compare(patch, lambda replica, label: replace(label, line=replica.raft.configuration.lineage.timeline))


@mutant("a retired copy serves no command history", _with("write stall_history write move move destroy recover"))
def retired_copy_serves_no_history(patch: Patch) -> None:
    patch.set(RetiredHistory, "on_pull", lambda history, node, pull, now_ms: None)


# -- log entries and thaws ---------------------------------------------------------------------------------------------


@mutant("a snapshot deletes acknowledged entries that the follower has not applied", TAKING_TURNS, checker="copies")
def snapshot_deletes_unapplied_entries(patch: Patch) -> None:
    patch.set(Log, "committed_by", lambda log, meta: log.snapshot.index)
    patch.set(receiver, "_must_apply_first", lambda incoming, meta: False)


@mutant("a second snapshot replaces a follower's checkpoints with older ones", SECOND_SNAPSHOTS, checker="copies")
def snapshot_takes_replica_back(patch: Patch) -> None:
    patch.set(receiver, "merge_newer", lambda replica, partial, records, turn: MergedChunk(records))


@mutant("only one replica records a heal, and the others delete its entry", HEALS, checker="copies")
def accepted_heal_discarded(patch: Patch) -> None:
    """The checker exempts only the heals that a replica rejects (`AppliedCommands.rejected_heals`)."""
    first_to_apply: dict[bytes, Applier] = {}

    def remember(applier: Applier, task: Task, turn: ReadyBuilder) -> list[LiveDocument]:
        is_heal = bool(task.rows) and all(ran.commands[0].kind == CommandKind.HEAL for _, ran in task.rows)
        discards = is_heal and first_to_apply.setdefault(task.entry.seed, applier) is not applier
        changed: list[LiveDocument] = real(applier, task, ReadyBuilder() if discards else turn)
        if discards:
            for live in changed:
                applier._cache.save(live, turn.batch)
            turn.batch.delete_range(Family.LOG, *(keys.log_entry(applier._shard, at) for at in (task.index, keys.INDEX_MAX)))
        return changed

    real = patch.set(Applier, "_remember", remember)


@mutant("a copy that is set aside keeps only the log entries of some documents", MISSED_SPLITS, checker="copies")
def set_aside_without_some_documents(patch: Patch) -> None:
    """Such documents look as if a split had moved them, so the checker exempts their entries (`DiskContents._last_applied`)."""

    def moved(family: Family, pairs: shard_copy.Pairs, prefix: bytes) -> Batch:
        if family in (Family.RECORDS, Family.HISTORY):
            pairs = [pair for pair in pairs if key_hash(*document_in(family, pair[0])) % 2]
        copied: Batch = real(family, pairs, prefix)
        return copied

    real = patch.set(shard_copy, "_move_to_prefix", moved)


@mutant("a retired copy keeps its checkpoints and history, but not its log", focused("move"), checker="copies")
def retired_without_log(patch: Patch) -> None:
    def retire(keeper: Custody, shard: ShardId, term: Term, why: str) -> None:
        real(keeper, shard, term, why)
        erase_log(shard, keeper._context.turn.batch)

    real = patch.set(Custody, "retire", retire)


@mutant("a thaw deletes the stored checkpoint before the selected state is saved", THAWS, checker="copies")
def thaw_deletes_checkpoint(patch: Patch) -> None:
    def remember(applier: Applier, task: Task, turn: ReadyBuilder) -> list[LiveDocument]:
        changed: list[LiveDocument] = real(applier, task, turn)
        for live, ran in task.rows:
            if ran.commands[0].kind == CommandKind.THAW:
                prefix = keys.checkpoints_prefix(applier._shard, applier._cache.generation)
                turn.batch.delete(Family.RECORDS, keys.checkpoint(prefix, live.id))
        return changed

    real = patch.set(Applier, "_remember", remember)


# -- expiry and the operator -------------------------------------------------------------------------------------------


@mutant(
    "a copy expires although its range has too few healthy replicas",
    _with("write stall_history write move lose_node wait wait wait wait", expiring=True),
)
def expires_while_degraded(patch: Patch) -> None:
    patch.set(Witnesses, "responding", lambda asked, label: {NodeId(f"n{each}") for each in range(9)})


@mutant("a copy expires as soon as its range is healthy", STALLED_HISTORY)
def expires_at_once(patch: Patch) -> None:
    patch.set(Custody, "_left_ms", lambda keeper, place, record: 0)


@mutant("a copy never expires", EXPIRIES)
def never_expires(patch: Patch) -> None:
    patch.set(Custody, "_left_ms", lambda keeper, place, record: custody.KEPT_MS)


@mutant("a copy expires although the operator has asked to keep it", EXPIRIES)
def kept_copy_expires(patch: Patch) -> None:
    patch.set(Custody, "keep", lambda keeper, shard, healthy_ms: None)


@mutant("a copy stays although the operator has given it up", RECOVERIES)
def given_up_copy_stays(patch: Patch) -> None:
    patch.set(Custody, "give_up", lambda keeper, shard: None)
