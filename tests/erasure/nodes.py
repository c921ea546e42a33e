"""Real node cores with RocksDB stores and a directory archive, in virtual time."""

from __future__ import annotations

import math
import shutil

from cluster.errors import ArchiveDamaged
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.archive.retention import judge_objects
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.core.config import CoreConfig
from cluster.node.node import FLUSH_EVERY_S
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Restore, plan_restore
from cluster.raft.config import RaftConfig
from cluster.shard.archive.names import DAY_MS
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.storage.live_copy import copy_live
from cluster.shard.storage.rocks import RocksEngine
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.world import SimulatedNode, World

ARCHIVE_DAYS = 1
ARCHIVE = ArchiveConfig(every_ms=200, kept_ms=ARCHIVE_DAYS * DAY_MS)
CORE = CoreConfig(heartbeat_ms=160, archive=ARCHIVE)
"""Every retention period is that of production."""


class Disk(RocksEngine):
    """A RocksDB store that the simulator's driver can use. No run cuts the power, so it does not sync."""

    batches_written = unsynced_batches = 0

    def sync(self):
        pass

    def sync_through(self, batches):
        pass

    def crash(self, keep):
        """Return the store as a killed process leaves it. Closing it would flush it first."""
        path = self._path
        left = path.with_suffix(".killed")
        while not copy_live(path, left):
            pass
        for extra in [*path.glob("ERASED*"), *path.glob("LOG*"), path / "FORMAT"]:
            shutil.copy(extra, left)
        self.close()
        shutil.rmtree(path)
        return Disk.open(left.rename(path))

    def tidy(self, now_ms):
        """Do what the node's disk watchdog asks for every second, and wait for it."""
        self.room(now_ms)
        for _ in range(2):  # the hourly compaction takes precedence over a scrub
            self.scrub(now_ms)
            if self._reclaimer is not None:
                self._reclaimer.join()

    def expire_tables(self):
        """Do what RocksDB's `ttl` does after 30 days of the real clock: merge every table file into the last level."""
        for family in self._families.values():
            family.compact_range(None, None)


class StoredNode(SimulatedNode):
    """A node with a data directory, whose requests to the archive complete after each turn."""

    def __init__(self, world, name):
        super().__init__(world, name)
        self.engine = Disk.open(world.folder / name)

    def boot(self):
        super().boot()
        self.core.tasks.purger.scrub = self.core.replica_set.relocator.scrub = self.engine.scrub_later

    def turn(self):
        super().turn()
        archiver = self.core.archiver
        for upload in archiver.take_uploads():
            if self.world.store.create(upload.name, upload.encode()) is Created.OTHER:
                archiver.uploads.taken_by_another(upload.name)
            else:
                archiver.uploads.on_stored(upload.name, self.world.now_ms)
        for download in archiver.take_downloads():
            archiver.downloads.deliver(download, self._fetch(download), self.world.now_ms)

    def _fetch(self, download):
        store = self.world.store
        try:
            return download.read(store if download.cluster is None else store.of(download.cluster))
        except ArchiveDamaged as error:
            return error


class StoredWorld(World):
    """A cluster whose data directories are in `folder`, and whose archive is a subdirectory of `archives`."""

    def __init__(self, folder, archives, cluster_id, **options):
        self.folder = folder
        self.archives = archives
        self.archive_folder = archives / cluster_id.hex()
        self.store = ObjectStore(str(archives), cluster_id.hex())
        self._flushed_ms = 0.0
        options |= {"core": CORE, "raft": RaftConfig(), "registry": True, "loader": lambda node: AnyLoader()}
        super().__init__(cluster_id=cluster_id, **options)

    def new_node(self, name):
        return StoredNode(self, name)

    @property
    def running(self):
        return [node for node in self.nodes.values() if node.up]

    def close(self):
        for node in self.nodes.values():
            node.engine.close()

    def skip(self, duration_ms):
        """Move the clocks ahead, and then let the nodes do the work that has become due."""
        self.now_ms += duration_ms
        self.run(ARCHIVE.every_ms)
        self.run_until(self.settled)
        self.run(3 * ARCHIVE.every_ms)
        self.tidy()

    def tidy(self):
        """Do the periodic work of real nodes that is outside their cores."""
        is_flush_due = self.now_ms - self._flushed_ms >= FLUSH_EVERY_S * 1000
        for node in self.running:
            node.engine.tidy(self.now_ms)
            if is_flush_due:
                self._flushed_ms = self.now_ms
                node.engine.begin_flush()
                node.engine.flush()

    def await_archive(self):
        """Wait until the archive has everything. Returns what the cluster knows about it."""
        self.run_until(lambda: self._known_history().timelines)
        self.run(3 * ARCHIVE.every_ms)
        return self._known_history()

    def _known_history(self):
        core = self.running[0].core
        restorable = [each for node in self.running for each in node.core.archiver.restorable]
        timelines = [(each.id, each.raft.configuration.lineage.timeline) for each in restorable]
        return KnownHistory.of(core.routing.map.state, core.metadata.current, timelines)

    def trim_archive(self):
        """Run the daily retention of the archive."""
        known = self.await_archive()
        for name, is_outdated in judge_objects(self.store, self.cluster_id.hex(), ARCHIVE_DAYS, self.wall_ms, known):
            if is_outdated:
                self.store.delete(name)

    def restored(self, folder, at_ms=math.inf):
        """Return the cluster that `moot backup restore` creates from this one's archive."""
        archive = Archive(self.store, self.cluster_id.hex())
        plan = plan_restore(archive, at_ms)
        world = StoredWorld(folder, self.archives, self.random.randbytes(16), nodes=1, shards=len(plan.others))
        [node] = world.running
        node.engine.close()
        shutil.rmtree(folder)

        node.engine = Disk.open(folder / node.name)
        owner = RegisteredNode(node.name, MembershipState.ACTIVE, b"", "0.0.0.0", 7401, 7402, 7400)
        list(Restore(archive, plan, 1, node.engine, owner).run(self.wall_ms))
        node.engine.flush()

        world.now_ms = self.now_ms
        world.first = []
        node.boot()
        world.run_until(lambda: all(each.serves for each in node.core.replicas.values()))
        return world
