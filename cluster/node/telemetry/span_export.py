"""Exports spans to an OpenTelemetry collector. Only nodes with the setting `traces` import this module.

Invariants:
- Spans never contain document contents, and contain document keys only if `traces_keys` is on.
- No turn waits for the collector. A thread sends the spans, and spans are dropped if its queue is full.
"""

from __future__ import annotations

import asyncio
import logging
import os
import threading
import time
from collections.abc import Iterable, Sequence
from typing import Final
from urllib.parse import urlsplit

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig
from cluster.foundation.environment import TRACES_PATH, export_delay_ms, export_timeout_ms
from cluster.foundation.logs import log_event
from cluster.foundation.session.trace_context import NO_SPAN, TRACE_BYTES
from cluster.node.loop import monotonic_ms
from cluster.shard.accounting.traces import CALL, FORWARD, Span

try:
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import OTELResourceDetector, Resource
    from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor
    from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExportResult
    from opentelemetry.sdk.util.instrumentation import InstrumentationScope
    from opentelemetry.trace import SpanContext, SpanKind, Status, StatusCode, TraceFlags
except ImportError as error:
    raise ConfigurationInvalid(
        "tracing requires packages that are not installed: pip install 'moot[traces]'", field="traces"
    ) from error

EVERY_MS: Final = 1_000.0
"""The default batching delay for spans."""
EXPORT_MS: Final = 5_000.0
"""The default timeout of one export request, including retries."""
STOP_S: Final = 2.0
"""How long a stopping node waits for the last spans to be sent."""
_log = logging.getLogger(__name__)
logging.getLogger("opentelemetry").setLevel(logging.CRITICAL)  # the library logs every failed attempt
_KINDS: Final = {CALL: SpanKind.SERVER, FORWARD: SpanKind.CLIENT}
_RECORDED: Final = TraceFlags(TraceFlags.SAMPLED)


class SpanExport:
    """The exporter of one node's spans to an OpenTelemetry collector.

    processor: if set, the spans are passed to this processor instead of being sent to the collector.
    """

    def __init__(self, config: NodeConfig, processor: SpanProcessor | None = None) -> None:
        self._node = config.node_id
        self._shows_keys = config.traces_keys == "on"
        self._processor = processor or _batching(config)
        defaults = Resource.create({"service.name": "moot", "service.instance.id": config.node_id})
        self._resource = defaults.merge(OTELResourceDetector().detect())
        self._scope = InstrumentationScope("moot")

    def send(self, spans: Iterable[Span]) -> None:
        """Queue finished spans for export."""
        ahead_ns = time.time_ns() - int(monotonic_ms() * 1_000_000)
        for span in spans:
            self._processor.on_end(self._convert_span(span, ahead_ns))

    def _convert_span(self, span: Span, ahead_ns: int) -> ReadableSpan:
        """Convert a span to OpenTelemetry's type. ahead_ns: the wall clock minus the monotonic clock."""
        trace = int.from_bytes(span.parent[:TRACE_BYTES], "big")
        above = span.parent[TRACE_BYTES:]
        about = {f"moot.{name}": value for name, value in span.about.items() if name != "key" or self._shows_keys}
        return ReadableSpan(
            span.name,
            SpanContext(trace, int.from_bytes(span.id, "big"), False, _RECORDED),
            None if above == NO_SPAN else SpanContext(trace, int.from_bytes(above, "big"), True, _RECORDED),
            self._resource,
            {"moot.node": self._node, **about},
            kind=_KINDS.get(span.name, SpanKind.INTERNAL),
            status=Status(StatusCode.ERROR, span.error) if span.error else Status(),
            start_time=int(span.began_ms * 1_000_000) + ahead_ns,
            end_time=int(span.ended_ms * 1_000_000) + ahead_ns,
            instrumentation_scope=self._scope,
        )

    async def stop(self) -> None:
        """Flush the remaining spans, waiting at most STOP_S."""
        ending = threading.Thread(target=self._processor.shutdown, daemon=True)
        ending.start()
        await asyncio.to_thread(ending.join, STOP_S)


class _Exporter(OTLPSpanExporter):
    """An OTLP exporter that logs when exports start failing and when they recover."""

    def __init__(self, url: str) -> None:
        super().__init__(url, timeout=export_timeout_ms(os.environ, EXPORT_MS) / 1000)
        self._url = url
        self._works = True

    def export(self, spans: Sequence[ReadableSpan]) -> SpanExportResult:
        """See SpanExporter. Called in a thread."""
        result = super().export(spans)
        works = result is SpanExportResult.SUCCESS
        if works != self._works:
            self._works = works
            status = "is accepting traces again" if works else "is not accepting traces; dropping them"
            _log.warning(f"%(collector)s {status}", log_event("traces_exported", collector=self._url, works=works))
        return result


def _batching(config: NodeConfig) -> SpanProcessor:
    """Create the processor that sends batches to the collector. Raises ConfigurationInvalid."""
    url = config.traces if config.is_from_otel("traces") else collector_url(config.traces)
    try:
        return BatchSpanProcessor(_Exporter(url), schedule_delay_millis=export_delay_ms(os.environ, EVERY_MS))
    except (ValueError, RuntimeError) as error:
        raise ConfigurationInvalid(f"the OTEL_* variables are not valid: {error}", field="traces") from error


def collector_url(setting: str) -> str:
    """Return the collector's URL, with the standard OTLP path unless the setting includes a path."""
    url = urlsplit(setting)
    return setting if url.path.strip("/") else url._replace(path=TRACES_PATH).geturl()
