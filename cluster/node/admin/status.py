"""Reports one node's view of cluster health, for `moot status`, `moot nodes` and the metrics.

Any node can report on all nodes, even while the system shard has no leader. A shard's voters come from the local replica if
that is at least as recent as the shard map, and otherwise from the map. Node states and resource usage come from gossip.

Invariant: unknown values are omitted from the response, never reported as 0.
"""

from __future__ import annotations

import math
import platform
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from statistics import median

import cluster
from cluster.foundation.access import Role
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.http2.addresses import address_text
from cluster.gossip.messages import Load, State
from cluster.ids import NodeId, Principal, ShardId, is_router, name_of
from cluster.node.admin.context import AdminContext, Row, in_pieces, to_row
from cluster.node.admin.leader_messages import Maintenance
from cluster.node.admin.recent_work import recent_work
from cluster.node.admin.shards import retired_copies
from cluster.node.admin.shards.document_time import documents_ahead
from cluster.node.admin.shards.incomplete import index_builds, missing_data
from cluster.node.admin.shards.listing import shards_changing
from cluster.node.admin.shards.replays import replaying_replicas
from cluster.node.admin.shards.replication import is_awaiting_hosts
from cluster.node.admin.spaces.failures import failing_spaces
from cluster.node.admin.spaces.upgrades import background_upgrades
from cluster.node.core.node_core import NodeCore
from cluster.node.core.replicas.lagging import LAGGING_AFTER_MS, LaggingFollower
from cluster.node.membership.membership import NodeStatus
from cluster.node.monitoring.resource_usage import MEBIBYTE
from cluster.raft.messages import Configuration
from cluster.shard.map.nodes import HOST_PREFIX, not_to_lead
from cluster.shard.placement.domains import FailureDomains, Labels
from cluster.shard.placement.tolerance import Tolerance, Voters

LAGGING_SHOWN_MAX = 100
"""The most lagging replicas in one response. If a node stops accepting entries, all of its replicas lag."""
LOST_CODE_SHOWN_MAX = 100
UNREADABLE_SHOWN_MS = 60_000.0
"""How long undecodable messages are reported. This is generous, because some message types are sent infrequently."""


