"""Workers, calls and limits for the tests of client requests."""

from __future__ import annotations

import msgspec

from cluster.documents.deploy import bundle
from cluster.documents.state.patches.patch import apply_patch
from cluster.errors import NotLeader, Unavailable
from cluster.foundation.session.operations import Failure, Kind
from cluster.shard.reads.viewers import WatchGroupLimits
from tests.node.core.alarm_cluster import authored, send
from tests.node.core.example_clients import EXAMPLES
from tests.node.core.lobby import leader_of
from tests.node.core.world import SHORT_LOGS, Client, World


def asked(world: World, client: Client, key: str, question: str = "why", who: str = "bob") -> str:
    found: str = send(client, key, "ask", who=who, question=question, within_ms=60_000)
    return found


def elsewhere(world: World, key: str = "one") -> Client:
    """A client of a node that does not lead."""
    leader = leader_of(world, key)
    return world.client(next(name for name, node in world.nodes.items() if node is not leader and node.up))


def view_of(client, number):
    view = None
    for delta in client.deltas:
        if delta.watch == number:
            body = msgspec.json.decode(delta.body)
            view = body if delta.reset else apply_patch(view, body)
    return view


def deployed(seed: int) -> World:
    world, _ = authored("cursors", bundle.from_path(EXAMPLES / "cursors.py").encode(), seed=seed, compaction=SHORT_LOGS)
    return world


def refused(client: Client, kind: Kind = Kind.SEND, **more: object) -> Failure:
    """What a client is told in the end, which is another thing than to wait."""
    for _ in range(100):
        failure = client.call(kind, "a", "add" if kind is Kind.SEND else "", {"amount": 1}, **more).failure
        if failure is None or failure.reason not in (Unavailable.reason, NotLeader.reason):
            break
        client.world.run(20)
    assert failure is not None
    return failure


LIMITS = WatchGroupLimits(viewers_min=2, joining_bytes=1, credit_bytes=1_000)
