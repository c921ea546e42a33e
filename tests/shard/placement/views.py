"""Builds the placement controller's input from a short notation, for tests of a single plan.

Nodes are letters. The shard "abc+d" has the voters a, b and c, of which the first leads, and a learner on d.
"""

from __future__ import annotations

from dataclasses import replace

from cluster.shard.map.nodes import MembershipState, PlacementSettings
from cluster.shard.messages.placement import Weight
from cluster.shard.placement.draft import Draft
from cluster.shard.placement.move import ConfigurationStatus, Member
from cluster.shard.placement.view import ClusterView, Liveness, ShardReport
from tests.shard.placement.executor import LAST, RULES, nodes

STATES = {
    "dead": {"liveness": Liveness.DEAD, "since_ms": -RULES.dead_after_ms},
    "down": {"liveness": Liveness.DEAD},
    "suspect": {"liveness": Liveness.SUSPECT},
    "unknown": {"liveness": Liveness.UNKNOWN},
    "draining": {"standing": MembershipState.DRAINING},
    "leaving": {"standing": MembershipState.DECOMMISSIONING},
    "full": {"full": True},
    "unlabeled": {"labels_known": False},
    "skewed": {"clock_ahead_ms": 9_000.0},
    "timely": {"clock_ahead_ms": 0.0},
}


def report(layout, *, shard=1, lags=(), load=0, weight=None, held="", **fields):
    """Return the report of a shard. `lags` names the replicas that are behind, and `fields` override its status."""
    names, voters, lags = layout.replace("+", ""), len(layout.partition("+")[0]), dict(lags)
    members = tuple(Member(number, name, LAST - lags.get(name, 0), lags.get(name, 0)) for number, name in enumerate(names, 1))
    ids = tuple(member.replica for member in members)
    status = ConfigurationStatus(shard, 1, True, ids[:voters], ids[voters:], (), ids[-1], members, names[0], True, LAST, None)
    return ShardReport(replace(status, **fields), held, Weight(1, load_permille=load, load_at=1) if load else weight)


def view_of(shards, names="abcde", *, zones="", hosts="", first=1, factor=3, removed="", settings=None, **states):
    """Return a view whose shards are numbered from `first`. Each of `states` names the nodes in one of `STATES`."""
    views = {name: view for name, view in nodes(names, zones, hosts).items() if name not in removed}
    for state, affected in states.items():
        views |= {name: replace(views[name], **STATES[state]) for name in affected}

    reports = {}
    for shard, given in enumerate(shards, first):
        each = report(given) if isinstance(given, str) else given
        reports[shard] = each and replace(each, status=replace(each.status, shard=shard))

    away = {name: view.since_ms for name, view in views.items() if view.liveness.away}
    settings = PlacementSettings(replication_factor=factor, **settings or {})
    return ClusterView(1, 0.0, 1_000_000, views, reports, dict.fromkeys(views, away), settings)


def draft_of(*args, rules=RULES, avoid=(), **options):
    """Return a draft without orders for a `view_of` these arguments."""
    draft = Draft(view_of(*args, **options), rules, 0.0, frozenset(avoid))
    list(draft.take_in())
    return draft