async def get_status(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.GetStatus."""
    core = context.core
    nodes = context.nodes()
    shards = core.routing.map.shards
    alive = {node.node for node in nodes if node.state is State.ALIVE}
    leaderless = []
    under_replicated = []
    async for shard in in_pieces(shards):
        if not core.clients.routes.is_led(shard.shard):
            leaderless.append(shard.shard)
        if not alive.issuperset([placement.node for placement in shard.replicas]):
            under_replicated.append(shard.shard)

    maintenance = current_maintenance(context)
    lagging = lagging_replicas(context)
    problems = peer_problems(context)
    links = _troubled_links(core)
    has_bad_link = any(not any(map(is_router, (row["sender"], row["receiver"]))) for rows in links.values() for row in rows)
    map_conflicts = context.map_conflicts()

    voters = [each async for each in in_pieces(voters_by_shard(core))]
    tolerance = Tolerance(voters, alive)
    no_help = frozenset(each.node for each in lagging).union(context.peer_refusals())
    # These nodes are alive, but do not count toward a quorum.
    useful = Tolerance(voters, alive, lambda shard: no_help) if no_help else tolerance

    replaying = replaying_replicas(context)
    is_full = bool(core.clients.routes.storage_full or core.files.no_room)
    is_store_missing = context.is_store_missing()
    ahead_ms, right_in_ms = await documents_ahead(core)
    served = not leaderless and not under_replicated and core.metadata.current.version > 0

    access = core.metadata.current.access
    is_observer = not access.secure or access.allows(Principal.parse(principal), Role.OBSERVER)
    is_operator = not access.secure or access.allows(Principal.parse(principal), Role.OPERATOR)
    return {
        "cluster_id": context.cluster_id,
        "node_id": core.node,
        "version": cluster.__version__,
        "python_version": platform.python_version(),
        "nodes_alive": len(alive),
        "nodes_total": len(nodes),
        "shards_total": len(shards),
        "shards_leaderless": sorted(leaderless),
        "shards_under_replicated": sorted(under_replicated),
        "shards_without_quorum": tolerance.stopped,
        "voters_missing": sorted(_voters_in(voters, set(tolerance.stopped)) - alive),
        "recovery_unfinished": sorted(core.replica_set.recovery.pending_lost_nodes(core.clients.routes.is_led)),
        "shards_reserved": core.replica_set.recovery.reserved,
        "retired_copies": [
            retired_copies.describe(each, context.wall_ms(), with_reason=is_observer)
            for each in core.replica_set.custody.copies()
        ],
        "has_copies": core.replica_set.lifecycle.has_copies,
        "safety_copies_until_ms": max((each.expires_ms for each in context.safety_copies.existing()), default=0),
        "code_lost": _lost_code(core) if is_observer else [],
        "failures_tolerated": useful.failures,
        "copies": useful.copies,
        **await missing_data(core, voters),
        "index_builds": await index_builds(core),
        "copies_wanted": core.metadata.current.placement.replication_factor,
        "awaits_hosts": is_awaiting_hosts(context),
        "voter_sets": _voter_sets(voters),
        "replicas_replaying": replaying,
        "disk_full": is_full,
        "wal_deleted_ms": context.wal_deleted_ms(),
        "data_directory_missing": is_store_missing,
        "shards_led_without_space": sorted(each.id for each in core.replicas.values() if each.leads) if is_full else [],
        "failure_domains": _failure_domains(context, alive, useful, tolerance),
        "shard_map_version": core.routing.map.version,
        "healthy": served and not (lagging or replaying or problems or has_bad_link or is_store_missing or map_conflicts),
        "documents_in_memory": sum(len(replica.cache) for replica in core.replicas.values()),
        "uptime_ms": int(context.monotonic_ms() - context.started_ms),
        "shards_changing": shards_changing(core),
        "maintenance": to_row(maintenance) if maintenance is not None else None,
        "replicas_lagging": [
            {"shard_id": each.shard, "node_id": each.node, "last_index": each.last, "for_ms": int(core.now_ms - each.since_ms)}
            for each in lagging[:LAGGING_SHOWN_MAX]
        ],
        "peer_problems": [{"node_id": node, "why": why} for node, why in problems],
        **links,
        "shard_map_conflicts": map_conflicts,
        "round_trips_us": _round_trips_us(core),
        "distances_ms": {peer: ms for peer, ms in core.replica_set.placement.distances.round_trips if ms},
        "rejected_hosts": context.rejected_hosts() if is_observer else [],
        "documents_ahead_ms": ahead_ms,
        "documents_right_in_ms": right_in_ms,
        "archive": _archive_progress(core, context.settings if is_operator else NO_ENTRIES),
        "alarms_held": core.metadata.current.held_alarms.unreleased,
        "shards_closed": _count_closed(core),
        "secrets": _secrets_status(context),
        "recent_work": recent_work(context, principal),
        "failing_spaces": await failing_spaces(context.core, sees_names=is_operator) if is_observer else [],
        "upgrades": await background_upgrades(core) if is_observer else [],
        "expiries": [{"what": what, "at_ms": round(at_s * 1000)} for what, at_s in context.expiries().items()],
    }


def _voters_in(voters: list[tuple[ShardId, Voters]], shards: set[ShardId]) -> set[NodeId]:
    return {node for shard, halves in voters if shard in shards for half in halves for node in half}


def _troubled_links(core: NodeCore) -> dict[str, list[Row]]:
    """Return the links that are blocked or too slow."""
    blocked = core.network.paths.list_blocked()
    slow = core.network.queues.find_saturated(LAGGING_AFTER_MS, core.now_ms)
    return {
        "blocked_links": [{"sender": sender, "receiver": receiver} for sender, receiver in blocked],
        "slow_links": [{"sender": core.node, "receiver": peer, "bytes_per_second": slow[peer]} for peer in sorted(slow)],
    }


def _count_closed(core: NodeCore) -> int:
    metadata = core.metadata.current
    if not metadata.closed:
        return 0
    return sum(metadata.is_closed((each.start, each.end)) for each in core.routing.map.shards)


def _round_trips_us(core: NodeCore) -> dict[NodeId, int]:
    """Return the measured round trips to the peers and routers that respond."""
    peers = [peer for peer in (*core.context.peers, *core.context.routers) if core.liveness.acknowledges(peer)]
    round_trips_ms = {peer: core.liveness.round_trip_ms(peer) for peer in peers}
    return {peer: round(1000 * ms) for peer, ms in round_trips_ms.items() if ms}


async def list_nodes(context: AdminContext, request: Row) -> Row:
    """AdminService.ListNodes."""
    core = context.core
    shards = core.routing.map.shards
    led = Counter([core.clients.routes.leader(shard.shard) async for shard in in_pieces(shards)])
    held = Counter([placement.node for shard in shards for placement in shard.replicas])
    clocks = _clocks_ahead_ms(core)

    rows = [
        {
            "node_id": node.node,
            "gateway_address": node.client_address,
            "peer_address": address_text(node.address.host, node.address.peer_port),
            "state": f"NODE_STATE_{node.state.name}",
            "boot_generation": node.generation,
            "shards_led": led[node.node],
            "replicas": held[node.node],
            "labels": {name: value for name, value in _labels_of(node)._asdict().items() if value},
            "version": node.tags.version,
            "clock_ahead_ms": clocks.get(node.node),
            "vitals": resource_usage_row(node.load) if node.state is State.ALIVE else None,
            "standing": f"NODE_STANDING_{node.registered.standing.name if node.registered else 'UNSPECIFIED'}",
            "standing_since_ms": node.registered.since_ms if node.registered else 0,
        }
        for node in context.nodes()
    ]

    routers = [
        {"name": name_of(router), "peer_id": router, "gateway_address": known.client_address, "version": known.release}
        for router, known in sorted(core.network.routers.attached.items())
        if router in core.network.routers.connected
    ]
    return {"nodes": rows, "routers": routers}


async def get_counters(context: AdminContext, request: Row) -> Row:
    """AdminService.GetCounters."""
    return {
        "node_id": context.core.node,
        "boot_generation": context.core.liveness.generation,
        "metrics": {name: value for name, value in (await context.node_metrics()).items() if not math.isnan(value)},
        "calls": [{"at_most_us": round(ms * 1000), "count": count} for ms, count in context.times.ranges()],
    }


async def explain_node(context: AdminContext, request: Row) -> Row:
    """AdminService.ExplainNode. Raises UnknownNode."""
    return context.explain_node(NodeId(request["node_id"]))


def lagging_replicas(context: AdminContext) -> list[LaggingFollower]:
    """Return the lagging followers that are not accepting this node's entries although their nodes are alive.

    A follower behind a slow link is only waiting for its entries.
    """
    core = context.core
    slow = core.network.queues.find_saturated(LAGGING_AFTER_MS, core.now_ms)
    found = [each for each in core.replica_set.lagging.find_stalled(core.now_ms) if each.node not in slow]
    if not found:
        return []
    alive = {node.node for node in context.nodes() if node.state is State.ALIVE}
    return [each for each in found if each.node in alive]


def peer_problems(context: AdminContext) -> list[tuple[NodeId, str]]:
    """Return the peers with which this node cannot communicate, and why: another release, secrets or settings, or a bug."""
    core = context.core
    problems = [
        (node, f"one node rejects the other's connection ({refusal})") for node, refusal in context.peer_refusals().items()
    ]
    for node, frames in core.network.unreadable.items():
        if core.now_ms - frames.last_ms < UNREADABLE_SHOWN_MS and node not in core.context.barred:
            problems.append((node, f"{frames.total} of its messages could not be decoded; last error: {frames.why}"))
    return sorted(problems)


def voters_by_shard(core: NodeCore) -> Iterator[tuple[ShardId, Voters]]:
    """Yield each shard's voter nodes, according to the latest configuration that this node knows."""
    known: dict[object, Voters] = {}
    for shard in core.routing.map.shards:
        replica = core.replicas.get(shard.shard)
        newer = replica is not None and replica.raft.configured_index >= shard.configured and replica.raft.configuration.places
        source = replica.raft.configuration if replica is not None and newer else shard.replicas
        voters = known.get(source)
        if voters is None:
            if isinstance(source, Configuration):
                voters = _voters_of(source)
            else:
                voters = (frozenset(placement.node for placement in source),)
            known[source] = voters
        yield shard.shard, voters


def _voters_of(configuration: Configuration) -> Voters:
    """Return the set of voter nodes, or two sets for a joint configuration."""
    nodes = dict(configuration.places)
    sets = [configuration.voters, configuration.outgoing] if configuration.outgoing else [configuration.voters]
    return tuple([frozenset(nodes[replica] for replica in each) for each in sets])


def _voter_sets(voters: Iterable[tuple[ShardId, Voters]]) -> list[Row]:
    alike: dict[Voters, list[ShardId]] = {}
    for shard, halves in voters:
        alike.setdefault(halves, []).append(shard)
    return [
        {"voters": sorted(new), "outgoing": sorted(old[0]) if old else [], "shards": shards}
        for (new, *old), shards in alike.items()
    ]


def current_maintenance(context: AdminContext) -> Maintenance | None:
    """Return the node or host that is currently in maintenance, if any."""
    settings = context.core.metadata.current.placement
    holder = settings.maintenance_holder(context.wall_ms())
    if holder is None:
        return None
    if holder.startswith(HOST_PREFIX):
        return Maintenance(until_ms=settings.maintenance_until_ms, host=holder.removeprefix(HOST_PREFIX))
    return Maintenance(holder, settings.maintenance_until_ms)


def resource_usage_row(load: Load | None) -> Row | None:
    """Return a node's gossiped disk and memory usage, or None if any value is missing."""
    if load is None:
        return None
    node_metrics = {
        "disk_free_bytes": load.disk_free_mib,
        "disk_free_bytes_min": load.disk_free_mib_min,
        "memory_bytes": load.memory_mib,
        "memory_free_bytes": load.memory_free_mib,
    }
    known = {name: figure * MEBIBYTE for name, figure in node_metrics.items() if figure is not None}
    return known | {"files_short": load.files_short} if len(known) == len(node_metrics) else None


def _clocks_ahead_ms(core: NodeCore) -> Mapping[NodeId, int]:
    """Return each clock's offset from the median. Relative to its own clock, a skewed node would see all others as skewed."""
    ahead_ms = core.context.clocks.peers_ahead_ms()
    if not ahead_ms:
        return {}
    median_ms = median([0.0, *ahead_ms.values()])
    return {node: round(ms - median_ms) for node, ms in {**ahead_ms, core.node: 0.0}.items()}


def _lost_code(core: NodeCore) -> list[Row]:
    """Return the code that this node cannot obtain, current code first."""
    rows: dict[bytes, Row] = {code: {"code_hash": code, "spaces": [], "current": False} for code in core.code.find_lost()}
    if not rows:
        return []
    for space in core.metadata.current.spaces:
        for code in rows.keys() & {each.code_hash for each in space.all_deployments}:
            rows[code]["spaces"].append(space.name)
            rows[code]["current"] |= code in space.served_codes
    return sorted(rows.values(), key=lambda row: not row["current"])[:LOST_CODE_SHOWN_MAX]


def _archive_progress(core: NodeCore, settings: Mapping[str, str] = NO_ENTRIES) -> Row | None:
    """Return this node's archiving progress, or None if it has no archive. settings: those that the caller may see."""
    archiver = core.archiver
    if archiver is None:
        return None
    return {
        "location": settings.get("archive", ""),
        "key_file": settings.get("archive_key_file", ""),
        "machine_credentials": settings.get("archive_credentials") == "machine",
        "lag_ms": round(archiver.lag_ms(core.now_ms)),
        "trouble": archiver.trouble,
        "ended": archiver.ended,
        "shards_cut": sorted(archiver.cut),
        "shards_without_base": sorted(archiver.without_base),
        "keeps_versions": archiver.deletions.keeps_versions,
        "probe_trouble": archiver.deletions.probe_trouble,
        "retention_trouble": archiver.deletions.retention_trouble,
        "lacks_files": archiver.files.behind,
        "files_to_fetch": len(core.files.away),
        "archive_id": archiver.identity.id.hex(),
        "unidentified": not archiver.identity.id,
        "shards_without_packs": sorted(archiver.without_packs),
        "restorable": [
            {
                "shard_id": each.id,
                "hash_begin": each.cache.interval[0],
                "hash_end": each.cache.interval[1],
                "line": each.raft.configuration.lineage.timeline,
            }
            for each in archiver.restorable
        ],
    }


def _secrets_status(context: AdminContext) -> Row | None:
    """Return the status of this node's secrets, or None in a plain cluster."""
    if context.security is None or context.security.secrets is None:
        return None
    wanted = context.core.metadata.current.access.secrets
    number = context.security.secrets.number
    row = {"number": number, "wanted": wanted.number, "made_by": wanted.made_by}
    return {**row, "theft": wanted.safe_from > 0, "stolen": number < wanted.safe_from}


def _labels_of(node: NodeStatus) -> Labels:
    """Return a node's labels. Gossip does not carry the region, which counts only once it is registered."""
    region = node.registered.region if node.registered else ""
    return Labels(region, node.tags.zone, node.tags.host)


def _find_misplaced(context: AdminContext, alive: set[NodeId], tolerance: Tolerance) -> dict[str, set[ShardId]]:
    """Return, by label, the shards that needlessly depend on one host, judging by the labels that placement uses."""
    nodes = context.core.metadata.current.nodes
    settings = context.core.metadata.current.placement
    labels = {each.node: Labels(each.region, each.zone, each.host_label) for each in nodes}
    domains = FailureDomains(labels, alive & labels.keys())
    hosts = {node: host for node, host in domains.levels["host"].items() if host}
    able = alive.intersection(labels) - not_to_lead(nodes, settings.maintenance_holder(context.wall_ms()))
    # A host's name must not be mistaken for that of a node without a host.
    by_host = tolerance.find_misplaced({node: (host,) for node, host in hosts.items()}, able, settings.replication_factor)
    by_label: dict[str, set[ShardId]] = {}
    for node, host in hosts.items():
        by_label.setdefault(labels[node].host, set()).update(by_host.get((host,), ()))
    return by_label


def _failure_domains(context: AdminContext, alive: set[NodeId], useful: Tolerance, tolerance: Tolerance) -> list[Row]:
    """Return the impact of losing each region, zone and host, except where it is obvious: a host with one node, or with all.

    useful: `tolerance` without the nodes that do not count toward a quorum.
    """
    labels = {node.node: _labels_of(node) for node in context.nodes()}
    sizes = Counter([each.host for each in labels.values()])
    hosts = {node: each.host if 1 < sizes[each.host] < len(labels) else "" for node, each in labels.items()}
    levels = FailureDomains(labels, alive).known_levels | {"host": hosts}
    misplaced = _find_misplaced(context, alive, tolerance)

    return [
        {
            "label": label,
            "name": loss.place,
            "nodes": loss.nodes,
            "failures_tolerated": loss.failures_tolerated,
            "shards_stopped": loss.stops,
            "why": loss.why,
            "shards_misplaced": sorted(misplaced.get(loss.place, ())) if label == "host" else [],
        }
        for label, domains in levels.items()
        for loss in useful.domain_losses(domains)
    ]
