"""Stand-ins for the parts of node n1, for tests of decisions that a cluster reaches only after several faults."""

from contextlib import nullcontext
from types import SimpleNamespace as Stub
from unittest.mock import Mock

from msgspec.structs import replace

from cluster.node.core.node_metadata import ReplicaRecord
from cluster.raft.messages import Configuration
from cluster.shard.faults.salvage import Salvage
from cluster.shard.health import WELL
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Shard
from cluster.shard.messages.ready import ReadyBuilder
from tests.shard.stand_ins import with_real

WHOLE = Shard(1, 0, HASH_SPACE, 1, ())


class Spy(Mock):
    """A `Mock` that is cheap to create, because it has no class of its own."""

    def __new__(cls, *args, **fields):
        return object.__new__(cls)

    def _get_child_mock(self, **fields):
        return Spy(**fields)


def configure(*voters, **fields):
    """Return a configuration in which replica k is on node nk."""
    members = sorted({*voters, *fields.get("outgoing", ()), *fields.get("learners", ())})
    return Configuration(
        voters, highest=max(members, default=0), places=tuple((each, f"n{each}") for each in members), **fields
    )


THREE = configure(1, 2, 3)


def build_record(**fields):
    return replace(ReplicaRecord(WHOLE, 1, 1, THREE, 3), **fields)


def build_replica(configuration=THREE, **fields):
    """Return a healthy follower of shard 1 that has applied all of its 20 entries."""
    raft = Stub(configuration=configuration, committed_configuration=configuration, committed_configured_index=10, leader=2)
    vars(raft).update(term=3, term_of=lambda index: 3, last_index=20, commit_index=20, snapshot=Stub(index=0))
    stored = Spy(lacking=None, ahead_of_log=False, newest_entry=20, has_stale_history=False)
    cache = Spy(interval=(0, HASH_SPACE), written_through=10, unready=Spy(parked={}))
    defaults = {"id": 1, "replica": 1, "node": "n1", "shard": WHOLE, "health": WELL, "leads": False, "applied": 20}
    replica = Spy(raft=raft, stored=stored, cache=cache, isolations=Spy(logged=()), split_staging=None, **defaults | fields)
    return with_real(replica, "note_health", "share_shard", "stage_split")


def build_salvage(**fields):
    """Return the usable data of a stopped replica that has applied 10 of its 20 entries."""
    salvage = Spy(__class__=Salvage)
    vars(salvage).update(configuration=THREE, term=3, last_term=3, last_index=20, applied=10, saved=10, damaged_through=0)
    vars(salvage).update(history_gap=(0, 0), splits=[], records=Spy(), write=Spy(), time_ms=0)
    vars(salvage).update(fields)
    return salvage


def build_node():
    """Return a context without replicas, whose further attributes stand in for the other components of the node."""
    node = Spy(node="n1", replicas={}, barred=set(), peers=[], connected=set(), turn=ReadyBuilder())
    node.work_for = lambda replica: nullcontext()
    node.held = Spy(records={}, lost={}, reserves={}, reserved=[], aside={}, storage_ids={})
    node.held.configure_mock(opening={}, reopening={}, committed={}, erased_at={}, unnamed={})
    node.held.parents_of.return_value = []
    node.held.save = lambda record: node.held.records.update({record.shard.shard: record})
    node.aside.storage_ids_of = lambda shard: node.held.storage_ids.get(shard, [])
    node.metadata.current = Stub(recoveries=(), nodes=(), shard_map=None, version=5, next_shard=0)
    node.routing.map = Spy(shards=[], other_than=lambda before: [], get={}.get, state=Stub(next_replica=1))
    node.schedule.configure_mock(ready={}, moved={})
    node.lost_logs.unexamined = {}
    denied = (node.aside.is_moving, node.held.is_in_handover, node.held.split_will_create, node.lost_logs.has_lost)
    for method in (*denied, node.lost_logs.has_data, node.recovery.is_source, node.recovery.withholds_vote):
        method.return_value = False
    return node
