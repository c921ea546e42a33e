"""Generates everything that a seed determines: the cluster's limits, the client operations, and the faults.

This is swarm testing (Groce et al., 2012): a seed enables or disables each kind of fault and picks each limit, mostly from tiny
values. Rare paths therefore become common, and a fault that would mask another is absent from many seeds.

Every scenario without disasters is recoverable. At most one node loses synced data, through a wipe or corruption. A majority
therefore always holds the acknowledged writes, and must complete every operation once all faults have ended.
"""

from __future__ import annotations

import math
import random
from dataclasses import dataclass, replace
from typing import TypeGuard

from chaos.checkers.own_writes import CREDIT_BYTES_MIN
from chaos.plans.aimed import AimedPlan
from chaos.plans.disasters import SPARES, DisasterPlan
from chaos.plans.faults import COSTLY, SAFETY_MS, ClocksAhead, Divergence, Fault, LeaderCut, WrongClock
from chaos.plans.focus import Focus
from chaos.plans.large import LargePlan
from chaos.plans.operations import ScheduledOperation
from chaos.plans.privacy import PrivacyPlan
from chaos.plans.topology import Topology
from chaos.sim import expensive_workload, help_desk, uploading
from chaos.sim.authored.plan import AuthoredPlan
from chaos.sim.bounds import PACED, PACED_SHARE, Bound, draw_bounds
from chaos.sim.broken_lanes import BROKEN_LANES
from chaos.sim.client_rebalancing import GATHERING
from chaos.sim.commit_latency import COMMITS_TIMED, FAST_MS
from chaos.sim.connection_flood import FLOODED
from chaos.sim.counted_work import COUNTED
from chaos.sim.crowds import CrowdPlan, CrowdWorkload, draw_crowd
from chaos.sim.days import (
    DEPLOY_PHASES,
    NODES_AT_START,
    NODES_JOINING,
    RENEW_BYTES_PER_SECOND,
    RENEW_CHUNK_BYTES,
    RENEW_SPLITS_MAX,
    MembershipPlan,
    MembershipScenario,
    compatible,
    draw_story,
    shifted,
    steady_work,
)
from chaos.sim.fault_plan import Theme, draw_faults, with_file_rot, with_index_rot
from chaos.sim.faulty_leader import SEEN_BY_RAFT, LeaderFault
from chaos.sim.gateway_partition import GATEWAY_PARTITION
from chaos.sim.hidden_fields import HIDES_FIELDS
from chaos.sim.old_code import SHORT_TIMELINES
from chaos.sim.operator import OperatorTask
from chaos.sim.operator_edits import CLOCK, STEPS
from chaos.sim.overload import OVERLOADED
from chaos.sim.path_faults import PATH_FAULTS
from chaos.sim.placement import PlacementScenario, draw_placement
from chaos.sim.power_cuts import CUT_OFF
from chaos.sim.random_documents import RandomDocumentWorkload
from chaos.sim.randomness import Streams
from chaos.sim.renames import RENAMES
from chaos.sim.restamps import RESTAMPS
from chaos.sim.rollouts import Rollout, draw_rollouts
from chaos.sim.store import ArchivePlan, draw_archive
from chaos.sim.transfers import TRANSFERS
from chaos.sim.workload import (
    AggregateWorkload,
    AlarmWorkload,
    BalanceWorkload,
    ConnectionWorkload,
    FlowWorkload,
    IdleWorkload,
    LinkWorkload,
    PresenceWorkload,
    PurseWorkload,
    RecreateWorkload,
    TallyWorkload,
    WasmWorkload,
    WorkerWorkload,
    Workload,
)
from cluster.documents.runtime import Settings
from cluster.ids import NodeId
from cluster.node.core.config import CoreConfig
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.shard.compaction import CompactionConfig
from cluster.shard.model.entries import COMMANDS_MAX
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, WatchGroupLimits

