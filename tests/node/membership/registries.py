"""A node registry, and as much of a node core as the membership tasks read."""

from pathlib import Path
from types import SimpleNamespace

import msgspec

from cluster.foundation.access import Access, NodeAccess
from cluster.node.membership.join_client import introduction_of
from cluster.shard.map.nodes import DIRECTORY_BYTES, MembershipState, RegisteredNode
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.membership.founding import configured

OWN = b"c" * 16
OTHER = b"o" * 16
"""The IDs of two clusters."""
NOW_MS = 1_000_000


def directory_of(name):
    return name.encode().ljust(DIRECTORY_BYTES, b".")


def member(name, **changes):
    """Return the entry of a node whose host is its name. Nothing may dial it."""
    entry = RegisteredNode(name, MembershipState.ACTIVE, directory_of(name), name, 7401, 7402, 7400, since_ms=500)
    return msgspec.structs.replace(entry, **changes)


def core_with(*nodes, connected=(), unanswering=(), distrusted=(), serves=True):
    """Return the core of n1. serves: whether it reaches a leader."""
    access = Access(tuple(NodeAccess(name, distrusted=True) for name in distrusted))
    metadata = ClusterMetadata(version=1 if nodes else 0, nodes=nodes, access=access)
    routes = SimpleNamespace(
        is_led=lambda shard: serves, reachable_leader=lambda shard: "n1", unreachable_leaders=SimpleNamespace(sends_away=False)
    )
    return SimpleNamespace(
        node="n1",
        metadata=SimpleNamespace(current=metadata, encode=lambda: b"metadata"),
        metadata_sync=SimpleNamespace(take=lambda metadata: False),
        liveness=SimpleNamespace(store_id=directory_of("n1")),
        connected=set(connected),
        network=SimpleNamespace(unanswering=set(unanswering)),
        clients=SimpleNamespace(routes=routes),
        routing=SimpleNamespace(map=SimpleNamespace(shards=[SimpleNamespace(shard=0)])),
        replicas={},
    )


def introduction_from(name, cluster_id, **changes):
    """Return the introduction of the node that `member(name)` describes."""
    config = configured(Path("unused"), name, (7400, 7401, 7402), host=name)
    return msgspec.structs.replace(introduction_of(config, cluster_id, directory_of(name), NOW_MS), **changes)


def events_in(caplog):
    """Return the name of each event in the log."""
    return [record.args["event"] for record in caplog.records]
