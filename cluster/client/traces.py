"""Propagates OpenTelemetry trace context. OpenTelemetry is used only if the application has already imported it.

Only `opentelemetry-api` is needed, which records nothing by itself. The application chooses the SDK and exporter.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from cluster.foundation.session.trace_context import HEADER

WORK: Final = "moot.work"


def current() -> str:
    """Return the `traceparent` of the current span; empty if there is none."""
    api = sys.modules.get("opentelemetry.trace")
    if api is None:
        return ""
    span = api.get_current_span().get_span_context()
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags & 1:02x}" if span.is_valid else ""


@contextmanager
def continue_trace(traceparent: str, **about: str) -> Iterator[None]:
    """Run a worker's processing of an ask in a span that continues the trace of the command that issued the ask."""
    if not traceparent or "opentelemetry.trace" not in sys.modules:
        yield
        return
    from opentelemetry import trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    above = TraceContextTextMapPropagator().extract({HEADER: traceparent})
    attributes = {f"moot.{name}": value for name, value in about.items()}
    with trace.get_tracer("moot").start_as_current_span(WORK, above, trace.SpanKind.CONSUMER, attributes):
        yield
