"""Imports a file into a fake cluster, which records the documents that it receives."""

from __future__ import annotations

import io
from typing import Any

import msgspec

from cluster.documents.deploy.bundle import code_hash
from cluster.tools.transfer.calls import Problem, Report
from cluster.tools.transfer.export_file import is_export, verify
from cluster.tools.transfer.importing import import_export
from cluster.tools.transfer.row_import import RowOptions, import_rows
from cluster.tools.transfer.text_input import as_text
from cluster.v1 import admin_pb2


async def import_file(
    bundle: bytes,
    data: bytes,
    states: dict[str, Any] | None = None,
    notes: list[str] | None = None,
    encoding: str = "",
    **options: Any,
) -> tuple[dict[str, Any], list[Problem]]:
    """Return the states or constructor arguments that were sent, by key, and the refusals. Appends to `notes`."""
    sent = {} if states is None else states
    problems: list[Problem] = []

    async def admin(method: str, documents: Any = (), previewed: Any = (), **fields: Any) -> Any:
        for each in documents:
            is_state = "state" in each
            sent[each["key"]] = msgspec.msgpack.decode(each["state"]) if is_state else msgspec.json.decode(each["arguments"])
        answers: dict[str, Any] = {
            "GetSpace": {"timeline": [{"code_hash": code_hash(bundle), "plan": {"percent": 100}}] if rows else []},
            "GetBundle": {"bundle": bundle},
            "ImportDocuments": {"principal": "ann@acme", "results": [{}] * len(documents or previewed)},
        }
        return getattr(admin_pb2, f"{method}Response")(**answers.get(method, {}))

    report = Report(problems.append, on_note=([] if notes is None else notes).append)
    text = as_text(io.BytesIO(data), encoding)
    if rows := not is_export(text):
        await import_rows(admin, "customer", text, RowOptions(**options), report)
    else:
        await import_export(admin, "customer", text, verify(text), report)
    return sent, problems
