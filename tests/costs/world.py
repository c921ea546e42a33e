"""A simulated cluster that counts its disk accesses. It has real node cores, the real AdminService and one shard."""

import heapq
import itertools
from contextlib import contextmanager
from functools import cache

from chaos.determinism.event_loop import SimulatedLoop
from cluster.documents.deploy.analysis import analyse
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import ClusterError
from cluster.ids import ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.deploy.analyses import AnalysedLoader
from cluster.raft.config import RaftConfig
from cluster.router.grpc.admin import to_dict
from cluster.shard.compaction import CompactionConfig
from cluster.shard.storage.engine import Family
from cluster.v1 import admin_pb2
from tests.costs.admin import Admin
from tests.costs.budgets import BYTES, ROW_MS, ROWS
from tests.costs.meter import CountingEngine, Meter
from tests.node.core.archiving.store import Store
from tests.node.core.world import SimulatedNode, World

SHARD = ShardId(1)
COMPILING_MS = 100
QUIET_MS = 2_200
"""More than two rounds of housekeeping."""
CONFIG = CoreConfig(heartbeat_ms=250, snapshot_chunk_bytes=BYTES)

_analysed = cache(analyse)


class MeteredNode(SimulatedNode):
    """A node whose rows take time, and which compiles code in the background, as a real one does."""

    def boot(self):
        self.loader, self.core = AnalysedLoader(BundleLoader()), None
        super().boot()
        self.admin = Admin(self)
        self.world.meter.end_turn()

    def clock_ms(self):
        unwritten = len(self.core.context.turn.batch.operations) if self.core else 0
        return self.world.now_ms + ROW_MS * (self.world.meter.turn_rows + unwritten)

    def turn(self):
        world = self.world
        super().turn()
        self.admin.end_turn()
        world.tasks_run.update(type(task) for each in self.core.replicas.values() for task in each.leader_tasks.running)
        for code_hash, bundle in self.loader.take_wanted().items():
            world.after(COMPILING_MS, "call", self._finish_analysis, self.core, code_hash, bundle)
        if world.meter.turn_rows:
            world.active_ms = world.now_ms
        world.meter.end_turn()
        if self.core.archiver is not None:
            world.store.serve(self)
            world.meter.end_turn()

    def _finish_analysis(self, core, code_hash, bundle):
        if self.up and core is self.core:
            self.loader.store_result(code_hash, _analysed(bundle))
            core.code.on_analysed(code_hash, self.world.now_ms)


class MeteredWorld(World):
    """Three nodes that hold the shard.

    size: how much the shard stores.
    origin: a cluster from copies of whose disks this one starts, with cold caches.
    """

    def __init__(self, size, origin=None, core=CONFIG):
        self.size = size
        self.meter = Meter()
        self.measurement = None
        self.tasks_run = set()
        self.methods_called = set()
        self.active_ms = 0.0
        """When a node last used its disk."""
        self.store = Store(self)
        self.loop = SimulatedLoop(self)
        self.loop.handled = (ClusterError,)
        self.epoch_ms = origin.wall_ms if origin else 1_700_000_000_000
        self._origins = origin.nodes if origin else {}
        self._timers = []
        self._order = itertools.count()
        super().__init__(
            shards=1,
            seed=2 if origin else 1,  # the same seed would repeat the origin's idempotency keys
            loader=lambda node: node.loader,
            raft=RaftConfig(),
            core=core,
            compaction=CompactionConfig(every_entries=32),
            registry=True,
            commands_max=ROWS,
        )
        self.run_until(self.settled)

    def new_node(self, name):
        node = MeteredNode(self, name)
        if origin := self._origins.get(name):
            node.engine, node.generation = origin.engine.checkpoint(), origin.generation
        node.engine = CountingEngine(node.engine, lambda *row: self.meter.count(*row))
        return node

    @property
    def wall_ms(self):
        return self.epoch_ms + int(self.now_ms)

    @property
    def leading(self):
        """The node that leads the shard."""
        return self.leader_of(SHARD)

    def replicas(self):
        return [replica for node in self.nodes.values() if node.up for replica in node.core.replicas.values()]

    def after(self, delay_ms, kind, action, *arguments):
        """Schedule a callback, which counts as a turn. See `chaos.determinism.event_loop.Clock`."""
        heapq.heappush(self._timers, (self.now_ms + delay_ms, next(self._order), action, arguments))

    def _pass(self, ends_ms, without=None):
        super()._pass(min(ends_ms, self._timers[0][0]) if self._timers else ends_ms, without)
        due = []
        while self._timers and self._timers[0][0] <= self.now_ms:
            due.append(heapq.heappop(self._timers))
        for _, _, action, arguments in due:
            action(*arguments)
            self.meter.end_turn()

    def call(self, method, **fields):
        """Call a method of AdminService on the shard's leader, and return its response."""
        self.methods_called.add(method)
        request = to_dict(getattr(admin_pb2, f"{method}Request")(**fields))
        task = self.loop.create_task(self.leading.admin.service.call(method, request, "alice@acme"))
        self.run_until(task.done)
        return task.result()

    def settle(self):
        """Run until the background work has ended, and all changes are in checkpoints."""
        self.active_ms = self.now_ms
        self.run_until(
            lambda: self.now_ms > self.active_ms + QUIET_MS and not any(each.cache.unsaved for each in self.replicas()),
            300_000,
        )

    def restart(self, down_ms=0):
        """Restart all nodes, which empties their caches."""
        self.epoch_ms += down_ms
        self.restart_all(lose_unsynced=False)
        self.run_until(self.settled)

    def counting(self, function):
        """Return a function whose calls count as reading a row, for work that needs no disk."""

        def counted(*arguments):
            self.meter.count("read", Family.WAITS, b"", None)
            return function(*arguments)

        return counted

    def metered(self, base):
        """Return a subclass whose instances count their comparisons and hashes, which reveals sorts and walks in memory."""
        names = "__lt__", "__gt__", "__hash__"
        return type(base.__name__, (base,), {name: self.counting(getattr(base, name)) for name in names})

    @contextmanager
    def measured(self, **options):
        """Measure a block and the background work that it causes. options: see `Meter`."""
        self.meter = self.measurement = Meter(**options)
        self.tasks_run, self.methods_called = set(), set()
        yield
        self.settle()
        self.meter = Meter()
