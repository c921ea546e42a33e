"""Exports a node's metrics and traces.

metrics.py           computes the node's gauges and counters
labelled_metrics.py  computes metrics per space, shard and peer
prometheus.py        exports the metrics to Prometheus
tracing.py           samples calls for tracing
span_export.py       exports spans through OpenTelemetry
"""
