"""Collects the diagnostic files of `moot support bundle` for a bug report.

Invariant: the files contain no secrets and no document contents. Nodes omit both (`cluster.node.admin.diagnostics`).
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from typing import Any, Final

from google.protobuf.json_format import MessageToDict

import cluster
from cluster.errors import ClusterError
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.status.status import Processes, overview_data

TIMEOUT_S: Final = 10.0
ABOUT: Final = f"""\
Created by moot {cluster.__version__}.

status.json            the output of `moot status --json`
NODE/settings.json     the settings of a node, without secrets
NODE/metrics.txt       its metrics, as described in docs/metrics-reference.md
NODE/log.jsonl         the last lines of its log
NODE/failures.json     failures of document code, each with its location and error type
NODE/missing.txt       why files of this node are missing; attach its log yourself, after removing sensitive data

This bundle contains the names of documents, spaces, users and machines, but no document contents and no secrets.
"""


async def support_files(addresses: Sequence[NodeRoute], local: Processes | None) -> dict[str, str]:
    """Return the contents of all files, by path. Raises Unreached, or the error with which the cluster rejected the caller."""
    routes = await gateways(addresses)
    status, *nodes = await asyncio.gather(
        overview_data(addresses, local), *[_files_of(node, route) for node, route in routes.items()]
    )
    files = {"about.txt": ABOUT, "status.json": _json(status)}
    for found in nodes:
        files |= found
    return files


async def _files_of(node: str, route: NodeRoute) -> dict[str, str]:
    """Return the files of one node. If one of the calls fails, the other files are still returned."""
    responses = await asyncio.gather(
        *[ask_one(route, method, timeout_s=TIMEOUT_S) for method in ("GetDiagnostics", "GetCounters")], return_exceptions=True
    )
    files: dict[str, str] = {}
    missing = []
    for answer, files_in in zip(responses, (_diagnostics, _counters), strict=True):
        if isinstance(answer, ClusterError):
            missing.append(answer.message)
        elif isinstance(answer, BaseException):
            raise answer
        else:
            files |= {f"{node}/{name}": text for name, text in files_in(answer)}
    return files | ({f"{node}/missing.txt": "\n".join(dict.fromkeys(missing)) + "\n"} if missing else {})


def _diagnostics(answer: Any) -> Iterator[tuple[str, str]]:
    yield "settings.json", _json({"version": answer.version, **dict(sorted(answer.settings.items()))})
    yield "log.jsonl", "".join(f"{line}\n" for line in answer.log)
    yield "failures.json", _json([MessageToDict(each, preserving_proto_field_name=True) for each in answer.failures])


def _counters(answer: Any) -> Iterator[tuple[str, str]]:
    yield "metrics.txt", "".join(f"{name} {value}\n" for name, value in sorted(answer.metrics.items()))


def _json(value: object) -> str:
    return json.dumps(value, indent=2, ensure_ascii=False) + "\n"
