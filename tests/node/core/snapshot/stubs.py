"""Stubs of a node core and its replicas, for tests that drive one background component message by message.

In a cluster, retries hide a lost request or a missed deadline. Here, the test delivers every message and sets every time.
"""

from contextlib import nullcontext
from types import SimpleNamespace

from cluster.errors import StorageDamaged
from cluster.node.core.bulk_links import BulkLinks
from cluster.shard.health import WELL
from cluster.shard.messages.ready import ReadyBuilder

PLACES = {1: "n1", 2: "n2", 3: "n3"}


class Stub(SimpleNamespace):
    """A namespace that is compared by identity, like the objects that it replaces."""

    __hash__ = object.__hash__
    __eq__ = object.__eq__


def work_for(replica):
    return nullcontext()


def raise_damage(*arguments):
    raise StorageDamaged("a corrupt block")


def make_context():
    """Return the context of node n1, which is connected to n2 and n3.

    expired: whether every time slice ends after its first step.
    silent: the connected nodes that do not respond.
    changed: the IDs that were passed to `replica_changed`.
    """
    context = Stub(node="n1", peers=["n2", "n3"], connected={"n2", "n3"}, replicas={}, turn=ReadyBuilder(), work_for=work_for)
    context.expired, context.silent, context.changed = False, set(), []
    context.slice = lambda slice_ms=None: lambda: context.expired
    context.liveness = Stub(reachable=lambda nodes: nodes - context.silent)
    context.bulk_links = BulkLinks()
    context.replica_changed = lambda replica, now_ms: context.changed.append(replica.id)
    context.routing = Stub(shard_of=lambda space, key: 1)
    context.schedule = Stub(tasks_due=False, moved={})
    return context


def make_health(**conditions):
    """Return the health of a replica that is well, except for these conditions."""
    return Stub(**{name: getattr(WELL, name) for name in type(WELL).__slots__} | conditions)


def make_replica(shard=1, /, **attributes):
    """Return a healthy replica on n1. The other voters of its shard are replica 2 on n2, and replica 3 on n3."""
    places = dict(PLACES)
    members = Stub(node_of=places.get, replica_on=lambda node: next((each for each in places if places[each] == node), None))
    configuration = Stub(voters=(1, 2, 3), outgoing=(), places=places.items())
    replica = Stub(id=shard, replica=1, node="n1", places=places, members=members, health=make_health(), unreadable=[])
    replica.raft = Stub(configuration=configuration, term=5, leader=None)
    replica.found_unreadable = lambda why, turn: replica.unreadable.append(why)
    replica.compactor = Stub()
    vars(replica).update(attributes)
    return replica


def take_sent(turn):
    """Remove the messages from a turn, and return each with its destination."""
    lanes = (turn.raft_now, turn.raft_after_sync, turn.bulk)
    sent = [(node, item) for lane in lanes for node, items in lane.items() for item in items]
    for lane in lanes:
        lane.clear()
    return sent
