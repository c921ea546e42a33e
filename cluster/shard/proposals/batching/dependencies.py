"""The services that the batchers of a node share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cluster.shard.accounting.traces import Traces
from cluster.shard.files.references import UploadedFiles, Voters
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.usage import Usage
from cluster.shard.scheduling.scheduler import Scheduler


@dataclass(frozen=True, slots=True)
class BatcherDependencies:
    """The node-wide dependencies of `Batcher`.

    All replicas of a node share one instance to save memory: each replica stores one reference instead of one per dependency.

    entropy: returns n random bytes from the operating system, or from a seeded stream in simulation.
    on_failure: receives the failures of gates, and unexpected exceptions from validation.
    """

    metadata: MetadataCache
    programs: ProgramCache
    usage: Usage
    traces: Traces
    uploaded_files: Callable[[Voters], UploadedFiles]
    entropy: Callable[[int], bytes]
    on_failure: Callable[[HandlerFailure], None]
    scheduler: Scheduler
