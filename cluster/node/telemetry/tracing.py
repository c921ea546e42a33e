"""Samples client calls for tracing, and records a root span for each. `cluster.shard.accounting.traces` records child spans.

A call follows its caller's sampling decision. Calls without a trace context are sampled at the rate `traces_permille`. A call
that is slow or fails with an internal fault always gets a span, but no child spans, because that is known only at its end.
"""

from __future__ import annotations

import math
import random
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from cluster.errors import BudgetExceeded, ClusterError, HandlerFailed, OutcomeUnknown, Poisoned
from cluster.foundation.config import NodeConfig
from cluster.foundation.session.operations import COMMAND_KINDS, Delta, Kind, Operation, Reply
from cluster.foundation.session.trace_context import NO_SPAN, TRACE_BYTES, Context, parent_of
from cluster.node.backend import ClientStream
from cluster.node.loop import NodeLoop
from cluster.node.monitoring.call_latency import InFlightCalls, LatencyHistogram
from cluster.router.backend import Deliver
from cluster.shard.accounting.traces import CALL, Span, Stream, Traces

if TYPE_CHECKING:
    from cluster.node.telemetry.span_export import SpanExport

_FAULTS: Final = frozenset(error.reason for error in (ClusterError, BudgetExceeded, HandlerFailed, OutcomeUnknown, Poisoned))
"""The error reasons that indicate a fault rather than a deliberate rejection."""
_PROMPT: Final = COMMAND_KINDS | {Kind.READ, Kind.ADD}
"""The operations that should complete promptly. Others can wait by design, so they never count as slow."""
_NAMES_CHANNEL: Final = frozenset((Kind.SEND, Kind.ADD))


class Sampler:
    """A random sampler that selects `permille` of every thousand calls. It adds no work to the calls that it skips."""

    def __init__(self, permille: int, source: random.Random) -> None:
        self._share = permille / 1000
        self._source = source
        self._next = self._gap()

    def _gap(self) -> float:
        """Return the number of calls to skip before the next sampled one."""
        if self._share in (0, 1):
            return 0 if self._share else math.inf
        return math.log(1 - self._source.random()) // math.log(1 - self._share)

    def choose(self, count: int) -> list[int]:
        """Return the indexes of the sampled calls among the next `count`."""
        chosen = []
        while self._next < count:
            chosen.append(int(self._next))
            self._next += 1 + self._gap()
        self._next -= count
        return chosen


class Tracing:
    """The tracing state of one node: its sampler, pending spans and exporter."""

    def __init__(self, config: NodeConfig, traces: Traces, source: random.Random, export: SpanExport) -> None:
        self.slow_ms = config.traces_slow_ms or math.inf
        self.source = source
        self.sampler = Sampler(config.traces_permille, source)
        self.traces = traces
        self._export = export
        traces.spans = []

    def open(self, loop: NodeLoop, deliver: Deliver, times: LatencyHistogram) -> ClientStream:
        """Open a client stream whose calls are traced."""
        return _TracedStream(self, loop, deliver, times)

    def flush(self) -> None:
        """Export the spans that have finished since the last call. Called after each turn."""
        if self.traces.spans:
            spans = self.traces.spans
            self.traces.spans = []
            self._export.send(spans)

    def stop(self) -> None:
        """Pass the remaining spans to the exporter."""
        self.flush()


class _TracedStream(ClientStream):
    """A client's stream on a node that exports traces."""

    def __init__(self, tracing: Tracing, loop: NodeLoop, deliver: Deliver, times: LatencyHistogram) -> None:
        super().__init__(loop, deliver, times)
        self._calls = calls = TracedCalls(times, tracing, (tracing.traces.node, self._number))
        self.follow = calls.follow


class TracedCalls(InFlightCalls):
    """A tracker of the in-flight calls of one client stream, which also records spans for them."""

    def __init__(self, times: LatencyHistogram, tracing: Tracing, stream: Stream) -> None:
        super().__init__(times)
        self._tracing = tracing
        self._stream = stream
        self._open: dict[int, Operation] = {}
        self._recorded: dict[int, tuple[Context, Context]] = {}
        """The parent context and the span context of each call that was sampled on arrival."""
        self._parents: Mapping[int, str] = {}

    def follow(self, parents: Mapping[int, str]) -> None:
        """See `cluster.router.backend.Follow`."""
        self._parents = parents

    def record_calls(self, operations: Sequence[Operation], now_ms: float) -> None:
        """See InFlightCalls."""
        super().record_calls(operations, now_ms)
        self._open.update({operation.id: operation for operation in operations})

        chosen = [operations[index] for index in self._tracing.sampler.choose(len(operations))]
        above = {operation.id: self._new_trace() for operation in chosen}
        if self._parents:
            for operation in operations:
                parent = parent_of(self._parents.get(operation.id, ""))
                if parent is not None and parent.sampled:
                    above[operation.id] = parent.context
                elif parent is not None:
                    above.pop(operation.id, None)
            self._parents = {}

        if above:
            self._recorded.update({call: (parent, self._within(parent)) for call, parent in above.items()})
            commands = [call for call in above if self._open[call].kind in COMMAND_KINDS]
            self._tracing.traces.record_arrival(self._stream, [(call, self._recorded[call][1]) for call in commands])

    def record_replies(self, events: Sequence[Reply | Delta], now_ms: float) -> None:
        """See InFlightCalls."""
        slow_before_ms = now_ms - self._tracing.slow_ms
        for event in reversed(events):
            if type(event) is not Reply:
                break
            operation = self._open.pop(event.id, None)
            since_ms = self.since_ms(event.id, now_ms)
            if operation is not None and (self._recorded or event.failure is not None or since_ms <= slow_before_ms):
                self._record_span(operation, event, since_ms, now_ms, slow=since_ms <= slow_before_ms)
        super().record_replies(events, now_ms)

    def _record_span(self, operation: Operation, reply: Reply, since_ms: float, now_ms: float, *, slow: bool) -> None:
        """Record a call's span if the call was sampled, was slow, or failed with a fault."""
        error = "" if reply.failure is None else reply.failure.reason
        recorded = self._recorded.pop(reply.id, None)
        if recorded is None:
            if error not in _FAULTS and not (slow and operation.kind in _PROMPT):
                return
            above = self._new_trace()
            recorded = above, self._within(above)

        about: dict[str, str | int] = {"operation": Kind(operation.kind).name.lower(), "space": operation.space}
        if operation.key:
            about["key"] = operation.key
        if operation.kind in _NAMES_CHANNEL:
            about["channel"] = operation.channel

        spans = self._tracing.traces.spans
        assert spans is not None, "tracing must be enabled on this node"
        spans.append(Span(CALL, recorded[0], recorded[1][TRACE_BYTES:], since_ms, now_ms, about, error))

    def _new_trace(self) -> Context:
        return self._tracing.source.randbytes(TRACE_BYTES) + NO_SPAN

    def _within(self, above: Context) -> Context:
        return above[:TRACE_BYTES] + self._tracing.source.randbytes(len(NO_SPAN))
