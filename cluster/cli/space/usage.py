"""`moot space usage` and `fund`: shows the step usage of a space, and adds to its prepaid balance."""

from __future__ import annotations

from collections import Counter
from typing import Annotated, Any

import typer
from rich.text import Text

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import Reason, changing, command, if_json, out, say, table
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import moment
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.rows import row_of, value_of
from cluster.tools.status.status import PATIENT_S


@command
def usage(
    cluster: Cluster,
    name: SpaceName,
    limit: Annotated[
        int, typer.Option("--limit", help="Maximum number of documents and principals to list.", min=1, max=1000)
    ] = 10,
) -> None:
    """Show the steps that a space has used since the nodes started, and its remaining balance.

    All execution is counted, including handlers that refuse or fail, and the views, policies and gates that run for readers.

    Exit codes: 0 success. 3 no node is reachable. 4 no such space.

    Example: moot space usage chat
    """
    checked_space(name)
    found = _sum_usage(cluster, name, limit)
    if_json(found)
    read = f", {found['steps_read']:,} of them for readers" if found["steps_read"] else ""
    say(Text.assemble((name, "bold"), f"  {found['steps']:,} steps since the nodes were started{read}"))
    for title in ("documents", "principals"):
        if found[title]:
            grid = table(title, ">steps")
            for row in found[title]:
                grid.add(row["name"], f"{row['steps']:,}")
            out.print(grid)
    _show_balance(name, found["balance"])


def _sum_usage(cluster: Cluster, space: str, limit: int) -> dict[str, Any]:
    """Return the usage summed over all nodes."""
    steps = 0
    steps_read = 0
    balance = None
    uses: dict[str, Counter[str]] = {"documents": Counter(), "principals": Counter()}
    for answer in cluster.answers("GetUsage", timeout_s=PATIENT_S, space=space):
        steps += answer.steps
        steps_read += answer.steps_read
        balance = value_of(answer, "balance") or balance
        for title, counter in uses.items():
            counter.update({use.name: use.steps for use in getattr(answer, title)})
    most = {
        title: [{"name": name, "steps": each} for name, each in counter.most_common(limit)] for title, counter in uses.items()
    }
    return {"space": space, "steps": steps, "steps_read": steps_read, **most, "balance": balance}


@changing("moot space usage {name}")
def fund(
    cluster: Cluster,
    name: SpaceName,
    steps: Annotated[int | None, typer.Argument(help="Number of steps to add.", min=0)] = None,
    daily: Annotated[
        int | None,
        typer.Option(
            "--daily", help="Value to which the balance is topped up at the start of each day (UTC); 0 for none.", min=0
        ),
    ] = None,
    unlimited: Annotated[bool, typer.Option("--unlimited", help="Stop enforcing the balance.")] = False,
    reason: Reason = "",
) -> None:
    """Add steps to the prepaid balance of a space.

    Once a space has been funded, it rejects writes whenever its balance is exhausted. Reads are not affected. A small message
    costs slightly more than 100 steps; `moot space usage` shows the actual cost.

    Exit codes: 0 success; all nodes have the new balance. 2 invalid usage. 3 no node is reachable. 4 rejected.

    Example: moot space fund chat 1000000000 --reason "paid for May"
    """
    checked_space(name)
    if steps is None and daily is None and not unlimited:
        raise WrongUsage(
            "STEPS, --daily or --unlimited is required",
            state="nothing was sent",
            next_step=f"{moot('space fund', name, 'STEPS')}; pass 0 to enforce the current balance",
        )
    quota = {} if daily is None else {"daily": daily}
    answer = cluster.ask("FundSpace", space=name, steps=steps or 0, unlimited=unlimited, reason=reason, **quota)
    balance = row_of(answer.balance)
    if_json({"space": name, "balance": balance})
    _show_balance(name, balance)


def _show_balance(name: str, balance: dict[str, Any] | None) -> None:
    if balance is None or not balance["limited"]:
        say(f"{name} has no limit", hint=f"`{moot('space fund', name, 'STEPS')}` sets one")
        return
    daily = f", at least {balance['daily']:,} each day" if balance["daily"] else ""
    style = "bold red" if balance["left"] <= 0 else "bold"
    say(Text.assemble("balance: ", (f"{balance['left']:,}", style), f" steps left{daily}"))
    grid = table("=paid at (UTC)", ">steps", "by", "reason")
    for each in balance["payments"][-5:]:
        grid.add(moment(each["at_ms"]), f"{each['steps']:,}", each["by"], each["reason"])
    out.print(grid)
