"""`moot doc flows`: lists and stops the waiting flows of a document."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of, run
from cluster.cli.doc.commands import Address, position_json
from cluster.cli.output import command, if_json, out, say, table
from cluster.documents.handlers.flows.status import FlowStatus, flows_in
from cluster.foundation.command_errors import Exit
from cluster.foundation.suggestions import moot
from cluster.ids import DocumentId, Position
from cluster.tools.admin.history import current_record, holder_of
from cluster.tools.rpc.calls import NodeRoute


@command
def flows(
    cluster: Cluster,
    document: Address,
    stop: Annotated[str, typer.Option("--stop", help="ID of a flow to stop.", metavar="ID")] = "",
    reason: Annotated[str, typer.Option("--reason", help="Reason for stopping, recorded in the history.")] = "stopped by hand",
    who: AsPrincipal = "",
) -> Exit:
    """Show where each flow of a document is waiting, since when, and for what.

    A segment is the part of a flow between two awaits. If a segment fails, it is retried later; `moot space errors` shows the
    failing line. --stop terminates a flow and its child flows. No document code runs, so the flow cannot clean up. If the flow
    has received answers that it has not used, they are returned to the workers, which can reverse their side effects.

    Exit codes: 0 success. 1 a segment has failed. 2 invalid usage. 3 no node is reachable. 4 no such document or flow. 5
    outcome of --stop unknown: list the flows again.

    Example: moot doc flows shop/order-7
    """
    target = document_of(document)
    if stop:
        position = _stop_flow(cluster, target, stop, reason, who)
        if_json({"document": str(target), "stopped": stop, "position": position_json(position)})
        say(f"{stop} ended at {position}", hint=moot("doc log", target, from_=position.index))
        return Exit.DONE

    waiting_flows = run(_flows_of(cluster.routes, target))
    if_json({"document": str(target), "flows": [_row(each) for each in waiting_flows]})

    if not waiting_flows:
        say(f"{target} has no waiting flows", "dim")
    else:
        grid = table("id", "at", "since", "waits for", "until", ">failures")
        for each in waiting_flows:
            until = "" if each.due is None else f"{each.due:%F %T}"
            grid.add(each.id, each.at, f"{each.since:%F %T}", ", ".join(each.waits_for), until, str(each.failures or ""))
        out.print(grid)

    return Exit.NO if any(each.failures for each in waiting_flows) else Exit.DONE


def _row(each: FlowStatus) -> dict[str, Any]:
    return asdict(each) | {"since": each.since.isoformat(), "due": None if each.due is None else each.due.isoformat()}


async def _flows_of(routes: Sequence[NodeRoute], document: DocumentId) -> list[FlowStatus]:
    """Fetch the flows of a document. Raises UnknownDocument."""
    ask = await holder_of(routes, document)
    record = await current_record(ask, document)
    return flows_in(record.state)


def _stop_flow(cluster: Cluster, document: DocumentId, id: str, reason: str, who: str) -> Position:
    """Stop a flow with a repair that removes it from the state."""
    patch = b'[{"op":"remove","path":"/-flows/%s"}]' % id.encode()
    named = {"space": document.space, "key": document.key}
    answer = cluster.ask("RepairDocument", who, document=named, patch=patch, reason=reason)
    return Position(answer.position.epoch, answer.position.index)
