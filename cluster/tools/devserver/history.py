"""The commands of a document on the development node, and each principal's view after one of them."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import Any, Final

import msgspec

from cluster.documents.execution.instance import DocumentInstance
from cluster.errors import DocumentDeleted, InvalidArguments, InvalidName, InvalidRequest, PermissionDenied
from cluster.ids import DocumentId, Principal
from cluster.replay.timeline import shown, steps
from cluster.simulate.connection import Arguments
from cluster.tools.devserver.development_node import DevelopmentNode, principal_of
from cluster.tools.devserver.viewer import error_body

PAYLOAD_SHOWN_MAX: Final = 2_000
"""The number of payload characters in the log. Payloads that contain files are long."""
REPLAYED_MAX: Final = 5_000
"""The last command whose views can be shown, because the node stands still while it replays the history."""


def log(node: DevelopmentNode, document: DocumentId, last: int = 0) -> list[dict[str, Any]]:
    """Return the last commands of a document, by default all, oldest first. Long payloads are cut."""
    numbered = list(enumerate(node.history(document)["commands"], 1))
    return [_row(row, number) for number, row in numbered[-last:]]


def payload(node: DevelopmentNode, document: DocumentId, step: int) -> str:
    """Return the whole payload of one of the commands in `log`. Raises InvalidRequest."""
    history = node.history(document)
    _check_step(history, step)
    return str(history["commands"][step - 1]["payload"])


def past(
    node: DevelopmentNode, document: DocumentId, step: int, whos: list[str], arguments: Mapping[str, Arguments] | None = None
) -> dict[str, Any]:
    """Return each principal's view after one of the commands in `log`. Raises InvalidRequest.

    arguments: the view and window arguments, keyed by the names in `whos`; defaults to each viewer's current arguments.
    """
    history = node.history(document)
    _check_step(history, step)
    if step > REPLAYED_MAX:
        raise InvalidRequest(f"only the first {REPLAYED_MAX} commands can be replayed; start over to reset the history")
    reached = next(islice(steps(history), step - 1, None))

    def view_of(instance: DocumentInstance | None, who: str) -> dict[str, Any]:
        principal = Principal.parse(principal_of(who))
        if instance is None:
            raise DocumentDeleted("the document did not exist")
        wanted = node.arguments_of(str(principal), document)
        if arguments is not None:
            wanted = msgspec.json.encode(arguments.get(who, {}))
        node.simulated.give_verdicts(instance, document.space, principal)
        return shown(instance, principal, wanted)

    views: list[dict[str, Any]] = []
    for who in whos:
        try:
            views.append({"view": view_of(reached.instance, who), "ended": None})
        except (DocumentDeleted, InvalidArguments, InvalidName, PermissionDenied) as error:
            views.append({"view": None, "ended": error_body(error)})
    failures = [] if reached.instance is None else reached.instance.read_failures()
    tracebacks = {each.error_id: each.error for each in failures}
    return {"step": step, "position": str(reached.position), "views": views, "tracebacks": tracebacks}


def _check_step(history: dict[str, Any], step: int) -> None:
    if not 1 <= step <= len(history["commands"]):
        raise InvalidRequest(f"the document's history has no command number {step}")


def _row(row: dict[str, Any], step: int) -> dict[str, Any]:
    position = row["position"]
    answer = msgspec.json.decode(row["answer"]) if row["answer"] else None
    return {
        "step": step,
        "position": f"{position['epoch']}.{position['index']}",
        "kind": row["kind"],
        "sender": row["sender"],
        "channel": row["channel"],
        "payload": row["payload"][:PAYLOAD_SHOWN_MAX],
        "is_cut": len(row["payload"]) > PAYLOAD_SHOWN_MAX,
        "time_ms": row["time_ms"],
        "code": row["code"],
        "answer": answer,
    }
