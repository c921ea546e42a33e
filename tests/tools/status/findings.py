"""Reads the findings about a cluster's bottlenecks."""

from __future__ import annotations

from typing import Any

from google.protobuf.json_format import ParseDict

from cluster.tools.status.latency_attribution import slowness_row
from cluster.v1 import admin_pb2
from tests.tools.status.facts import cluster_of, findings


def work_row(node: str, **work: Any) -> dict[str, Any]:
    """What a node says, as it arrives."""
    answer = {"node_id": node, "recent_work": {"window_ms": 30_000, "streams_max": 1024, "watches_max": 10_000, **work}}
    row = slowness_row(ParseDict(answer, admin_pb2.GetStatusResponse()))
    assert row is not None
    return row


def found(*rows: dict[str, Any], **node: Any) -> list[dict[str, str]]:
    return findings(cluster_of(**node) | {"recent_work": list(rows)}, 0)


def texts(*rows: dict[str, Any], **node: Any) -> list[str]:
    return [each["text"] for each in found(*rows, **node)]
