"""Builds the helpers that the loop calls after each turn. Optional ones are imported only if they are configured."""

from __future__ import annotations

import logging
import os
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig
from cluster.foundation.environment import collector
from cluster.foundation.logs import log_event
from cluster.node.assembly.storage import Storage
from cluster.node.code_analysis import CodeAnalysis
from cluster.node.core.deploy.analyses import AnalysedLoader
from cluster.node.loop import NodeLoop
from cluster.node.membership.join_server import (
    wall_ms,
)
from cluster.node.native_code import NativeCode

if TYPE_CHECKING:
    from cluster.node.archive.object_store import ObjectStore
    from cluster.node.archive.reads import ArchiveReads
    from cluster.node.archive.uploads import ArchiveUploader
    from cluster.node.telemetry.span_export import SpanExport
    from cluster.node.telemetry.tracing import Tracing

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Services:
    """The helpers that do slow work for the node core in other threads. Those that are not configured are None."""

    code: CodeAnalysis
    archiving: ArchiveUploader | None
    archive_reads: ArchiveReads | None
    tracing: Tracing | None


def build_services(
    config: NodeConfig,
    storage: Storage,
    loop: NodeLoop,
    loader: AnalysedLoader,
    store: ObjectStore | None,
    export: SpanExport | None,
) -> Services:
    """Attach the helpers to the loop. store: holds the archive. export: receives the spans of traces."""
    code = CodeAnalysis(loop, loader, NativeCode(storage.path / "native"))
    archiver = loop.core.archiver
    archiving = archive_reads = None
    if store is not None and archiver is not None:
        from cluster.node.archive.reads import ArchiveReads
        from cluster.node.archive.uploads import ArchiveUploader

        own = store.of(storage.cluster_id.hex())
        archiving = ArchiveUploader(loop, archiver, own, loop.core.node, deletes=bool(config.archive_days))
        archive_reads = ArchiveReads(loop, archiver, own)
    return Services(code, archiving, archive_reads, None if export is None else build_tracing(config, loop, export))


def build_span_export(config: NodeConfig) -> SpanExport | None:
    """Create the span exporter, if tracing is configured. Raises ConfigurationInvalid, unless only `OTEL_*` asked for it."""
    if config.traces:
        try:
            from cluster.node.telemetry.span_export import SpanExport

            return SpanExport(config)
        except ConfigurationInvalid as error:
            if not config.is_from_otel("traces"):
                raise
            why = error.message
    elif "traces" not in config.origins and (url := collector(os.environ)):
        why = f"{url.name} must be an http(s) URL without credentials, with the exporter otlp and the protocol http/protobuf"
    else:
        return None
    _log.warning("not exporting traces: %(why)s", log_event("traces_not_exported", why=why))
    return None


def build_tracing(config: NodeConfig, loop: NodeLoop, export: SpanExport) -> Tracing:
    """Sample client calls, and export their spans after each turn."""
    from cluster.node.telemetry.tracing import Tracing

    loop.core.context.traces.since_ms = wall_ms()
    tracing = Tracing(config, loop.core.context.traces, random.Random(), export)
    loop.on_turn.append(tracing.flush)
    return tracing
