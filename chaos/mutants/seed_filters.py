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
from chaos.plans import faults
from chaos.plans.faults import COSTLY, Fault
from chaos.plans.operations import WASM_SPACES
from chaos.sim import batch, bounds
from chaos.sim.batch import LARGE, ORDINARY, ROUTINES, SCRIPTED, Suite
from chaos.sim.clients import is_balanced
from chaos.sim.days import MembershipScenario
from chaos.sim.disasters.draw import BRIEF_CUSTODY
from chaos.sim.endings import has_endings
from chaos.sim.faulty_leader import LeaderFault
from chaos.sim.gateway_partition import PartitionKind, parting_of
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
class SeedFilter:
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


def _faulty(name: str, *kinds: type[Fault]) -> SeedFilter:
    return SeedFilter(name, lambda scenario: any(isinstance(fault, kinds) for fault in scenario.faults))


def _leased(name: str, fits: Callable[[Fault], bool]) -> SeedFilter:
    return SeedFilter(f"leases, {name}", lambda scenario: scenario.limits.lease_reads and any(map(fits, scenario.faults)))


def _parted(name: str, parting: PartitionKind) -> SeedFilter:
    return SeedFilter(name, lambda scenario: scenario.gateway_partition and parting_of(scenario.seed) is parting)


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