PATIENT_MS = 600_000.0
"""A timeout that is longer than any run, so every accepted operation must get a response."""
LEASES = 0.25
"""Share of seeds with lease reads, unless `LEASED` has another share for the seed's theme."""
LEASE_DRIFT = 0.2
"""How far two clocks may drift apart in seeds with lease reads, as a share of the election timeout."""
LEASED = {Theme.RIVALS: 0.5, Theme.LEASES: 1.0}
READ_EVERY_MS = {Theme.RIVALS: 40.0, Theme.LEASES: 15.0}
"""How often all clients read one document. The window for a stale read is short, especially with leases."""
QUIET_BEFORE_MS = 160.0
QUIET_AFTER_MS = 450.0
"""In lease seeds, writes pause for these times before a leader is partitioned and while one voter still reaches it."""
HANDOVERS = 0.3
"""Share of seeds in which an operator transfers leadership."""
THEME_SHARES = {Theme.RIVALS: 0.12, Theme.STORMS: 0.12, Theme.LEASES: 0.08}
"""Shares of the seeds with each `Theme`. All other seeds are MIXED."""
SPLIT_SHARE = 0.25
"""Share of seeds in which shards are split. Seeds about leases have no splits."""
UPGRADE_SHARE = 0.4
"""Share of seeds that deploy new code during the run.

Lease seeds never do, because an upgrade is a write and they need periods without writes.
"""
OPERATOR_EDITS = 0.25
"""Share of seeds in which an operator repairs and forks documents.

Lease seeds are excluded, because they need periods without writes. So are seeds with small session tables, where the response
to a late retry may have been evicted and is therefore unpredictable.
"""
ERASURES = 0.25
"""Share of seeds in which an operator erases documents, with the same exclusions."""
UPLOADS = 0.2
ARCHIVED_UPLOADS = 0.5
THAWS = 0.75
"""Share of seeds in which an operator thaws documents that are frozen because their replicas differ."""
LEADER_FAULTS = 0.3
"""Share of seeds in which one leader stays faulty after everything else is healed."""
SMALL_LOGS = 0.12
"""Share of seeds in which the logs reach their budget in bytes."""
FORGETFUL = 0.2
"""Share of seeds in which nodes delete old history."""
ROUTED = 0.1
"""Share of MIXED seeds in which the clients connect through routers."""
SMALL_WATCH_GROUPS = 0.3
"""Share of seeds in which even a single viewer is served through a watch group."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The size, settings and timing parameters of one simulated cluster. Most fields are named after a production setting.

    entry_cost_ms: the simulated time to apply a log entry. Without this cost, a simulated node would never use up its time
    slice for applying entries.
    drift: the rate of each node's monotonic clock.
    skew_ms: the error of each node's wall clock.
    sync_ms: the average duration of a disk sync.
    consume_ms: the time that an application takes to process a delta.
    restarted: whether all nodes are restarted once more at the end.
    invariants_checked: whether Raft runs its expensive assertions after every step.
    operation_timeout_ms: the client's timeout, after which the outcome is unknown.
    principals: the number of users that the clients belong to. One user may have several sessions.
    commands_max: the maximum number of commands per log entry. With a lower limit, a failing leader leaves more entries
    uncommitted.
    reply_timeout_ms: the time without a response after which a client closes its stream.
    snapshot_chunk_bytes: the size of a snapshot chunk.
    snapshot_bytes_per_second: the rate limit for snapshot and history transfers.
    leader_fault: a fault that continues to affect one leader after all other faults are healed.
    watch_group_limits: the thresholds at which viewers of the same document are served together, as a watch group.
    notice_after_ms: how long a leader waits to piggyback a new commit index on new entries before it sends the commit index in
    a message of its own.
    log_bytes_max: the budget for all Raft logs of a node.
    """

    nodes: int
    shards: int
    election_timeout_ms: float
    heartbeat_ms: float
    append_bytes_max: int
    window_appends: int
    tail_bytes_max: int
    every_entries: int
    kept_entries: int | None
    lagging_entries: int
    cache_bytes_max: int
    session_window: int
    sessions_max: int
    change_ring_bytes: int
    client_window: int
    watch_credit_bytes: int
    entry_cost_ms: float
    drift: tuple[float, ...]
    skew_ms: tuple[float, ...]
    sync_ms: float
    consume_ms: float
    checkpoints: bool
    restarted: bool
    invariants_checked: bool
    operation_timeout_ms: float
    principals: int
    lease_reads: bool
    lease_drift_ms: float
    replication_factor: int
    commands_max: int
    reply_timeout_ms: float
    snapshot_chunk_bytes: int
    leader_fault: LeaderFault | None
    watch_group_limits: WatchGroupLimits
    notice_after_ms: float
    standby_delay_ms: float
    snapshot_bytes_per_second: int = CoreConfig().snapshot_bytes_per_second
    log_bytes_max: int = CompactionConfig().bytes_max

    @property
    def compaction(self) -> CompactionConfig:
        """The thresholds for truncating logs. The budget in memory is a quarter of that on disk, as in production."""
        entries = (self.every_entries, self.kept_entries, self.lagging_entries)
        return CompactionConfig(*entries, bytes_max=self.log_bytes_max, cached_bytes_max=self.log_bytes_max // 4)

    @property
    def keys_max(self) -> int:
        """The number of idempotency keys that a document retains.

        With a lower value, only a third of the seeds could have operator edits.
        """
        return self.sessions_max * 15 // 16


@dataclass(frozen=True, slots=True)
class Scenario:
    """The complete input of one simulated run: the cluster's limits, the workload, the faults and the optional phases.

    Below, "convergence" is the point at which all faults are healed and the replicas have caught up.

    upgrades_ms: when each later version of the `ledger` document's code is deployed.
    operator_edits: whether an operator repairs documents and forks (copies) them.
    thaws: whether an operator thaws frozen documents.
    erasures: whether an operator erases documents. This also shortens log retention.
    uploads: whether clients upload large files (`chaos.sim.uploading`).
    hides_fields: whether an author hides a field that clients read (`chaos.sim.hidden_fields`).
    restamps: whether an operator finishes the upgrade from an earlier release (`chaos.sim.restamps`).
    renames: whether an operator renames fields and rolls that back (`chaos.sim.renames`).
    help_desk: whether tickets use the policies of organizations (`chaos.sim.help_desk`).
    slow_views: whether the code of those organizations is slow (`chaos.sim.slow_views`).
    transfers: whether an operator exports a space and imports it (`chaos.sim.transfers`).
    placement: events for the placement controller.
    story: a membership scenario, in which machines join, leave or die.
    gateway_partition: whether a gateway is partitioned from a leader after all other faults are healed.
    routers: the number of routers through which the clients connect (`chaos.sim.routers`).
    gathering: whether all clients move to one gateway after convergence.
    overload: whether clients overload a leader after convergence.
    power_cut: whether a separate single-node cluster loses power.
    flooded: whether a connection flood exhausts a node's file descriptors after convergence.
    work_counted: whether the work that requests cause is counted after convergence.
    broken_lanes: whether single lanes from a leader to a gateway break after convergence.
    path_faults: whether the run ends with links that fail without closing.
    commits_timed: whether commit latency is checked with unequal links and disks after convergence.
    splits_ms: when shards are split.
    crowd: thousands of viewers of one document.
    archive: the archive's configuration and the faults of its object store.
    history_ms: the minimum age at which nodes delete history.
    authored: an author's chaos test, whose actors are then the clients.
    sites: whether the fault injection sites are enabled (`chaos.sim.buggify`).
    bounds: the production constants that this run overrides with smaller values.
    rollouts: staged deployments and rollbacks (`chaos.sim.rollouts`).
    aimed: faults that the steps of running mechanisms trigger (`chaos.sim.aimed`).
    focus: the few things that a focused run exercises (`chaos.sim.focused`).
    large: the hosts, zones and joins of a cluster with dozens of nodes (`chaos.sim.large`).
    disasters: failures that only an operator can recover from. Such a run has its own workload (`chaos.sim.disasters`).
    privacy: scripts that run twice with different secrets, as the only workload (`chaos.sim.privacy`).
    pauses: whether commands pause, as slow ones do on a real node (`chaos.sim.pauses`).
    topology: the regions of the nodes and clients, or None for a single data center (`chaos.sim.regions`).
    """

    seed: int
    limits: Limits
    clients: int
    faults: tuple[Fault, ...]
    work: tuple[ScheduledOperation, ...]
    errands: tuple[OperatorTask, ...] = ()
    upgrades_ms: tuple[float, ...] = ()
    operator_edits: bool = False
    thaws: bool = False
    placement: PlacementScenario | None = None
    story: MembershipPlan | None = None
    gateway_partition: bool = False
    gathering: bool = False
    overload: bool = False
    splits_ms: tuple[float, ...] = ()
    crowd: CrowdPlan | None = None
    archive: ArchivePlan | None = None
    history_ms: float = math.inf
    authored: AuthoredPlan | None = None
    sites: bool = True
    erasures: bool = False
    uploads: bool = False
    routers: int = 0
    work_counted: bool = False
    transfers: bool = False
    renames: bool = False
    restamps: bool = False
    hides_fields: bool = False
    help_desk: bool = False
    slow_views: bool = False
    flooded: bool = False
    broken_lanes: bool = False
    path_faults: bool = False
    commits_timed: bool = False
    power_cut: bool = False
    bounds: tuple[Bound, ...] = ()
    rollouts: tuple[Rollout, ...] = ()
    aimed: AimedPlan | None = None
    focus: Focus | None = None
    large: LargePlan | None = None
    disasters: DisasterPlan | None = None
    privacy: PrivacyPlan | None = None
    topology: Topology | None = None
    pauses: bool = False

    @property
    def nodes(self) -> int:
        """The number of nodes in the run, including those that join later."""
        if self.large is not None:
            return len(self.large.members)
        if self.disasters is not None:
            return self.limits.nodes + SPARES
        return self.limits.nodes + (NODES_JOINING[self.story.story] if self.story is not None else 0)

    def principal(self, client: int) -> str:
        """The user to whom a client belongs."""
        if self.authored is not None:
            return self.authored.declaration.actors[client]
        return f"c{client % self.limits.principals}@sim"

    @property
    def rules(self) -> PlacementRules | None:
        """The rules of the placement controller. None if it is off."""
        source = self.story or self.placement or self.disasters or self.large
        return source.rules if source is not None else None

    @property
    def round_trip_ms(self) -> float:
        """The longest round trip between regions, or 0 without a topology."""
        return self.topology.farthest_ms if self.topology is not None else 0.0

    @property
    def restored(self) -> bool:
        """Whether the run restores the cluster from its archive after convergence."""
        return self.archive is not None and self.archive.restored

    @property
    def lasts_ms(self) -> float:
        """The duration of faults and client operations."""
        if self.large is not None:
            return self.large.lasts_ms
        if self.aimed is not None:
            return self.aimed.lasts_ms
        return SAFETY_MS * (self.story.phases if self.story is not None else 1)


def draw(seed: int, story: MembershipPlan | None = None) -> Scenario:
    """Draw the scenario of a seed. story: used instead of the one that the seed would draw."""
    streams = Streams(seed)
    theme = _theme(streams.named("theme").random()) if story is None else Theme.MIXED
    archive = draw_archive(streams) if story is None else None
    story = story or (draw_story(streams) if theme is Theme.MIXED else None)
    clients = streams.named("clients").randint(2, 4)
    limits = draw_limits(streams, clients=clients, leased=LEASED.get(theme, LEASES))
    if story is not None:
        limits = resized(limits, NODES_AT_START[story.story])
    names = node_names(limits.nodes)
    drawn = draw_faults(streams, names, clients, theme, steady=limits.lease_reads)
    pauses_ms = tuple(map(_pause_around, filter(_is_leader_cut, drawn))) if theme is Theme.LEASES else ()
    work = Workload(streams.named("workload"), clients).draw(read_every_ms=READ_EVERY_MS.get(theme), pauses_ms=pauses_ms)
    if theme is not Theme.LEASES:
        clocks = AlarmWorkload(streams.named("clocks"), clients).draw_clocks()
        clocks += AlarmWorkload(streams.named("lone alarms"), clients).draw_lone_alarms()
        notes = PresenceWorkload(streams.named("notes"), clients).draw_notes()
        drawn_work = RandomDocumentWorkload(streams.named("drawn"), clients).draw_messages()
        lobby = ConnectionWorkload(streams.named("lobby"), clients).draw_lobby()
        mirrors = LinkWorkload(streams.named("mirrors"), clients).draw_mirrors()
        echoes = LinkWorkload(streams.named("echoes"), clients).draw_echoes(mirrors)
        purses = PurseWorkload(streams.named("purses"), clients).draw_purses()
        tallies = TallyWorkload(streams.named("tallies"), clients).draw_tallies()
        scores = AggregateWorkload(streams.named("scores"), clients).draw_scores()
        tills = BalanceWorkload(streams.named("tills"), clients).draw_tills()
        kiosks = WorkerWorkload(streams.named("kiosks"), clients).draw_kiosks()
        drawn_work = (*clocks, *notes, *drawn_work, *lobby, *mirrors, *echoes, *purses, *tallies, *scores, *tills, *kiosks)
        work = tuple(sorted((*work, *drawn_work), key=lambda each: each.at_ms))
        upgrades_ms = draw_upgrades(streams)
        remade = RecreateWorkload(streams.named("remade"), clients).draw_remade(upgrades_ms, pipelined=limits.client_window > 1)
        idle = IdleWorkload(streams.named("idle"), clients).draw_idle(upgrades_ms)
        work = tuple(sorted((*work, *remade, *idle), key=lambda each: each.at_ms))
    else:
        upgrades_ms = ()
    errands = draw_errands(streams, limits, [fault.start_ms for fault in drawn if deafens(fault)])
    source = streams.named("hand")
    operator_edits = source.random() < OPERATOR_EDITS
    thaws = source.random() < THAWS
    steady = theme is Theme.LEASES or limits.keys_max <= STEPS
    operator_edits = operator_edits and not steady
    erasures = streams.named("erasures/whether").random() < ERASURES and not steady
    placement = draw_placement(streams, limits.nodes, limits.replication_factor) if theme is Theme.MIXED else None
    scenario = Scenario(
        seed,
        limits,
        clients,
        drawn,
        work,
        errands,
        upgrades_ms,
        operator_edits,
        thaws,
        placement,
        archive=archive,
        erasures=erasures,
    )
    source = streams.named("routers/count")
    if source.random() < ROUTED and theme is Theme.MIXED:
        scenario = replace(scenario, routers=source.randint(1, 3))
    source = streams.named("old history")
    if source.random() < FORGETFUL:
        scenario = replace(scenario, history_ms=source.choice((100.0, 1_000.0, 4_000.0)))
    source = streams.named("log budget")
    if source.random() < SMALL_LOGS:
        scenario = replace(scenario, limits=_with_log_budget(limits, source))
    if theme is not Theme.LEASES:
        share = UPLOADS if archive is None else ARCHIVED_UPLOADS
        scenario = replace(scenario, uploads=streams.named("uploads").random() < share and not steady)
    if story is not None:
        return _with_story(scenario, story)
    splits_ms = draw_splits(streams) if theme is not Theme.LEASES else ()
    scenario = replace(scenario, gateway_partition=streams.named("parted").random() < GATEWAY_PARTITION, splits_ms=splits_ms)
    scenario = replace(scenario, gathering=streams.named("gathering/whether").random() < GATHERING)
    scenario = replace(scenario, overload=streams.named("overload/whether").random() < OVERLOADED)
    scenario = replace(scenario, power_cut=streams.named("power cuts/whether").random() < CUT_OFF)
    scenario = replace(scenario, flooded=streams.named("connection flood/whether").random() < FLOODED)
    scenario = replace(scenario, work_counted=streams.named("counted work/whether").random() < COUNTED)
    scenario = replace(scenario, path_faults=streams.named("paths/whether").random() < PATH_FAULTS)
    if scenario.limits.watch_credit_bytes >= CREDIT_BYTES_MIN:
        scenario = replace(scenario, broken_lanes=streams.named("broken lanes/whether").random() < BROKEN_LANES)
    if scenario.limits.sync_ms <= FAST_MS and not scenario.limits.entry_cost_ms:
        scenario = replace(scenario, commits_timed=streams.named("commit latency/whether").random() < COMMITS_TIMED)
    if not scenario.power_cut:  # time does not advance on that node, so deferred work would never run
        scenario = replace(scenario, bounds=draw_bounds(streams))
    if theme is not Theme.LEASES:
        flows = FlowWorkload(streams.named("errand documents"), clients).draw_errands()
        remains = WasmWorkload(streams.named("remains"), clients).draw_remains()
        scenario = replace(scenario, work=tuple(sorted((*scenario.work, *flows, *remains), key=lambda each: each.at_ms)))
        scenario = replace(scenario, transfers=streams.named("exports/whether").random() < TRANSFERS)
        scenario = replace(scenario, restamps=streams.named("restamps/whether").random() < RESTAMPS)
        renames = streams.named("renames/whether").random() < RENAMES
        scenario = replace(scenario, renames=renames and not scenario.restamps)  # cancelling needs a finished upgrade
        hides_fields = streams.named("hidden_fields/whether").random() < HIDES_FIELDS
        scenario = replace(scenario, hides_fields=hides_fields and not scenario.restamps)  # new code needs a finished upgrade
        if streams.named("help desk/whether").random() < help_desk.SHARE:
            scenario = with_help_desk(scenario)
    if theme is not Theme.LEASES:
        used = {(work.space, work.key) for work in scenario.work} | set(uploading.ALBUMS if scenario.uploads else ())
        if operator_edits:  # the operator expects an exact position, which an upgrade would advance
            used = {name for name in used if name[0] != CLOCK}
        scenario = replace(_with_greed(scenario, streams), rollouts=draw_rollouts(streams, used))
    if any(work.space == "score" for work in scenario.work):
        scenario = replace(scenario, faults=with_index_rot(scenario.faults, streams, names))
    if scenario.uploads:
        scenario = replace(scenario, faults=with_file_rot(scenario.faults, streams, names))
    crowd = draw_crowd(streams) if theme is not Theme.LEASES else None
    return with_crowd(scenario, crowd) if crowd is not None else scenario


def _with_log_budget(limits: Limits, source: random.Random) -> Limits:
    """Limit the logs in bytes. Usually only the budget truncates them, and sometimes their replay points advance too."""
    lifted = replace(limits, every_entries=CompactionConfig().every_entries)
    limits = source.choice((limits, lifted, lifted, replace(limits, kept_entries=None)))
    return replace(limits, log_bytes_max=source.choice((1_000, 4_000, 16_000)))


def draw_authored(seed: int, plan: AuthoredPlan) -> Scenario:
    """Generate a seed's scenario for an author's test, with the usual faults but none that only test Moot itself.

    Session tables have their production size, because an early eviction would distort the test's responses. No clock is hours
    ahead, because alarms that were set at such a time would not fire within the run.
    """
    streams, actors = Streams(seed), len(plan.declaration.actors)
    theme = _theme(streams.named("theme").random())
    limits = draw_limits(streams, clients=actors, leased=LEASED.get(theme, LEASES))
    limits = replace(limits, sessions_max=Settings().sessions_max, leader_fault=None)
    drawn = draw_faults(streams, node_names(limits.nodes), actors, theme, steady=limits.lease_reads)
    faults = tuple(fault for fault in drawn if not isinstance(fault, Divergence | ClocksAhead | WrongClock))
    errands = draw_errands(streams, limits, [fault.start_ms for fault in faults if deafens(fault)])
    return Scenario(seed, limits, actors, faults, (), errands, splits_ms=draw_splits(streams), authored=plan)


def resized(limits: Limits, nodes: int) -> Limits:
    """Fit limits to a cluster that starts with this many nodes. Where machines leave, no leader may stay faulty as well."""
    drift, skew_ms = [(rates * nodes)[:nodes] for rates in (limits.drift, limits.skew_ms)]
    return replace(limits, nodes=nodes, drift=drift, skew_ms=skew_ms, replication_factor=3, leader_fault=None)


def _with_story(scenario: Scenario, story: MembershipPlan) -> Scenario:
    """Add a membership scenario.

    Only the placement controller then moves replicas, and faults and writes last until it ends.
    """
    if story.story is MembershipScenario.DEPLOY:
        story = replace(story, phases=DEPLOY_PHASES)
    names = node_names(scenario.limits.nodes)
    steady = scenario.limits.lease_reads
    found = list(scenario.faults)
    for phase in range(1, story.phases):
        drawn = draw_faults(Streams(scenario.seed + (phase << 64)), names, scenario.clients, Theme.MIXED, steady=steady)
        found += [fault for fault in shifted(drawn, phase * SAFETY_MS) if not isinstance(fault, COSTLY)]
    work = (*scenario.work, *steady_work(scenario.clients, SAFETY_MS * story.phases))
    if (
        story.story is MembershipScenario.DEPLOY
    ):  # this scenario makes its own deployments, and bounds the latency of patient clients
        work = steady_work(scenario.clients, SAFETY_MS * story.phases)
        limits = replace(scenario.limits, election_timeout_ms=1_000.0, lease_reads=False, operation_timeout_ms=PATIENT_MS)
        limits = replace(limits, sessions_max=Settings().sessions_max)
        scenario = replace(scenario, limits=limits, upgrades_ms=(), sites=False)
    if story.story is MembershipScenario.RENEW:  # slow transfers must end, so there is little else to transfer
        work = steady_work(scenario.clients, SAFETY_MS * story.phases)
        limits = replace(
            scenario.limits, snapshot_bytes_per_second=RENEW_BYTES_PER_SECOND, snapshot_chunk_bytes=RENEW_CHUNK_BYTES
        )
        scenario = replace(scenario, limits=limits, upgrades_ms=(), uploads=False, archive=None, bounds=(SHORT_TIMELINES,))
        scenario = replace(scenario, splits_ms=draw_splits(Streams(scenario.seed))[:RENEW_SPLITS_MAX])
    if Streams(scenario.seed).named("paced heartbeats").random() < PACED_SHARE:
        scenario = replace(scenario, bounds=(*scenario.bounds, PACED))
    return replace(
        scenario,
        faults=compatible(tuple(found), story),
        work=tuple(sorted(work, key=lambda each: each.at_ms)),
        errands=tuple(errand for errand in scenario.errands if errand.handover),
        placement=None,
        story=story,
    )


def _with_greed(scenario: Scenario, streams: Streams) -> Scenario:
    """In some seeds, add users that send expensive messages."""
    clients = scenario.clients + expensive_workload.CROWD
    dear = expensive_workload.ExpensiveWorkload(streams.named("greed"), clients).draw_greed()
    if not dear:
        return scenario
    work = tuple(sorted((*scenario.work, *dear), key=lambda each: each.at_ms))
    return replace(scenario, clients=clients, limits=replace(scenario.limits, principals=clients), work=work)


def with_help_desk(scenario: Scenario) -> Scenario:
    """Add organizations and their tickets, in different shards.

    A leader's stream must have room for all its permits, as it has in production, so `FOLLOWS_MAX` keeps its value.
    """
    bounds = tuple(bound for bound in scenario.bounds if bound.name != "FOLLOWS_MAX")
    return replace(scenario, help_desk=True, bounds=bounds, limits=replace(scenario.limits, shards=2))


def with_crowd(scenario: Scenario, crowd: CrowdPlan) -> Scenario:
    """Add thousands of viewers of one document, and the writes that they see."""
    shown = CrowdWorkload(Streams(scenario.seed).named("crowd/work"), scenario.clients).draw_shown()
    return replace(scenario, crowd=crowd, work=tuple(sorted((*scenario.work, *shown), key=lambda each: each.at_ms)))


def draw_upgrades(streams: Streams) -> tuple[float, ...]:
    """Draw when new code is deployed: never, once or twice."""
    source = streams.named("upgrades")
    if source.random() >= UPGRADE_SHARE:
        return ()
    times = [round(source.uniform(100, SAFETY_MS * 0.9)) for _ in range(source.choice((1, 2, 2)))]
    return tuple(sorted(times))


def draw_splits(streams: Streams) -> tuple[float, ...]:
    """Draw when shards are split, if at all."""
    source = streams.named("splits")
    if source.random() >= SPLIT_SHARE:
        return ()
    return tuple(sorted(round(source.uniform(20, SAFETY_MS * 0.8)) for _ in range(source.randint(1, 5))))


def _theme(chance: float) -> Theme:
    """The theme for a random number from 0 to 1."""
    for theme, share in THEME_SHARES.items():
        if chance < share:
            return theme
        chance -= share
    return Theme.MIXED


def _is_leader_cut(fault: Fault) -> TypeGuard[LeaderCut]:
    return isinstance(fault, LeaderCut)


def _pause_around(cut: LeaderCut) -> tuple[float, float]:
    """The period without writes around a leader partition, as (from, until).

    A leader that appends nothing is visible only through its heartbeats, and a voter that is partitioned from it misses no
    entry. That voter can therefore win an election immediately.
    """
    lasts_ms = (cut.last_ms or QUIET_AFTER_MS) if cut.partly else 0.0
    return cut.start_ms - QUIET_BEFORE_MS, cut.start_ms + lasts_ms + 10.0


def deafens(fault: Fault) -> bool:
    """Whether a fault blocks all messages to the leader, including those from its successor."""
    return isinstance(fault, LeaderCut) and fault.way == "inward"


def draw_errands(streams: Streams, limits: Limits, deafened_ms: list[float]) -> tuple[OperatorTask, ...]:
    """Generate the operator's tasks: leadership transfers in some seeds, and moves if there is a spare node.

    deafened_ms: when leaders stop receiving messages. Their leadership is transferred shortly before.
    """
    source = streams.named("operator/errands")
    found: list[OperatorTask] = []
    if deafened_ms:
        ahead_ms = [source.uniform(1, 25) for _ in deafened_ms]
        times = [at_ms - ahead for at_ms, ahead in zip(deafened_ms, ahead_ms, strict=True)]
        found += [OperatorTask(at_ms, 1, source.randrange(12), source.randrange(12), True) for at_ms in times]
    elif source.random() < HANDOVERS:
        found += [_errand(source, limits.shards, handover=True) for _ in range(source.randint(1, 5))]
    if limits.nodes > limits.replication_factor:
        found += [_errand(source, limits.shards, handover=False) for _ in range(source.randint(1, 4))]
    return tuple(sorted(found, key=lambda errand: errand.at_ms))


def _errand(source: random.Random, shards: int, *, handover: bool) -> OperatorTask:
    at_ms, shard = round(source.uniform(50, SAFETY_MS * 0.8)), source.randint(0 if handover else 1, shards)
    return OperatorTask(at_ms, shard, source.randrange(12), source.randrange(12), handover)


def node_names(nodes: int) -> list[NodeId]:
    return [NodeId(f"n{number}") for number in range(1, nodes + 1)]


def draw_limits(streams: Streams, *, clients: int, leased: float) -> Limits:
    """Draw the limits of a seed. leased: the probability of lease reads."""
    source, patience, leases, shape = map(streams.named, ("limits", "limits/clients", "limits/leases", "limits/shape"))
    pick = source.choice
    nodes = pick((3, 3, 3, 4, 5))
    election = pick((300.0, 500.0))
    drift, skewed = pick((0.0, 0.0, 0.03, 0.3)), source.random() < 0.5
    lease_reads = leases.random() < leased
    if lease_reads:
        drift = min(drift, LEASE_DRIFT / 3)  # two clocks then differ by no more than a lease allows
    rates = [1.0 + source.uniform(-drift, drift) for _ in range(nodes)]
    kept = pick((2, 8, 64))
    return Limits(
        nodes=nodes,
        shards=pick((1, 1, 2)),
        election_timeout_ms=election,
        heartbeat_ms=election / 5,
        append_bytes_max=pick((256, 4096, 1 << 20)),
        window_appends=pick((1, 2, 4)),
        tail_bytes_max=pick((0, 1024, 1 << 20)),
        every_entries=pick((4, 16, 64)),
        kept_entries=kept,
        lagging_entries=kept * pick((1, 4)),
        cache_bytes_max=pick((1, 32_768, 1 << 20)),
        session_window=pick((16, 64)),
        sessions_max=pick((2, 16, 64)),
        change_ring_bytes=pick((128, 1024, 1 << 18)),
        client_window=pick((1, 4, 16)),
        watch_credit_bytes=pick((64, 512, 1 << 18)),
        entry_cost_ms=pick((0.0, 0.0, 6.0, 25.0)),
        drift=tuple(rates),
        skew_ms=tuple(source.uniform(-2_000, 2_000) if skewed else 0.0 for _ in range(nodes)),
        sync_ms=pick((0.0, 0.3, 3.0)),
        consume_ms=pick((0.0, 5.0, 100.0)),
        checkpoints=source.random() < 0.85,
        restarted=source.random() < 0.25,
        invariants_checked=source.random() < 0.25,
        operation_timeout_ms=patience.choice((PATIENT_MS, PATIENT_MS, 3_000.0, 800.0, 250.0)),
        principals=patience.randint(1, clients),
        lease_reads=lease_reads,
        lease_drift_ms=election * LEASE_DRIFT,
        replication_factor=shape.choice((3, 5)) if nodes == 5 else 3,
        commands_max=shape.choice((1, 3, COMMANDS_MAX)),
        reply_timeout_ms=shape.choice((2_000.0, 2_000.0, PATIENT_MS)),
        snapshot_chunk_bytes=shape.choice((1, 1024, CHUNK_BYTES)),
        leader_fault=shape.choice(SEEN_BY_RAFT) if shape.random() < LEADER_FAULTS else None,
        watch_group_limits=WatchGroupLimits(1, 1, shape.choice((1, 1_000)))
        if shape.random() < SMALL_WATCH_GROUPS
        else DEFAULT_GROUP_LIMITS,
        notice_after_ms=shape.choice((0.0, 50.0, 50.0)),
        standby_delay_ms=shape.choice((0.0, 10.0, 10.0, 10.0)),
    )
