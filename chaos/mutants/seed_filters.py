"""Filters that select the seeds that can expose a mutant.

For example, a seed without leases cannot expose a lease bug, so it is skipped for that mutant. A filter depends only on the
seed's scenario, never on whether the seed detects the mutant. The only exception is `from_seed`.

A seed may be skipped only if it does not execute the mutated code, or almost never exposes its effect. If neither is obvious,
the mutant runs against all seeds.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from chaos.checkers import own_writes
from chaos.sim import batch, bounds, faults, wasm_residue
from chaos.sim.batch import LARGE, ORDINARY, ROUTINES, SCRIPTED, Suite
from chaos.sim.clients import is_balanced
from chaos.sim.days import Story
from chaos.sim.disasters.draw import BRIEF_CUSTODY
from chaos.sim.endings import has_endings
from chaos.sim.fault_plan import COSTLY
from chaos.sim.faults import Fault
from chaos.sim.faulty_leader import LeaderFault
from chaos.sim.gateway_partition import Parting, parting_of
from chaos.sim.guests import has_guests
from chaos.sim.local_time import has_local_time
from chaos.sim.purges import has_purges
from chaos.sim.scenario import PATIENT_MS, Scenario, deafens
from chaos.sim.watch_churn import is_impatient
from chaos.sim.webhooks import has_webhooks
from cluster.foundation.session.operations import Kind
from cluster.shard.compaction import CompactionConfig
from cluster.shard.reads.viewers import USUAL_CROWDS
from cluster.shard.storage.engine import Family

READS_MANY = 150
ENTRIES_MANY = 64
CALLS_FEW = 330
SESSIONS_FEW = 2
HOUR_MS = 3_600_000


@dataclass(frozen=True, slots=True)
class Reach:
    """A filter for the simulator seeds that can expose a mutant.

    name: a description of the selected seeds, for the results table.
    reaches: whether a scenario is selected.
    suite: the suite that generates the scenarios.
    first: the seed at which every search starts, if the bug is too rare for arbitrary seeds.
    """

    name: str
    reaches: Callable[[Scenario], bool]
    suite: Suite = ORDINARY
    first: int | None = None


def _faulty(name: str, *kinds: type[Fault]) -> Reach:
    return Reach(name, lambda scenario: any(isinstance(fault, kinds) for fault in scenario.faults))


def _leased(name: str, fits: Callable[[Fault], bool]) -> Reach:
    return Reach(f"leases, {name}", lambda scenario: scenario.limits.lease_reads and any(map(fits, scenario.faults)))


def _parted(name: str, parting: Parting) -> Reach:
    return Reach(name, lambda scenario: scenario.gateway_partition and parting_of(scenario.seed) is parting)


def _damages(scenario: Scenario, family: Family) -> bool:
    damaging = (fault for fault in scenario.faults if isinstance(fault, faults.BitFlip | faults.Misdirected))
    return any(fault.family == family for fault in damaging)


def _diverges_everywhere(fault: Fault) -> bool:
    return isinstance(fault, faults.Divergence) and fault.everywhere


def _diverges_alone(fault: Fault) -> bool:
    return isinstance(fault, faults.Divergence) and not fault.everywhere


def _is_patient(scenario: Scenario) -> bool:
    """Other clients ask again after a while, or give up. That hides an answer that never comes."""
    return scenario.limits.operation_timeout_ms == scenario.limits.reply_timeout_ms == PATIENT_MS


def _has_rivals(scenario: Scenario) -> bool:
    """A stale read shows only for a moment, at a leader that does not know yet that another one is elected."""
    reads = sum(work.kind is Kind.READ for work in scenario.work)
    return reads >= READS_MANY and any(isinstance(fault, faults.LeaderCut) for fault in scenario.faults)


def _evicts_sessions_hours_ahead(scenario: Scenario) -> bool:
    is_ahead = any(isinstance(fault, faults.ClocksAhead) and fault.by_ms >= HOUR_MS for fault in scenario.faults)
    return is_ahead and scenario.limits.sessions_max <= SESSIONS_FEW


def _keeps_erased_entries(scenario: Scenario) -> bool:
    """In other seeds, a log is usually truncated because of its length before its entries expire."""
    limits = scenario.limits
    return scenario.erasures and limits.checkpoints and limits.kept_entries >= ENTRIES_MANY and len(scenario.work) < CALLS_FEW


ALL = Reach("", lambda scenario: True)
PACED_JOINS = Reach(
    "paced heartbeats, joins", lambda scenario: bounds.PACED in scenario.bounds and scenario.nodes > scenario.limits.nodes
)
LEASES_AND_DEAF_LEADERS = _leased("deaf leaders", deafens)
LEASES_AND_PAUSES = _leased("paused leaders", lambda fault: isinstance(fault, faults.LeaderPause))
LEASES_AND_DELAYS = _leased("slow leaders", lambda fault: isinstance(fault, faults.LeaderSlow))
HANDOVERS = Reach("leadership transfers", lambda scenario: any(errand.handover for errand in scenario.errands))
MOVES = Reach("moves", lambda scenario: any(not errand.handover for errand in scenario.errands))
GATEWAY_PARTITION = Reach("partitioned gateways", lambda scenario: scenario.gateway_partition)
NEW_GATEWAYS = _parted("new gateways, partitioned", Parting.UNHEARD)
MUTE_GATEWAYS = _parted("gateways that a leader does not hear", Parting.ONE_WAY)
IMPATIENT_VIEWERS = Reach("impatient viewers", is_impatient)
GATHERINGS = Reach("gathered clients", lambda scenario: scenario.gathering)
OVERLOADS = Reach("overloaded leaders", lambda scenario: scenario.overload)
LONE_NODES = Reach("nodes without peers", lambda scenario: scenario.power_cut)
FLOODS = Reach("floods of connections", lambda scenario: scenario.flooded)
COUNTED_WORK = Reach("counted work", lambda scenario: scenario.work_counted)
PLACEMENT = Reach("placement", lambda scenario: scenario.placement is not None)
RIVALS = Reach("rival leaders, many reads", _has_rivals)
PATIENT_CLIENTS = Reach("patient clients", _is_patient)
ONE_CLOCK_AHEAD = Reach(
    "one clock far ahead",
    lambda scenario: any(isinstance(fault, faults.WrongClock) and fault.by_ms > 0 for fault in scenario.faults),
)
WRONG_CLOCKS = Reach(
    "placement, clocks that jump",
    lambda scenario: scenario.rules is not None and any(isinstance(fault, faults.ClockJump) for fault in scenario.faults),
)
LARGE_CLUSTERS = Reach("large clusters", lambda scenario: True, LARGE)
HOST_MAINTENANCE = Reach("host maintenance", lambda scenario: True, ROUTINES["host-maintenance"])
SHARD_GROWTH = Reach("shard growth", lambda scenario: True, ROUTINES["shard-growth"])
FOUR_INITIAL_NODES = Reach("large clusters, four initial nodes", lambda scenario: scenario.limits.nodes == 4, LARGE)
CLOCKS = Reach("alarms", lambda scenario: any(work.space == "clock" for work in scenario.work))
LONE_ALARMS = Reach("alarms of unused documents", lambda scenario: any(work.key == "lone0" for work in scenario.work))
KIOSKS = Reach("functions that answer", lambda scenario: any(work.space == "kiosk" for work in scenario.work))
CLOCKS_AHEAD = Reach(
    "alarms, clocks ahead",
    lambda scenario: CLOCKS.reaches(scenario) and any(isinstance(fault, faults.ClocksAhead) for fault in scenario.faults),
)
EVICTIONS_HOURS_AHEAD = Reach("evicted sessions, clocks hours ahead", _evicts_sessions_hours_ahead)
LOBBIES = Reach("lobbies", lambda scenario: any(work.space == "lobby" for work in scenario.work))
LOBBIES_AND_LOST_STREAMS = Reach(
    "lobbies, lost streams",
    lambda scenario: LOBBIES.reaches(scenario) and any(isinstance(fault, faults.ClientBreak) for fault in scenario.faults),
)
LOBBIES_BEHIND_A_BALANCER = Reach("lobbies behind a load balancer", is_balanced)
LINKS = Reach("links", lambda scenario: any(work.space == "mirror" for work in scenario.work))
LINKS_IN_RINGS = Reach("links in rings", lambda scenario: any(work.key == "spin0" for work in scenario.work))
TOO_MANY_LINKS = Reach(
    "more links than are followed",
    lambda scenario: LINKS.reaches(scenario) and any(bound.name == "FOLLOWS_MAX" for bound in scenario.bounds),
)
LINKS_THAT_WAKE = Reach(
    "links that wake, no memory",
    lambda scenario: scenario.limits.cache_bytes_max == 1 and any(work.space == "echo" for work in scenario.work),
)
ROUTERS = Reach("routers", lambda scenario: scenario.routers > 0)
ROUTERS_RESTARTS = Reach("routers, final restart", lambda scenario: scenario.routers > 0 and scenario.limits.restarted)
STOLEN_NODES = Reach("stolen nodes", lambda scenario: scenario.story is not None and scenario.story.story is Story.STOLEN)
DEPLOYMENTS = Reach(
    "nodes killed while code is deployed", lambda scenario: scenario.story is not None and scenario.story.story is Story.DEPLOY
)
RENEWALS = Reach("all nodes replaced", lambda scenario: scenario.story is not None and scenario.story.story is Story.RENEW)
RENEWALS_WITH_WHOLE_HISTORY = Reach(
    "all nodes replaced, whole history", lambda scenario: RENEWALS.reaches(scenario) and scenario.history_ms == math.inf
)
SENDS = Reach("sends", lambda scenario: any(work.space == "purse" for work in scenario.work))
SENDS_AND_FORKS = Reach("sends, operator edits", lambda scenario: SENDS.reaches(scenario) and scenario.operator_edits)
FLOWS = Reach("flows", lambda scenario: any(work.space == "errand" for work in scenario.work))
FLOWS_AND_FORKS = Reach("flows, operator edits", lambda scenario: FLOWS.reaches(scenario) and scenario.operator_edits)
TALLIES = Reach("tallies", lambda scenario: any(work.space == "article" for work in scenario.work))
SETTINGS = Reach("settings", lambda scenario: any(work.space == "drawn" for work in scenario.work))
TILLS = Reach("payments", lambda scenario: any(work.space == "till" for work in scenario.work))
SCORES = Reach("aggregates", lambda scenario: any(work.space == "score" for work in scenario.work))
SCORES_AND_SPLITS = Reach("aggregates, splits", lambda scenario: SCORES.reaches(scenario) and bool(scenario.splits_ms))
REMAINS = Reach("WebAssembly", lambda scenario: any(work.space in wasm_residue.SPACES for work in scenario.work))
NOTES = Reach("cursors", lambda scenario: any(work.space == "notes" for work in scenario.work))
CROWDS = Reach("crowds", lambda scenario: scenario.crowd is not None)
SMALL_CROWDS = Reach("small crowds", lambda scenario: scenario.limits.crowds != USUAL_CROWDS)
SMALL_CROWDS_AND_CREDIT = Reach(
    "small crowds, much credit",
    lambda scenario: SMALL_CROWDS.reaches(scenario) and scenario.limits.watch_credit_bytes >= own_writes.CREDIT_BYTES_MIN,
)
BROKEN_LANES = Reach("broken lanes", lambda scenario: scenario.broken_lanes)
OLDER_CODE = Reach("code of release 0.2", lambda scenario: scenario.newest_code_ms is not None)
UPLOADS = Reach("uploads", lambda scenario: scenario.uploads)
ARCHIVED_UPLOADS = Reach("uploads, archives", lambda scenario: scenario.uploads and scenario.archive is not None)
UPLOADS_AND_MOVES = Reach("uploads, moves", lambda scenario: scenario.uploads and MOVES.reaches(scenario))
RESTORED_UPLOADS = Reach(
    "uploads, restores",
    lambda scenario: scenario.uploads and scenario.restored,
)
UPGRADES = Reach("new code", lambda scenario: bool(scenario.upgrades_ms))
ROLLOUTS = Reach("rollouts", lambda scenario: bool(scenario.rollouts))
REMADE = Reach("new code, ledgers made anew", lambda scenario: any(work.key == "u0.0" for work in scenario.work))
SPLITS = Reach("splits", lambda scenario: bool(scenario.splits_ms))
SPLITS_WITH_WHOLE_HISTORY = Reach(
    "splits, whole history, no data lost",
    lambda scenario: (
        SPLITS.reaches(scenario)
        and scenario.history_ms == math.inf
        and not any(isinstance(fault, COSTLY) for fault in scenario.faults)
    ),
)
ARCHIVES = Reach("archives", lambda scenario: scenario.archive is not None)
ARCHIVES_AND_MOVES = Reach("archives, moves", lambda scenario: ARCHIVES.reaches(scenario) and MOVES.reaches(scenario))
ARCHIVES_AND_CLOCKS = Reach("archives, alarms", lambda scenario: ARCHIVES.reaches(scenario) and CLOCKS.reaches(scenario))
RESTORED_CLOCKS = Reach("restores, alarms", lambda scenario: CLOCKS.reaches(scenario) and scenario.restored)
OUTLIVED_ARCHIVES = Reach(
    "archives, recovered shards", lambda scenario: scenario.archive is not None and scenario.archive.recovers
)
COLD_DOCUMENTS = Reach(
    "archives, cold documents", lambda scenario: scenario.archive is not None and scenario.archive.config.cold_after_ms > 0
)
LATE_SURVIVORS = Reach(
    "archives, late survivors",
    lambda scenario: scenario.archive is not None and scenario.archive.recovers and scenario.archive.late,
)
SMALL_LOGS = Reach(
    "small log budgets",
    lambda scenario: scenario.limits.checkpoints and scenario.limits.log_bytes_max < CompactionConfig().bytes_max,
    first=2022,
)
OLD_HISTORY = Reach("old history", lambda scenario: scenario.history_ms < math.inf)
ARCHIVED_HISTORY = Reach("archives, old history", lambda scenario: ARCHIVES.reaches(scenario) and OLD_HISTORY.reaches(scenario))
OPERATOR_EDITS = Reach("operator edits", lambda scenario: scenario.operator_edits)
TRANSFERS = Reach("transfers", lambda scenario: scenario.transfers)
ERASURES = Reach("erasures", lambda scenario: scenario.erasures)
ARCHIVED_ERASURES = Reach("erasures, archives", lambda scenario: scenario.erasures and ARCHIVES.reaches(scenario))
ERASURES_IN_QUIET_LOGS = Reach("erasures, little truncation", _keeps_erased_entries)
LOCAL_TIME = Reach("local time", has_local_time)
PURGES = Reach("purges", has_purges)
ENDINGS = Reach("endings", has_endings)
ENDINGS_AND_SLOW_VIEWERS = Reach(
    "endings, small crowds, little credit",
    lambda scenario: has_endings(scenario) and SMALL_CROWDS.reaches(scenario) and scenario.limits.watch_credit_bytes <= 64,
)
GUESTS = Reach("guests", has_guests)
WEBHOOKS = Reach("webhooks", has_webhooks)
RESTORED_ERASURES = Reach(
    "erasures, restores",
    lambda scenario: scenario.erasures and scenario.restored,
)
ONE_DIVERGES = Reach("one node diverges", lambda scenario: any(map(_diverges_alone, scenario.faults)))
THAWS = Reach("thaws", lambda scenario: scenario.thaws and any(map(_diverges_everywhere, scenario.faults)))
FAULTY_LEADERS = Reach("faulty leaders", lambda scenario: scenario.limits.leader_fault is not None)
HUNG_LEADERS = Reach("hung leaders", lambda scenario: scenario.limits.leader_fault is LeaderFault.HUNG)
DAMAGED_RECORDS = Reach("damaged records", lambda scenario: _damages(scenario, Family.RECORDS))
DAMAGED_LOGS = Reach("damaged logs", lambda scenario: _damages(scenario, Family.LOG))
DAMAGED_CODE = Reach(
    "damaged code, sound logs",
    lambda scenario: (
        _damages(scenario, Family.BUNDLES) and not (_damages(scenario, Family.LOG) or _damages(scenario, Family.META))
    ),
)
DAMAGED_FILES = _faulty("damaged files", faults.FileRot)
CLOCK_JUMPS = _faulty("clocks that jump", faults.ClockJump)
FULL_DISKS = _faulty("full disks", faults.NoRoom)
FAILED_READS = _faulty("failed reads", faults.ReadsFail)
WIPES = _faulty("wiped nodes", faults.Wipe)
POWER_CUTS = _faulty("power cuts", faults.PowerLoss)
TORN_LOGS = _faulty("torn logs", faults.TornCrash)
CUSTODY = Reach("retired copies", lambda scenario: True, batch.CUSTODY)
CUSTODY_EXPIRING = Reach("retired copies that expire", lambda scenario: BRIEF_CUSTODY in scenario.bounds, batch.CUSTODY)


def in_episode(episode: str) -> Reach:
    """The seeds of one scripted disaster."""
    return Reach(f"episode {episode}", lambda scenario: True, SCRIPTED[episode])


def from_seed(suite: Suite, seed: int) -> Reach:
    """The seeds of a suite, starting at the regression seed of a rare bug that has no episode."""
    return Reach(f"{suite.option} from seed {seed}", lambda scenario: True, suite, seed)