ALL = SeedFilter("", lambda scenario: True)
PACED_JOINS = SeedFilter(
    "paced heartbeats, joins", lambda scenario: bounds.PACED in scenario.bounds and scenario.nodes > scenario.limits.nodes
)
LEASES_AND_DEAF_LEADERS = _leased("deaf leaders", deafens)
LEASES_AND_PAUSES = _leased("paused leaders", lambda fault: isinstance(fault, faults.LeaderPause))
LEASES_AND_DELAYS = _leased("slow leaders", lambda fault: isinstance(fault, faults.LeaderSlow))
HANDOVERS = SeedFilter("leadership transfers", lambda scenario: any(errand.handover for errand in scenario.errands))
MOVES = SeedFilter("moves", lambda scenario: any(not errand.handover for errand in scenario.errands))
GATEWAY_PARTITION = SeedFilter("partitioned gateways", lambda scenario: scenario.gateway_partition)
NEW_GATEWAYS = _parted("new gateways, partitioned", PartitionKind.UNHEARD)
MUTE_GATEWAYS = _parted("gateways that a leader does not hear", PartitionKind.ONE_WAY)
IMPATIENT_VIEWERS = SeedFilter("impatient viewers", is_impatient)
GATHERINGS = SeedFilter("gathered clients", lambda scenario: scenario.gathering)
OVERLOADS = SeedFilter("overloaded leaders", lambda scenario: scenario.overload)
LONE_NODES = SeedFilter("nodes without peers", lambda scenario: scenario.power_cut)
FLOODS = SeedFilter("floods of connections", lambda scenario: scenario.flooded)
COUNTED_WORK = SeedFilter("counted work", lambda scenario: scenario.work_counted)
PLACEMENT = SeedFilter("placement", lambda scenario: scenario.placement is not None)
RIVALS = SeedFilter("rival leaders, many reads", _has_rivals)
PATIENT_CLIENTS = SeedFilter("patient clients", _is_patient)
ONE_CLOCK_AHEAD = SeedFilter(
    "one clock far ahead",
    lambda scenario: any(isinstance(fault, faults.WrongClock) and fault.by_ms > 0 for fault in scenario.faults),
)
WRONG_CLOCKS = SeedFilter(
    "placement, clocks that jump",
    lambda scenario: scenario.rules is not None and any(isinstance(fault, faults.ClockJump) for fault in scenario.faults),
)
LARGE_CLUSTERS = SeedFilter("large clusters", lambda scenario: True, LARGE)
HOST_MAINTENANCE = SeedFilter("host maintenance", lambda scenario: True, ROUTINES["host-maintenance"])
SHARD_GROWTH = SeedFilter("shard growth", lambda scenario: True, ROUTINES["shard-growth"])
FOUR_INITIAL_NODES = SeedFilter("large clusters, four initial nodes", lambda scenario: scenario.limits.nodes == 4, LARGE)
CLOCKS = SeedFilter("alarms", lambda scenario: any(work.space == "clock" for work in scenario.work))
LONE_ALARMS = SeedFilter("alarms of unused documents", lambda scenario: any(work.key == "lone0" for work in scenario.work))
KIOSKS = SeedFilter("functions that answer", lambda scenario: any(work.space == "kiosk" for work in scenario.work))
CLOCKS_AHEAD = SeedFilter(
    "alarms, clocks ahead",
    lambda scenario: CLOCKS.reaches(scenario) and any(isinstance(fault, faults.ClocksAhead) for fault in scenario.faults),
)
EVICTIONS_HOURS_AHEAD = SeedFilter("evicted sessions, clocks hours ahead", _evicts_sessions_hours_ahead)
LOBBIES = SeedFilter("lobbies", lambda scenario: any(work.space == "lobby" for work in scenario.work))
LOBBIES_AND_LOST_STREAMS = SeedFilter(
    "lobbies, lost streams",
    lambda scenario: LOBBIES.reaches(scenario) and any(isinstance(fault, faults.ClientBreak) for fault in scenario.faults),
)
LOBBIES_BEHIND_A_BALANCER = SeedFilter("lobbies behind a load balancer", is_balanced)
LINKS = SeedFilter("links", lambda scenario: any(work.space == "mirror" for work in scenario.work))
LINKS_IN_RINGS = SeedFilter("links in rings", lambda scenario: any(work.key == "spin0" for work in scenario.work))
TOO_MANY_LINKS = SeedFilter(
    "more links than are followed",
    lambda scenario: LINKS.reaches(scenario) and any(bound.name == "FOLLOWS_MAX" for bound in scenario.bounds),
)
LINKS_THAT_WAKE = SeedFilter(
    "links that wake, no memory",
    lambda scenario: scenario.limits.cache_bytes_max == 1 and any(work.space == "echo" for work in scenario.work),
)
ROUTERS = SeedFilter("routers", lambda scenario: scenario.routers > 0)
ROUTERS_RESTARTS = SeedFilter("routers, final restart", lambda scenario: scenario.routers > 0 and scenario.limits.restarted)
STOLEN_NODES = SeedFilter(
    "stolen nodes", lambda scenario: scenario.story is not None and scenario.story.story is MembershipScenario.STOLEN
)
DEPLOYMENTS = SeedFilter(
    "nodes killed while code is deployed",
    lambda scenario: scenario.story is not None and scenario.story.story is MembershipScenario.DEPLOY,
)
RENEWALS = SeedFilter(
    "all nodes replaced", lambda scenario: scenario.story is not None and scenario.story.story is MembershipScenario.RENEW
)
RENEWALS_WITH_WHOLE_HISTORY = SeedFilter(
    "all nodes replaced, whole history", lambda scenario: RENEWALS.reaches(scenario) and scenario.history_ms == math.inf
)
SENDS = SeedFilter("sends", lambda scenario: any(work.space == "purse" for work in scenario.work))
SENDS_AND_FORKS = SeedFilter("sends, operator edits", lambda scenario: SENDS.reaches(scenario) and scenario.operator_edits)
FLOWS = SeedFilter("flows", lambda scenario: any(work.space == "errand" for work in scenario.work))
FLOWS_AND_FORKS = SeedFilter("flows, operator edits", lambda scenario: FLOWS.reaches(scenario) and scenario.operator_edits)
TALLIES = SeedFilter("tallies", lambda scenario: any(work.space == "article" for work in scenario.work))
SETTINGS = SeedFilter("settings", lambda scenario: any(work.space == "drawn" for work in scenario.work))
TILLS = SeedFilter("payments", lambda scenario: any(work.space == "till" for work in scenario.work))
SCORES = SeedFilter("aggregates", lambda scenario: any(work.space == "score" for work in scenario.work))
SCORES_AND_SPLITS = SeedFilter("aggregates, splits", lambda scenario: SCORES.reaches(scenario) and bool(scenario.splits_ms))
REMAINS = SeedFilter("WebAssembly", lambda scenario: any(work.space in WASM_SPACES for work in scenario.work))
NOTES = SeedFilter("cursors", lambda scenario: any(work.space == "notes" for work in scenario.work))
CROWDS = SeedFilter("crowds", lambda scenario: scenario.crowd is not None)
SMALL_CROWDS = SeedFilter("small crowds", lambda scenario: scenario.limits.crowds != USUAL_CROWDS)
SMALL_CROWDS_AND_CREDIT = SeedFilter(
    "small crowds, much credit",
    lambda scenario: SMALL_CROWDS.reaches(scenario) and scenario.limits.watch_credit_bytes >= own_writes.CREDIT_BYTES_MIN,
)
BROKEN_LANES = SeedFilter("broken lanes", lambda scenario: scenario.broken_lanes)
OLDER_CODE = SeedFilter("code of release 0.2", lambda scenario: scenario.newest_code_ms is not None)
UPLOADS = SeedFilter("uploads", lambda scenario: scenario.uploads)
ARCHIVED_UPLOADS = SeedFilter("uploads, archives", lambda scenario: scenario.uploads and scenario.archive is not None)
UPLOADS_AND_MOVES = SeedFilter("uploads, moves", lambda scenario: scenario.uploads and MOVES.reaches(scenario))
RESTORED_UPLOADS = SeedFilter(
    "uploads, restores",
    lambda scenario: scenario.uploads and scenario.restored,
)
UPGRADES = SeedFilter("new code", lambda scenario: bool(scenario.upgrades_ms))
ROLLOUTS = SeedFilter("rollouts", lambda scenario: bool(scenario.rollouts))
REMADE = SeedFilter("new code, ledgers made anew", lambda scenario: any(work.key == "u0.0" for work in scenario.work))
SPLITS = SeedFilter("splits", lambda scenario: bool(scenario.splits_ms))
SPLITS_WITH_WHOLE_HISTORY = SeedFilter(
    "splits, whole history, no data lost",
    lambda scenario: (
        SPLITS.reaches(scenario)
        and scenario.history_ms == math.inf
        and not any(isinstance(fault, COSTLY) for fault in scenario.faults)
    ),
)
ARCHIVES = SeedFilter("archives", lambda scenario: scenario.archive is not None)
ARCHIVES_AND_MOVES = SeedFilter("archives, moves", lambda scenario: ARCHIVES.reaches(scenario) and MOVES.reaches(scenario))
ARCHIVES_AND_CLOCKS = SeedFilter("archives, alarms", lambda scenario: ARCHIVES.reaches(scenario) and CLOCKS.reaches(scenario))
RESTORED_CLOCKS = SeedFilter("restores, alarms", lambda scenario: CLOCKS.reaches(scenario) and scenario.restored)
OUTLIVED_ARCHIVES = SeedFilter(
    "archives, recovered shards", lambda scenario: scenario.archive is not None and scenario.archive.recovers
)
COLD_DOCUMENTS = SeedFilter(
    "archives, cold documents", lambda scenario: scenario.archive is not None and scenario.archive.config.cold_after_ms > 0
)
LATE_SURVIVORS = SeedFilter(
    "archives, late survivors",
    lambda scenario: scenario.archive is not None and scenario.archive.recovers and scenario.archive.late,
)
SMALL_LOGS = SeedFilter(
    "small log budgets",
    lambda scenario: scenario.limits.checkpoints and scenario.limits.log_bytes_max < CompactionConfig().bytes_max,
    first=2022,
)
OLD_HISTORY = SeedFilter("old history", lambda scenario: scenario.history_ms < math.inf)
ARCHIVED_HISTORY = SeedFilter(
    "archives, old history", lambda scenario: ARCHIVES.reaches(scenario) and OLD_HISTORY.reaches(scenario)
)
OPERATOR_EDITS = SeedFilter("operator edits", lambda scenario: scenario.operator_edits)
TRANSFERS = SeedFilter("transfers", lambda scenario: scenario.transfers)
ERASURES = SeedFilter("erasures", lambda scenario: scenario.erasures)
ARCHIVED_ERASURES = SeedFilter("erasures, archives", lambda scenario: scenario.erasures and ARCHIVES.reaches(scenario))
ERASURES_IN_QUIET_LOGS = SeedFilter("erasures, little truncation", _keeps_erased_entries)
LOCAL_TIME = SeedFilter("local time", has_local_time)
PURGES = SeedFilter("purges", has_purges)
ENDINGS = SeedFilter("endings", has_endings)
ENDINGS_AND_SLOW_VIEWERS = SeedFilter(
    "endings, small crowds, little credit",
    lambda scenario: has_endings(scenario) and SMALL_CROWDS.reaches(scenario) and scenario.limits.watch_credit_bytes <= 64,
)
GUESTS = SeedFilter("guests", has_guests)
WEBHOOKS = SeedFilter("webhooks", has_webhooks)
RESTORED_ERASURES = SeedFilter(
    "erasures, restores",
    lambda scenario: scenario.erasures and scenario.restored,
)
ONE_DIVERGES = SeedFilter("one node diverges", lambda scenario: any(map(_diverges_alone, scenario.faults)))
THAWS = SeedFilter("thaws", lambda scenario: scenario.thaws and any(map(_diverges_everywhere, scenario.faults)))
FAULTY_LEADERS = SeedFilter("faulty leaders", lambda scenario: scenario.limits.leader_fault is not None)
HUNG_LEADERS = SeedFilter("hung leaders", lambda scenario: scenario.limits.leader_fault is LeaderFault.HUNG)
DAMAGED_RECORDS = SeedFilter("damaged records", lambda scenario: _damages(scenario, Family.RECORDS))
DAMAGED_LOGS = SeedFilter("damaged logs", lambda scenario: _damages(scenario, Family.LOG))
DAMAGED_CODE = SeedFilter(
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
CUSTODY = SeedFilter("retired copies", lambda scenario: True, batch.CUSTODY)
CUSTODY_EXPIRING = SeedFilter("retired copies that expire", lambda scenario: BRIEF_CUSTODY in scenario.bounds, batch.CUSTODY)


def in_episode(episode: str) -> SeedFilter:
    """The seeds of one scripted disaster."""
    return SeedFilter(f"episode {episode}", lambda scenario: True, SCRIPTED[episode])


def from_seed(suite: Suite, seed: int) -> SeedFilter:
    """The seeds of a suite, starting at the regression seed of a rare bug that has no episode."""
    return SeedFilter(f"{suite.option} from seed {seed}", lambda scenario: True, suite, seed)
