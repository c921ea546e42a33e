"""A replica without peers that a test drives directly, one turn at a time."""

from cluster.foundation.session.operations import Kind, Operation
from cluster.raft.events import Persisted
from cluster.shard.messages.ready import ReadyBuilder
from tests.node.core.world import tallies
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import KEYS

NEAR, FAR, LATER = ("n8", 1), ("n9", 1), ("n9", 2)
LOW, HIGH = KEYS[0], KEYS[-1]


def open_lone_replica():
    """Return the only replica of a shard with two tallies. From here on, the test takes its turns."""
    _, client = tallies(LOW, HIGH, nodes=1, shards=1)
    for key in LOW, HIGH:
        client.result(Kind.SEND, key, "add", {"amount": 1})
    return client.node.core.replicas[SHARD]


def make(number, kind, key=LOW, **more):
    return Operation(number, kind, "tally", key, "alice@acme", "add" if kind == Kind.SEND else "", b"{}", **more)


def take_turn(replica, turn=None):
    turn = turn or ReadyBuilder()
    replica.step(0.0, 0, turn)
    replica.apply(0.0, turn, lambda: False, lambda: 0.0)
    return turn


def list_outcomes(turn):
    """Return the ID of each reply with the reason of its failure, if any."""
    return sorted((reply.id, reply.failure.reason if reply.failure else "") for each in turn.replies.values() for reply in each)


def raising(error):
    def fail(*_):
        raise error

    return fail


def commit(replica, *operations):
    """Propose these commands and commit their entry, without applying it."""
    replica.submit(NEAR, list(operations))
    replica.step(0.0, 0, turn := ReadyBuilder())
    for _, term, sequence in turn.persisted:
        replica.handle(Persisted(term, sequence), 0.0, turn)
    assert replica.raft.commit_index == replica.raft.last_index > replica.applied
