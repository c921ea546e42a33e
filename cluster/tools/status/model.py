"""The model of a cluster from which `moot status` derives its verdict, its failure table, its findings and their remedies.

The model is a pure function of the facts that `cluster.tools.status.status` collects. Every question about availability or
redundancy has one answer here, so the parts of the output cannot contradict each other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Set
from functools import cached_property
from itertools import chain
from typing import Final

from cluster.foundation.humanize import natural_order
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId, is_router
from cluster.shard.placement.domains import FailureDomains, Labels
from cluster.shard.placement.tolerance import Tolerance, Voters
from cluster.tools.rpc.rows import Row
from cluster.tools.status.blocked_shards import blocked_remedies

LOOPBACK: Final = ("127.", "localhost:", "[::1]:")
DISTANT_MS: Final = 10
"""Nodes with such a round trip are in different regions. The zones of one region are a few milliseconds apart."""
_RUNNING_KINDS: Final = frozenset({"parked", "split"})
"""The kinds of halt in which the replica still serves its other documents."""


class ClusterModel:
    """The nodes, hosts, shards and copies of a cluster, and what is already wrong with them.

    data: the facts, in the format of `moot status --json`.
    nodes: the row of each node.
    down: the nodes that their peers do not consider alive.
    silent: the nodes that their peers still consider alive, but that did not respond. They may just have been killed.
    full: the live nodes that are out of disk space.
    without_directory: the running nodes whose data directory is missing. They still vote, but their copies are not durable.
    voters: the voters of each shard. Empty if no node has reported them.
    without_quorum: the shards that have no majority of live voters.
    missing: the nodes that a recovery must account for.
    without_space: the other shards whose leader has no disk space, or that have no majority of voters with space.
    blocked: the shards that have a quorum but no replica that could lead, each with its remedy.
    unmapped: the shards that have a halted replica but are missing from the shard map. They count as leaderless, because a
    leader would have added them.
    leaderless: the remaining shards without a leader.
    unavailable: the shards that cannot be relied on to accept commands: all of the above, those whose leader is replaying its
    log, and those whose live voters have all halted.
    tolerance: the effect of further failures. It counts only replicas that work.
    """

    def __init__(self, data: Row) -> None:
        self.data = data
        self.nodes: dict[NodeId, Row] = {row["node_id"]: row for row in data["nodes"]}
        self.alive = frozenset(node for node, row in self.nodes.items() if row["state"] == "alive")
        self.down = frozenset(self.nodes) - self.alive
        self.silent = frozenset(node for node in self.alive if self.nodes[node]["gateway_address"] in data["unreachable"])
        self.full = frozenset(node for node in self.alive - self.silent if _is_full(self.nodes[node]))
        self.without_directory = frozenset(node for node, row in self.nodes.items() if row.get("data_directory_missing"))
        self.blocked_links: list[Row] = data.get("blocked_links", [])

        self.voters = dict(_voters(data.get("voter_sets", ()))) if self.nodes else {}
        self.without_quorum = {*data["shards_without_quorum"], *Tolerance(self.voters.items(), self.alive).stopped}
        stopped_voters = {node for shard in self.without_quorum for half in self.voters.get(shard, ()) for node in half}
        self.missing = self.down.union(data["voters_missing"], stopped_voters - self.alive)
        starved = Tolerance(self.voters.items(), self.alive - self.full).stopped
        self.without_space = {*starved, *data.get("shards_led_without_space", ())} - self.without_quorum
        self.blocked = dict(blocked_remedies(data))
        self.unmapped = {row["shard"] for row in data["halted"]} - self.voters.keys() if self.voters else set()
        self.leaderless = self.unmapped.union(data["shards_leaderless"]) - self.without_quorum - self.blocked.keys()
        replaying = [row["shard"] for row in data.get("replicas_replaying", ()) if row["leads"]]
        halted = [row for row in data["halted"] if row["kind"] not in _RUNNING_KINDS]
        faulty = _by_shard((row["shard"], row["node_id"]) for row in (*halted, *data["replicas_lagging"]))
        # An only voter remains the leader even if it has halted.
        stuck = [shard for shard in faulty.keys() & self.voters.keys() if self.voters[shard][0] & self.alive <= faulty[shard]]
        self.unavailable = self.without_quorum.union(self.without_space, self.blocked, self.leaderless, replaying, stuck)

        impaired = self.silent | self.full | self.without_directory | {row["peer"] for row in data["peer_problems"]}
        impaired |= find_cut_off(self.blocked_links)
        self.tolerance = Tolerance(self.voters.items(), self.alive, lambda shard: impaired.union(faulty.get(shard, ())))

        rows = data.get("replicas_incomplete", ())
        incomplete = _by_shard((shard, row["node_id"]) for row in rows for shard in row["shards"])
        self._copies: dict[frozenset[NodeId], list[ShardId]] = {}
        for shard, halves in self.voters.items():
            for half in halves:
                nodes = (half & self.alive).difference(impaired, faulty.get(shard, ()), incomplete.get(shard, ()))
                self._copies.setdefault(nodes, []).append(shard)

    # -- redundancy --------------------------------------------------------------------------------------------------

    @property
    def copies(self) -> int:
        """The fewest complete, working copies of any shard."""
        return min(map(len, self._copies), default=int(self.data["copies"]))

    @property
    def lacks_copies(self) -> bool:
        """Whether any shard has fewer complete copies than the replication factor."""
        return self.copies < int(self.data["copies_wanted"])

    @property
    def voters_min(self) -> int:
        """The fewest voters of any shard, whether or not they work."""
        return min((len(half) for halves in self.voters.values() for half in halves), default=self.copies)

    @cached_property
    def short_of_voters(self) -> set[ShardId]:
        """The shards that have fewer voters than the replication factor, whether or not those work."""
        wanted = self.data["copies_wanted"]
        return {shard for shard, halves in self.voters.items() if min(map(len, halves)) < wanted}

    @property
    def is_growing(self) -> bool:
        """Whether shards are gaining voters while nothing has failed. New replicas then compile code and replay logs."""
        is_intact = not (self.down or self.silent or self.full or self.unavailable)
        return is_intact and bool(self.short_of_voters) and len(self.able) >= self.data["copies_wanted"]

    @property
    def failures_tolerated(self) -> int:
        """The number of arbitrary nodes that can fail while every shard keeps its quorum and a complete copy."""
        if not self.voters:
            return max(0, int(self.data["failures_tolerated"]) - len(self.silent))
        return max(0, min(self.tolerance.failures, min(map(len, self._copies)) - 1))

    def last_copies_on(self, nodes: Set[NodeId]) -> set[ShardId]:
        """Return the shards that have complete copies only on these nodes."""
        return {shard for holders, shards in self._copies.items() if holders and holders <= nodes for shard in shards}

    def shards_on(self, nodes: Set[NodeId]) -> set[ShardId]:
        """Return the shards that have a voter on one of these nodes."""
        return {shard for shard, halves in self.voters.items() if any(half & nodes for half in halves)}

    # -- failure domains ---------------------------------------------------------------------------------------------

    def hosts(self, nodes: Iterable[NodeId]) -> list[tuple[str, list[NodeId]]]:
        """Group nodes by their host label. A node without one is a group of its own, with an empty label."""
        groups: dict[tuple[str, str], list[NodeId]] = {}
        for node in sorted(nodes, key=natural_order):
            host = self.nodes[node]["labels"].get("host", "")
            groups.setdefault((host, "" if host else node), []).append(node)
        return [(host, there) for (host, _), there in groups.items()]

    @cached_property
    def domains(self) -> FailureDomains:
        """The failure domains that the labels describe."""
        return FailureDomains({node: Labels(**row["labels"]) for node, row in self.nodes.items()}, self.alive)

    def members(self, level: str) -> dict[str, list[NodeId]]:
        """Return the nodes of each region or zone."""
        names = self.domains.known_levels.get(level, {})
        found: dict[str, list[NodeId]] = {}
        for node in sorted(names, key=natural_order):
            if names[node]:
                found.setdefault(names[node], []).append(node)
        return found

    @property
    def lost_domains(self) -> list[tuple[str, list[NodeId]]]:
        """The regions and then the zones whose nodes are all down or silent, each with its nodes."""
        absent = self.absent
        return [
            (f"{level} {name}", there)
            for level in ("region", "zone")
            for name, there in self.members(level).items()
            if absent.issuperset(there)
        ]

    @cached_property
    def sites(self) -> list[list[NodeId]]:
        """The responding nodes, grouped so that any two nodes of different groups have measured that they are distant."""
        sites: list[list[NodeId]] = []
        for node in sorted(self.alive - self.silent):
            near = [site for site in sites if not all(self._are_distant(node, other) for other in site)]
            sites = [site for site in sites if site not in near]
            sites.append(sorted(chain([node], *near), key=natural_order))
        return sorted(sites, key=lambda site: natural_order(site[0]))

    def _are_distant(self, one: NodeId, other: NodeId) -> bool:
        """Return whether both nodes say so. Load only adds to a round trip, so the lower measurement is the better one."""
        both_ms = [self.nodes[node].get("distances_ms", {}).get(peer, 0) for node, peer in ((one, other), (other, one))]
        return bool(min(both_ms) >= DISTANT_MS)

    @property
    def cuts(self) -> dict[str, list[NodeId]]:
        """The nodes and regions of a local cluster that are cut off, each with its nodes."""
        cuts: dict[str, list[NodeId]] = {}
        for node, row in self.nodes.items():
            if row.get("cut"):
                cuts.setdefault(row["cut"], []).append(node)
        return cuts

    @property
    def absent(self) -> frozenset[NodeId]:
        """The nodes that are down or silent. A blocked link explains silence, because it also carries status requests."""
        return self.down | self.silent.difference(*[link.values() for link in self.blocked_links])

    @property
    def vital_hosts(self) -> list[str]:
        """The hosts with several nodes whose loss would stop a shard or take its last complete copy."""
        shared = [(host, set(there)) for host, there in self.hosts(self.nodes) if len(there) > 1]
        return [host for host, there in shared if self.tolerance.without(there) or self.last_copies_on(there)]

    @property
    def is_local(self) -> bool:
        """Whether all nodes share a machine without having a host label, because they listen on loopback."""
        rows = self.nodes.values()
        return bool(rows) and all(not row["labels"].get("host") and row["gateway_address"].startswith(LOOPBACK) for row in rows)

    @property
    def shared_copies(self) -> dict[str, set[ShardId]]:
        """By host label, the shards that have several voters, all of them on that host."""
        found: dict[str, set[ShardId]] = {}
        for shard, halves in self.voters.items():
            nodes = frozenset[NodeId]().union(*halves)
            hosts = {self.nodes[node]["labels"].get("host") if node in self.nodes else None for node in nodes}
            if len(nodes) > 1 and len(hosts) == 1 and (host := hosts.pop()):
                found.setdefault(host, set()).add(shard)
        return found

    # -- the preconditions of remedies -------------------------------------------------------------------------------

    @property
    def able(self) -> frozenset[NodeId]:
        """The nodes that can receive replicas."""
        usable = self.alive - self.silent - self.full - self.without_directory
        return frozenset(node for node in usable if self.nodes[node]["standing"] in ("active", "unspecified"))

    @cached_property
    def can_change_members(self) -> bool:
        """Whether nodes can be added and removed, which requires a leader and a responsive majority in every shard."""
        is_led = not (self.without_quorum or self.blocked or self.leaderless or self.data["recovery_unfinished"])
        return is_led and not Tolerance(self.voters.items(), self.alive - self.silent - self.full).stopped

    def lacks_nodes_without(self, leaving: Set[NodeId]) -> bool:
        """Return whether too few other nodes could take over the replicas of `leaving`. See `cluster.shard.placement.drain`."""
        able = self.able
        factor = self.data["copies_wanted"]
        sets = {half for halves in self.voters.values() for half in halves if half & leaving}
        return any(len((half | able) - leaving) < min(factor, len(half)) for half in sets)

    def system_halts(self, kind: str) -> set[NodeId]:
        """Return the nodes on which the system shard has halted in this way."""
        return {row["node_id"] for row in self.data["halted"] if (row["shard"], row["kind"]) == (SYSTEM_SHARD, kind)}


def _is_full(row: Row) -> bool:
    """Return whether a node is out of disk space. If it has not responded, only its gossip shows this."""
    if row.get("disk_full") is not None:
        return bool(row["disk_full"])
    free = row["disk_free_bytes"]
    least = row["disk_free_bytes_min"]
    return free is not None and least is not None and free < least


def _voters(rows: Iterable[Row]) -> Iterator[tuple[ShardId, Voters]]:
    for row in rows:
        halves = tuple(frozenset(half) for half in (row["voters"], row["outgoing"]) if half)
        if halves:
            yield from ((shard, halves) for shard in row["shards"])


def _by_shard(replicas: Iterable[tuple[ShardId, NodeId]]) -> dict[ShardId, set[NodeId]]:
    found: dict[ShardId, set[NodeId]] = {}
    for shard, node in replicas:
        found.setdefault(shard, set()).add(node)
    return found


def find_cut_off(links: list[Row]) -> set[NodeId]:
    """Return nodes without which the links between the other members work, preferring those with the most blocked links."""
    pairs = sorted({tuple(sorted((link["sender"], link["receiver"]))) for link in links})
    pairs = [pair for pair in pairs if not any(map(is_router, pair))]
    counts = Counter(node for pair in pairs for node in pair)
    cut_off: set[NodeId] = set()
    for pair in pairs:
        if cut_off.isdisjoint(pair):
            cut_off.add(max(pair, key=counts.__getitem__))
    return cut_off
