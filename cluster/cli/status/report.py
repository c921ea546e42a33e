"""Renders the result of `cluster.tools.status.status` as the text output of `moot status`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from rich.console import Group, RenderableType
from rich.text import Text

from cluster.cli.output import sign, state, styled, table
from cluster.cli.selection import with_selection
from cluster.cli.tables import indented
from cluster.foundation.command_errors import CommandFailed, Exit, Unreachable
from cluster.foundation.humanize import counted, duration, size
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.status.finding import Finding
from cluster.tools.status.status import Processes, overview_data

STATE_STYLES: Final = {"healthy": "green", "unknown": "yellow", "degraded": "yellow"}
CLOCK_BLUR_MS: Final = 100
"""Smaller clock offsets are noise: offsets are measured by heartbeats, whose responses can be delayed until the next one."""
SEVERITY_STYLES: Final = {"error": "red", "warning": "yellow", "note": "cyan"}


async def fetch_status(routes: Sequence[NodeRoute], local: Processes | None, copies: int | None = None) -> dict[str, Any]:
    """Return `overview_data`, with next steps that select this cluster."""
    data = await overview_data(routes, local, copies)
    for each in data.get("findings", [data]):  # an unreachable cluster has a single next step
        each["next"] = with_selection(each["next"])
    return data


def not_shown(data: dict[str, Any]) -> CommandFailed:
    """Return the failure for a cluster that is not `reachable`."""
    if data["state"] == "refused":
        why = next(iter(data["errors"].values()))
        return CommandFailed(f"the cluster refused: {why}", next_step=data["next"], code=Exit.REFUSED, reason=data["reason"])
    return Unreachable(next_step=f"{data['next']}; if their disks are gone: moot backup restore ARCHIVE DIRECTORY")


def overview(data: dict[str, Any], live_hint: str = "") -> RenderableType:
    """Render the result of `fetch_status` as text and tables.

    live_hint: the last line of a view that is redrawn in place. Only there do next steps wrap: a pasted command would end at
        the line break, and might lack its --dry-run.
    """
    if not data["reachable"]:
        errors = [indented(Text(f"  {address}: {error}", style="dim")) for address, error in data["errors"].items()]
        return Group(Text(f"{sign('●', '*')} {data['state']}", style="bold red"), *errors)

    head = Text()
    head.append(f"{sign('●', '*')} {data['state']}", style=f"bold {STATE_STYLES[data['state']]}")
    alive = data["nodes_alive"]
    total = data["nodes_total"]
    head.append(f"   {alive} of {counted(total, 'node')}   {counted(data['shards_total'], 'shard')}   {data['tolerance']}")
    if data["archive"] is not None:
        head.append(f"   archive {_archive(data['archive'])}")
    head.append(f"   {data['cluster_id'][:8]}\n", style="dim")

    parts: list[RenderableType] = [head, _nodes_table(data["nodes"])]
    if data["routers"]:
        parts += [Text(), routers_table(data["routers"])]
    if data["failure_domains"]:
        parts += [Text(), _domains_table(data["failure_domains"])]
    if data["findings"]:
        parts += [Text(), *_finding_lines(data["findings"], wraps=bool(live_hint))]
    if live_hint:
        parts.append(Text(f"\n{live_hint}", style="dim"))
    return Group(*parts)


def _archive(archive: dict[str, Any]) -> str:
    lag = f"lags by {duration(archive['lag_ms'])}" if archive["lag_ms"] else ""
    if archive["complete"]:
        return lag or "up to date"
    return f"incomplete, {lag}" if lag else "incomplete"


def _nodes_table(rows: list[dict[str, Any]]) -> RenderableType:
    """Render one row for each node."""
    grid = table("node", "state", "gateway", ">leads", ">holds", ">disk free", ">memory", ">clock", ">up")
    for row in rows:
        ahead_ms = row["clock_ahead_ms"]
        up_ms = row["uptime_ms"]
        grid.add(
            styled(row["node_id"], "bold"),
            _condition(row),
            row["gateway_address"],
            row["shards_led"],
            row["replicas"],
            _render_if_known(row["disk_free_bytes"], size),
            _render_if_known(row["memory_bytes"], size),
            _render_if_known(ahead_ms, _clock),
            _render_if_known(up_ms, duration),
        )
    return grid


def routers_table(rows: list[dict[str, Any]]) -> RenderableType:
    """Render one row for each connected router."""
    grid = table("router", "gateway", "release")
    for row in rows:
        grid.add(styled(row["name"], "bold"), row["gateway_address"], row["version"])
    return grid


def _render_if_known(figure: Any, render: Any) -> Any:
    return styled("?", "dim") if figure is None else render(figure)


def _condition(row: dict[str, Any]) -> Any:
    """Return a node's state in brief. The known state of a local process overrides the view of other nodes."""
    process = row.get("process")
    if process is not None and process != "running":
        return state(process)
    if row.get("cut"):
        return state("cut off")
    if row["state"] == "alive" and row["standing"] not in ("active", "unspecified"):
        return state(row["standing"])
    return state(row["state"])


def _clock(ahead_ms: int) -> str:
    if abs(ahead_ms) < CLOCK_BLUR_MS:
        return "ok"
    return f"{'+' if ahead_ms > 0 else '-'}{duration(abs(ahead_ms))}"


def _domains_table(rows: list[dict[str, Any]]) -> RenderableType:
    grid = table("if it fails", "nodes", "then")
    for row in rows:
        meaning = styled(row["impact"], "green" if row["may_be_lost"] else "yellow")
        grid.add(f"{row['label']} {row['name']}", " ".join(row["nodes"]), meaning)
    return grid


def _finding_lines(found: list[Finding], *, wraps: bool) -> Iterator[RenderableType]:
    labels = ["  so" if each["consequence"] else each["severity"] for each in found]
    width = max(map(len, labels))
    for label, each in zip(labels, found, strict=True):
        grid = table("", "")
        grid.add(styled(label.ljust(width), SEVERITY_STYLES[each["severity"]]), indented(each["text"]))
        yield grid
        if each["next"]:
            step = f"{'':{width}}  {each['next']}"
            yield Text(step, style="dim", overflow="fold" if wraps else "ignore", no_wrap=not wraps)
