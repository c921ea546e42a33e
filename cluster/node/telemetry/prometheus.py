"""Exports a node's metrics and call latency to Prometheus.

A secure cluster serves them on the client port (`cluster.router.http.metrics`). The dedicated metrics endpoint is
unauthenticated, listens on loopback, and applies the same request checks as the other HTTP servers. This module is imported
lazily.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final

from prometheus_client import CollectorRegistry, make_asgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.telemetry.labelled_metrics import LABELLED
from cluster.node.telemetry.metrics import COUNTERS, GAUGES, NodeMetrics
from cluster.router.http.guard import App, GuardRules, Receive, Scope, Send
from cluster.router.http_server import HttpServer

HISTOGRAMS: Final[Mapping[str, str]] = {
    "moot_call_seconds": "Latency of client calls, from arrival at this node to the response.",
}
CONNECTIONS_MAX: Final = 16
RULES: Final = GuardRules(body_bytes_max=0, requests_max=4, json_only=False, headers=())


class NodeCollector(Collector):
    """A Prometheus collector that exposes the values from the last `NodeMetrics.read`."""

    def __init__(self, node_metrics: NodeMetrics, times: LatencyHistogram) -> None:
        self._node_metrics = node_metrics
        self._times = times

    def collect(self) -> Iterable[Metric]:
        """Yield all metrics. Unknown values are omitted, because one NaN would make a sum over all nodes NaN."""
        node_metrics = {name: value for name, value in self._node_metrics.latest.items() if not math.isnan(value)}
        for name, value in node_metrics.items():
            if name in GAUGES:
                yield GaugeMetricFamily(name, GAUGES[name], value=value)
            else:
                yield CounterMetricFamily(name, COUNTERS[name], value=value)

        for name, by_label in self._node_metrics.labelled.latest.items():
            label, text = LABELLED[name]
            kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            family = kind(name, text, labels=[label])
            for labelled, figure in by_label.items():
                family.add_metric([labelled], figure)
            yield family

        for name, text in HISTOGRAMS.items():
            buckets = []
            for seconds, count in self._times.cumulative_buckets():
                bound = "+Inf" if math.isinf(seconds) else str(seconds)
                buckets.append((bound, count))
            yield HistogramMetricFamily(name, text, buckets=buckets, sum_value=self._times.total_ms / 1000)


def metrics_app(node_metrics: NodeMetrics, times: LatencyHistogram) -> App:
    """Return an ASGI application that serves the metrics at every path."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(NodeCollector(node_metrics, times))
    shown = make_asgi_app(registry)

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        await node_metrics.read()
        await shown(scope, receive, send)

    return app


def metrics_server(node_metrics: NodeMetrics, times: LatencyHistogram, port: int) -> HttpServer:
    """Create the server for the metrics endpoint. The caller starts it."""
    return HttpServer(metrics_app(node_metrics, times), RULES, port, connections_max=CONNECTIONS_MAX)
