"""`moot top`: what is busy now."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Annotated, Any, Final

import typer
from rich.console import Group, RenderableType
from rich.live import Live
from rich.text import Text

from cluster.cli.output import AsJson, Exit, add_row, command, out, print_json, styled, table
from cluster.cli.reach import DEFAULT_FOLDER, Addresses, Folder, run
from cluster.cli.target_cluster import way_to
from cluster.overview.busy import KINDS, busy_data
from cluster.overview.calls import Place
from cluster.overview.next_steps import Unreached
from cluster.overview.words import duration

REFRESH_S: Final = 1.0


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command()(top)


@command
def top(
    address: Addresses = None,
    folder: Folder = DEFAULT_FOLDER,
    once: Annotated[bool, typer.Option("--once", help="Show it once, and end.")] = False,
    as_json: AsJson = False,
) -> Exit:
    """Show what is busy now: nodes, shards, spaces, documents and users.

    It shows the last 30 seconds again every second, until Ctrl-C. A share is that of one core: a node at 100 % lets everybody
    wait. Names of documents and users are for operators. To find out why answers are slow: moot status.

    Exit codes: 0. 3 no node answers. 4 the cluster does not know you, or you have no role in it.

    Example: moot top --once
    """
    places = way_to(address, folder).places
    if not once and not as_json:
        return run(_follow(places))
    data = run(busy_data(places))
    if as_json:
        print_json(data)
    else:
        out.print(_shown(data))
    return Exit.DONE


async def _follow(places: Sequence[Place]) -> Exit:
    """Draw in place. Pipes, and the terminals of some editors, get one picture below the other."""
    if not out.is_terminal or out.is_dumb_terminal:
        async for picture in _pictures(places):
            out.print(Group(picture, Text()))
    else:
        with Live(console=out, auto_refresh=False) as live:
            async for picture in _pictures(places):
                live.update(picture, refresh=True)
    return Exit.DONE


async def _pictures(places: Sequence[Place]) -> AsyncIterator[RenderableType]:
    """One each second. Nodes that have answered once are waited for: they restart, or a laptop has lost its network."""
    yield _shown(await busy_data(places))
    while True:
        await asyncio.sleep(REFRESH_S)
        try:
            picture = _shown(await busy_data(places))
        except Unreached as error:
            picture = Text(error.message, style="yellow")
        yield picture


def _shown(data: dict[str, Any]) -> RenderableType:
    nodes = table("node", ">busy", ">calls/s", ">p99")
    for row in data["nodes"]:
        waited = "" if row["p99_ms"] is None else duration(row["p99_ms"])
        add_row(nodes, styled(row["name"], "bold"), _percent(row["busy"]), row["calls_per_second"], waited)
    parts: list[RenderableType] = [Text(f"the last {duration(data['window_ms'])}\n", style="dim"), nodes]
    for kind in KINDS:
        if data[kind]:
            shown = table(kind.removesuffix("s"), ">busy", *(["for"] if "reads" in data[kind][0] else []))
            for row in data[kind]:
                add_row(shown, row["name"], _percent(row["busy"]), *([_whose(row)] if "reads" in row else []))
            parts += [Text(), shown]
    if data["silent"]:
        parts.append(Text(f"\n{', '.join(data['silent'])}: no answer", style="yellow"))
    return Group(*parts)


def _whose(row: dict[str, Any]) -> str:
    return f"{'reads' if row['reads'] else 'messages'} of {row['principal'] or 'several'}"


def _percent(share: float) -> str:
    return f"{100 * share:.1f} %"
