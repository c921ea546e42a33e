"""The simulated cluster that holds the notes. Only this module looks inside its nodes, and never at how they serve queries."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from cluster.documents.deploy import bundle
from cluster.errors import RetryableError
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, DocumentId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.node_metadata import own_store
from cluster.raft.config import RaftConfig
from cluster.shard.model.document import STUB_FORMAT, decode_head
from cluster.shard.storage.engine import Family
from cluster.shard.system.program import JOIN_CHANNEL
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.archiving.store import Store
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World
from tests.node.restore.restored import restored
from tests.queries.notes import TEAMS

SPACE = "notes"
ARCHIVE = ArchiveConfig(every_ms=200, base_every_ms=2_000, cold_after_ms=1_500, cold_bytes_min=0)
POLLS_MAX = 200


def bundle_of(code, name):
    whole = bundle.from_source(code.source)
    return replace(whole, entry=f"{whole.entry.partition(':')[0]}:{name}").encode()


class ArchivingNode(SimulatedNode):
    """A node whose requests to the archive complete after each turn."""

    def turn(self):
        super().turn()
        if self.core.archiver is not None:
            self.world.store.serve(self)


class ArchivingWorld(World):
    def __init__(self, **options):
        self.store = Store(self)
        super().__init__(**options)

    def new_node(self, name):
        return ArchivingNode(self, name)


class Site:
    """A cluster of three nodes, or of one after a restore, and a client that moves on when its node crashes."""

    def __init__(self, random, *, archives, purges):
        self.purges = purges
        self._random = random
        self._deployed_version = 0
        self._options = {
            "loader": lambda node: AnyLoader(),
            "cache_bytes_max": random.choice((1 << 14, 1 << 24)),
            "compaction": SHORT_LOGS,
            "raft": RaftConfig(),
        }
        core = CoreConfig(heartbeat_ms=160, archive=ARCHIVE if archives else None, log_kept_ms=1_000)
        core = replace(core, tombstones_kept_ms=1_000) if purges else core
        seed = random.getrandbits(32)
        self.world = ArchivingWorld(shards=random.randint(1, 2), seed=seed, core=core, registry=True, **self._options)
        self.world.sync_ms = lambda: self.world.random.choice((0, 0, 0, 3))
        self.client = self.world.bootstrap()
        self._secure()

    def _decide(self, channel, **request):
        assert self.client.decide(channel, **request).failure is None

    def _secure(self):
        """Register a node's key, because only a secure cluster enforces `listing` and so has public feeds."""
        directory = own_store(self.client.node.engine, self.world.random.randbytes)
        address = {"host": "n1", "peer_port": 7401, "gossip_port": 7402, "client_port": 7400}
        self._decide(JOIN_CHANNEL, node="n1", directory=directory.hex(), key="01" * 32, **address)

    def polls(self, awaited, every_ms=100):
        """Yield at intervals until the caller leaves its loop, and fail if it does not."""
        for _ in range(POLLS_MAX):
            yield
            self.world.run(every_ms)
        raise AssertionError(f"timed out waiting for {awaited}")

    def wait(self, awaited, holds, every_ms=100):
        next(None for _ in self.polls(awaited, every_ms) if holds())

    def ask(self, query):
        return self.client.result(Kind.QUERY, "", query.name, query.page or b"", space=SPACE, principal=query.who)

    def create_teams(self, code):
        self.client.deploy("teams", bundle_of(code, "Team"))
        for key, agents in TEAMS.items():
            self.client.result(Kind.CREATE, key, "", {"agents": agents}, space="teams")

    def deploy(self, code):
        self.client.deploy(SPACE, bundle_of(code, "Note"))
        self._deployed_version = self.client.node.core.metadata.current.version

    def split(self):
        """Start to split the widest shard."""
        widest = max(self.shards, key=lambda shard: shard.end - shard.start)
        self._decide("split", shard=widest.shard, at=(widest.start + widest.end) // 2)

    def crash(self, *nodes):
        """Crash nodes, which lose some of their unsynced writes. If no majority is left, all start again."""
        for node in nodes:
            node.crash(keep_batches=self._random.randint(0, node.unsynced_batches))
        if 2 * len(self.running) < len(self.world.nodes):
            self.world.boot_all()
        if self.client.node in nodes:
            self.client = self.world.client(self._random.choice(self.running).name)
        # A node that lost the latest deployment with its unsynced writes serves the previous one until it catches up.
        self.world.run_until(lambda: self.client.node.core.metadata.current.version >= self._deployed_version)

    def hand_over(self, shard, successor):
        for _ in self.polls(f"{successor.name} to lead"):
            leader = self.await_leader(shard)
            if leader is successor:
                return
            with suppress(RetryableError):
                leader.core.replica_set.changes.transfer(shard, successor.name, self.world.now_ms)

    def restore(self):
        """Replace the cluster with one that is restored from its archive."""
        self.world.run(5 * ARCHIVE.every_ms)
        core = replace(self.world.core, archive=None)
        self.world = restored(self.world.store, core=core, cluster_id=b"restored", **self._options)
        self.client = self.world.client()
        self._secure()

    @property
    def running(self):
        return [node for node in self.world.nodes.values() if node.up]

    @property
    def shards(self):
        return [shard for shard in self.client.node.core.routing.map.shards if shard.shard != SYSTEM_SHARD]

    @property
    def terms(self):
        """The latest term of each shard, which changes with its leader."""
        shards = [each.shard for each in self.shards]
        return [max((node.core.replicas[each].raft.term for node in self.world.holders(each)), default=0) for each in shards]

    def shard_of(self, key):
        return self.client.node.core.routing.shard_of(SPACE, key)

    def await_leader(self, shard):
        self.world.run_until(lambda: any(node.core.replicas[shard].serves for node in self.world.holders(shard)))
        return self.world.leader_of(shard)

    def last_index(self, node, shard):
        return node.core.replicas[shard].raft.last_index

    def truncated_index(self, shard):
        """The last entry that no running node has in its log any more."""
        return min(node.core.replicas[shard].log.snapshot.index for node in self.world.holders(shard))

    def snapshots_installed(self, node):
        return node.core.replica_set.transfers.installed

    def checkpoints(self, key):
        shard = self.shard_of(key)
        stored = [node.core.replicas[shard].cache.read_checkpoint(DocumentId(SPACE, key)) for node in self.world.holders(shard)]
        return [each for each in stored if each]

    def is_cold(self, key):
        return {decode_head(each).format for each in self.checkpoints(key)} == {STUB_FORMAT}

    def traces(self, words):
        """Every key or value on any node that has one of these words, as node, column family, key and word."""
        encoded = [word.encode() for word in words]
        return [
            (node.name, family.name, key, word)
            for node in self.world.nodes.values()
            for family in Family
            for key, value in node.engine.scan(family, b"", b"\xff" * 32)
            for word in encoded
            if word in key or word in value
        ]
