"""Builds the part of a node that lives in its data directory."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from cluster.node.assembly.shutdown import Shutdown
from cluster.node.membership.bootstrap import (
    Bootstrap,
)
from cluster.node.membership.cluster_file import ClusterFile
from cluster.node.membership.data_directory import STORE
from cluster.node.monitoring.resource_usage import ResourceUsage, measure
from cluster.node.monitoring.store_presence import StorePresence
from cluster.node.safety_copies import DiskSafetyCopies
from cluster.node.watchdogs.last_resort import Watchdog
from cluster.node.watchdogs.poison import PageMarker
from cluster.node.watchdogs.power_loss import PowerLossDetector, kernel_boot_id
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from cluster.node.watchdogs.stuck_reads import StuckReads
from cluster.shard.storage.rocks import RocksEngine


@dataclass(frozen=True, slots=True)
class Storage:
    """An open data directory, and the files that record how the previous process ended.

    cluster_file: the contents of the file CLUSTER at startup.
    generation: the number of this boot, which is already durable.
    """

    path: Path
    cluster_file: ClusterFile
    generation: int
    engine: RocksEngine
    power: PowerLossDetector
    marker: PageMarker
    watchdog: Watchdog
    stuck_reads: StuckReads
    safety_copies: DiskSafetyCopies
    presence: StorePresence

    @property
    def cluster_id(self) -> bytes:
        return self.cluster_file.cluster_id

    def measure(self) -> ResourceUsage:
        """The node's current disk and memory usage."""
        return measure(str(self.path), self.engine.reserved_bytes)


def build_storage(opened: Bootstrap, guard: RunawayGuard, shutdown: Shutdown) -> Storage:
    """Read how the previous process ended, and record that this one is running. shutdown: closes the files."""
    config = opened.config
    generation = opened.identity.boot_generation
    path = Path(config.data_dir)
    power = PowerLossDetector(path, generation, kernel_boot_id())
    marker = PageMarker(path, config.poison_hook, config.halt_hook)
    shutdown.add(marker.close)
    watchdog = Watchdog(marker, config.watchdog_ms)
    stuck_reads = StuckReads(path, guard, was_stuck=marker.was_stuck)
    shutdown.add(stuck_reads.close)
    safety_copies = DiskSafetyCopies(path, opened.engine.checkpoint)
    presence = StorePresence(path / STORE)
    return Storage(
        path, opened.cluster_file, generation, opened.engine, power, marker, watchdog, stuck_reads, safety_copies, presence
    )
