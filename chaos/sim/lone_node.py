"""A node that runs production code alone, without faults or checkers."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.violation import Violation
from cluster.documents.deploy.loader import BundleLoader
from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.ids import NodeId, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.assembly import open_core
from cluster.shard.model.entries import TIME_PRINCIPAL, LogCommand
from cluster.shard.storage.memory import MemoryEngine
from cluster.simulate.driver import CoreDriver

if TYPE_CHECKING:
    from chaos.sim.world import World

TURN_MS = 10.0
TURNS_MAX = 3_000


class LoneNode:
    """A standalone node, without faults or checkers, that tests a restore from the archive or a recovery from quorum loss.

    engine: its disk.
    generation: its boot generation (see `CoreDependencies`).
    lost: the other nodes of its cluster, all of which were lost. The list is empty if this node forms a newly restored cluster.
    Such a node reads the run's archive but never writes to it.
    """

    def __init__(self, world: World, name: NodeId, engine: MemoryEngine, generation: int, lost: list[NodeId]) -> None:
        self.now_ms = 0.0
        self.rung = 0
        """The number of alarm and ask-timeout commands that have run here, including those in log replay."""
        self.given_up: set[ShardId] = set()
        """Recovered shards whose unarchived log was released at this node's retention limit. Their archive may have a gap."""
        self.engine = engine
        self._world = world
        source = world.streams.named(f"alone/{name}")
        usual = next(iter(world.nodes.values())).dependencies()
        around = replace(
            usual,
            node=name,
            engine=engine,
            generation=generation,
            first_nodes=[],
            peers=lost,
            loader=BundleLoader(world.settings),
            marker=self,
            # documents may have lost the outcomes of messages that were sent before a recovery
            on_failure=lambda failure: None,
            clock=lambda: self.now_ms,
            entropy=source.randbytes,
            random=source,
            cluster_id=usual.cluster_id if lost else b"restored",
            core=usual.core if lost else replace(usual.core, archive=ArchiveConfig()),
        )
        self._takes = bool(lost)
        self.core = open_core(around)
        wall_ms = world.true_wall_ms
        self.driver: CoreDriver = CoreDriver(
            self.core,
            engine,
            now_ms=lambda: self.now_ms,
            wall_ms=lambda: wall_ms + int(self.now_ms),
            start_sync=lambda: self.driver.finish_sync(),
        )
        """As with peers, a turn ends after apply, so the replayed state is observable before links or alarms change it."""

    def run_until(self, what: str, holds: Callable[[], bool]) -> None:
        """Run turns until `holds` returns True. On a timeout, raises a Violation with the message `what`."""
        for _ in range(TURNS_MAX):
            self.turn()
            if holds():
                return
            self.now_ms += TURN_MS
        raise Violation("restore", f"after {self.now_ms:.0f} ms {what}")

    def run(self, turns: int) -> None:
        """Take some turns."""
        for _ in range(turns):
            self.now_ms += TURN_MS
            self.turn()

    def run_for(self, duration_ms: float) -> None:
        """Run for at least `duration_ms`."""
        self.run(math.ceil(duration_ms / TURN_MS))

    def call(self, operation: Operation) -> Reply:
        """Submit an operation, and take turns until it is answered."""
        events: list[Reply | Delta] = []
        self.driver.submit(self.driver.open_stream(events.extend), [msgspec.structs.replace(operation)], [])
        self.run_until("the system document does not respond", lambda: bool(events))
        assert isinstance(events[0], Reply), "it is no watch"
        return events[0]

    def turn(self) -> None:
        """Take one turn."""
        self.driver.turn()
        if self.core.archiver is not None:
            released = [each for each in self.core.replicas.values() if each.archive is not None and each.archive.released]
            self.given_up.update([each.id for each in released if each.raft.configuration.recovered])
            self._world.archiving.store_at_once(self.core.archiver, self.now_ms, takes=self._takes)

    def serves(self, shard: ShardId) -> bool:
        """Whether this node leads a shard and has applied its whole log."""
        replica = self.core.replicas.get(shard)
        return replica is not None and replica.serves and replica.applied == replica.raft.last_index

    def has_shipped(self, shard: ShardId) -> bool:
        """Whether this node leads a shard and has archived all of it.

        If log entries were dropped, that requires a base after the gap. Other shards must be restorable without a new base.
        """
        replica = self.core.replicas[shard]
        if not self.serves(shard) or replica.archive is None:
            return False
        archived = replica.archive.archived
        return archived.through == replica.applied and (archived.base > 0 or shard not in self.given_up)

    # -- RunningMarker -----------------------------------------------------------------------------------------------

    def note(self, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """Count alarms. No checker observes the other commands that run here."""
        self.rung += command.principal == TIME_PRINCIPAL

    def clear(self) -> None:
        """See RunningMarker."""

    def suspected_offset(self, shard: int, index: int) -> int | None:
        """See `chaos.sim.node`."""
        return None
