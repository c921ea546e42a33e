"""`moot top`: shows the current load of a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Annotated, Any, Final

import typer
from rich.console import Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import command, if_json, out, styled, table, wants_json
from cluster.cli.tables import AdaptiveTable
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import duration
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.next_steps import Unreached
from cluster.tools.status.load import KINDS, busy_data

REFRESH_S: Final = 1.0
GAP: Final = 4

JsonRows = Sequence[dict[str, Any]]


@command
def top(cluster: Cluster, once: Annotated[bool, typer.Option("--once", help="Print once and exit.")] = False) -> Exit:
    """Show the current load by node, shard, document, user, handler and worker.

    The display covers the last 30 seconds and refreshes every second until Ctrl-C. Percentages are relative to one core, so a
    node at 100% is saturated and delays all its clients. Only operators see the names of documents and users. To diagnose high
    latency, use `moot status`.

    A paused document runs so long that nodes serve others in between, while its own clients wait. "in handler" names the slow
    code: `(read)` is a gate, policy, view or GET handler, and `(load)` is the loading of a large document. "now on" lists the
    nodes on which it is paused at this moment, and is empty once the work has ended.

    Exit codes: 0 success. 3 no node is reachable. 4 authentication failed, or you have no role.

    Example: moot top --once
    """
    routes = cluster.routes
    if not once and not wants_json():
        return run(_follow(routes))
    data = run(busy_data(routes))
    if_json(data)
    out.print(_render_frame(data))
    return Exit.DONE


async def _follow(routes: Sequence[NodeRoute]) -> Exit:
    """Redraw in place. Pipes and dumb terminals get consecutive frames instead."""
    if not out.is_terminal or out.is_dumb_terminal:
        async for picture in _pictures(routes):
            out.print(Group(picture, Text()))
    else:
        with Live(console=out, auto_refresh=False) as live:
            async for picture in _pictures(routes):
                live.update(picture, refresh=True)
    return Exit.DONE


async def _pictures(routes: Sequence[NodeRoute]) -> AsyncIterator[RenderableType]:
    """Yield one frame per second. After the first frame, tolerate unreachable nodes, which may be restarting."""
    yield _render_frame(await busy_data(routes))
    while True:
        await asyncio.sleep(REFRESH_S)
        try:
            picture = _render_frame(await busy_data(routes))
        except Unreached as error:
            picture = Text(error.message, style="yellow")
        yield picture


def _render_frame(data: dict[str, Any]) -> RenderableType:
    """Render one frame. Tables are placed side by side where they fit, because a live view cannot scroll."""
    parts: list[RenderableType] = [Text(f"the last {duration(data['window_ms'])}\n", style="dim"), _nodes(data["nodes"])]
    if data["silent"]:
        parts.append(Text(f"\n{', '.join(data['silent'])}: no answer", style="yellow"))

    tables = [_render_busy_table(kind, data[kind]) for kind in KINDS if data[kind]]
    tables += [show(data[kind]) for kind, show in _OTHERS.items() if data[kind]]
    if not tables and not data["named"]:
        parts.append(Text("\nonly operators can see the load by document and user", style="dim"))

    line: list[AdaptiveTable] = []
    for grid in tables:
        if line and sum(each.width + GAP for each in (*line, grid)) - GAP > out.width:
            parts += [Text(), _side_by_side(line)]
            line = []
        line.append(grid)
    return Group(*parts, *([Text(), _side_by_side(line)] if line else []))


def _side_by_side(tables: Sequence[AdaptiveTable]) -> RenderableType:
    grid = Table.grid(padding=(0, GAP, 0, 0))
    for each in tables:
        grid.add_column(width=each.width)
    grid.add_row(*tables)
    return grid


def _nodes(rows: JsonRows) -> AdaptiveTable:
    grid = table("node", ">busy", ">calls/s", ">p99", ">disk sync", ">packets resent")
    for row in rows:
        resent = "" if row["resent"] is None else _percent(row["resent"])
        times = [_time(row["p99_ms"]), _time(row["sync_ms"])]
        grid.add(styled(row["name"], "bold"), _percent(row["busy"]), row["calls_per_second"], *times, resent)
    return grid


def _render_busy_table(kind: str, rows: JsonRows) -> AdaptiveTable:
    grid = table(kind.removesuffix("s"), ">busy", *(["for"] if "reads" in rows[0] else []))
    for row in rows:
        grid.add(row["name"], _percent(row["busy"]), *([_whose(row)] if "reads" in row else []))
    return grid


def _handlers(rows: JsonRows) -> AdaptiveTable:
    grid = table("handler", ">busy", ">each")
    for row in rows:
        grid.add(row["name"], _percent(row["busy"]), _time(row["each_ms"]))
    return grid


def _paused(rows: JsonRows) -> AdaptiveTable:
    grid = table("paused document", "in handler", ">pauses", "now on")
    for row in rows:
        grid.add(row["name"], row["handler"], row["pauses"], ", ".join(row["now_on"]))
    return grid


def _clients(rows: JsonRows) -> AdaptiveTable:
    grid = table("client", ">streams", ">watches")
    for row in rows:
        grid.add(row["name"], row["streams"], row["watches"])
    return grid


def _workers(rows: JsonRows) -> AdaptiveTable:
    grid = table("workers", "of", ">in progress", ">oldest", ">documents waiting", ">behind for")
    for row in rows:
        oldest, behind = [duration(row[name]) if row[name] else "" for name in ("oldest_ms", "behind_ms")]
        grid.add(row["principal"], row["space"], row["in_work"], oldest, row["documents_waiting"], behind)
    return grid


_OTHERS: Final = {"handlers": _handlers, "paused": _paused, "clients": _clients, "workers": _workers}


def _time(ms: float | None) -> str:
    """Format a duration, with decimals for handlers and disks that take less than a millisecond."""
    return "" if ms is None else f"{ms:.2f} ms" if ms < 1 else duration(ms)


def _whose(row: dict[str, Any]) -> str:
    return f"{'reads' if row['reads'] else 'messages'} of {row['principal'] or 'several'}"


def _percent(share: float) -> str:
    return f"{100 * share:.1f} %"
