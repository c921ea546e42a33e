"""A simulated cluster whose archive spans splits."""

from __future__ import annotations

import json

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import LOGS
from tests.node.core.archiving.store import Store
from tests.node.core.replicas.losses import lose as lose_nodes
from tests.node.core.replicas.moved_child import AT, CHILD, KEYS, PARENT, move_child
from tests.node.core.world import World, tallies
from tests.node.restore.archives import forget_bases, lose
from tests.node.restore.restored import restored

MIDDLE = KEYS[3]
"""A document that stays in the child when the grandchild takes HIGH."""
LOW, HIGH = KEYS[0], KEYS[-1]
"""A document of the parent, and one of the child."""


@pytest.fixture(autouse=True)
def _one_release_and_no_old_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    send = World.send  # a restored world has none of the old nodes
    monkeypatch.setattr(World, "send", lambda self, one, to, *rest: to not in self.nodes or send(self, one, to, *rest))


class Cluster:
    """One shard with an archive. Both documents have the number 7."""

    def __init__(self, nodes: int = 3, base_commands: int = 1_000_000) -> None:
        core = CoreConfig(archive=ArchiveConfig(every_ms=100, base_commands=base_commands))
        self.world, _ = tallies(*KEYS, nodes=nodes, shards=1, registry=True, core=core)
        self.store = Store(self.world)
        self.store.run(1_200)
        self.add(7, LOW, HIGH)

    def add(self, amount: int, *keys: str, at: str = "n2") -> None:
        for key in keys:
            assert self.world.client(at).insist(Kind.SEND, key, "add", {"amount": amount}).failure is None
        self.store.run(300)

    def erase(self, key: str, *, history: bool = True) -> None:
        assert self.world.client("n2").insist(Kind.ERASE, key, "", {"reason": "asked for", "history": history}).failure is None
        self.store.run(300)

    def isolate(self, node: str) -> None:
        self.world.cut_off(node)
        self.store.run(3_000)

    def split(self, shard: ShardId = PARENT, at: int = AT) -> None:
        self.world.tell_system_at("n2", "split", {"shard": shard, "at": at})
        self.store.run(2_000)

    def last(self, shard: ShardId = PARENT) -> int:
        return max(self.store.entries(shard))

    def lose_after(self, shard: ShardId, last: int) -> None:
        lose(self.store, shard, last)
        forget_bases(self.store, shard, last)

    def drop(self, is_dropped) -> None:
        """Remove some parts from the archived logs."""
        for name in self.store.names(LOGS):
            pieces = decode_log(name, self.store.objects[name], "")
            self.store.objects[name] = encode_log("", 1, [each for each in pieces if not is_dropped(each[0])])

    def plan(self, **options):
        return plan_restore(Archive(self.store, ""), **options)

    def restored(self, **options) -> list[object]:
        """The numbers of both documents after a restore, or why they cannot be read."""
        client = restored(self.store, **options).client()
        replies = [client.insist(Kind.READ, key) for key in (LOW, HIGH)]
        return [each.failure.reason if each.failure else json.loads(each.payload)["numbers"][1:] for each in replies]


def child_on_lost_nodes(cluster: Cluster) -> None:
    """Split, and lose every replica of the child and all that it has archived. The parent keeps its quorum."""
    cluster.split()
    for leaving, joining in (("n1", "n4"), ("n2", "n5")):
        move_child(cluster.world, leaving, joining)
    cluster.store.run(4_000)
    assert not any(node.core.replica_set.recovery.reserved for node in cluster.world.nodes.values())
    lose_nodes(cluster.world, "n3", "n4", "n5")
    cluster.lose_after(CHILD, 0)
