"""`moot space usage` and `fund`: what a space uses, and what is paid for it."""

from __future__ import annotations

from collections import Counter
from typing import Annotated, Any

import typer
from rich.text import Text

from cluster.cli.authority import Reason
from cluster.cli.output import changing, command, if_json, out, say, table
from cluster.cli.reach import Cluster
from cluster.cli.space import SpaceName, checked_space
from cluster.command_errors import WrongUsage
from cluster.overview.rows import row_of, value_of
from cluster.overview.status import PATIENT_S
from cluster.overview.words import moment


@command
def usage(
    cluster: Cluster,
    name: SpaceName,
    limit: Annotated[int, typer.Option("--limit", help="At most so many documents and principals.", min=1, max=1000)] = 10,
) -> None:
    """Show what a space has used since the nodes were started, and what is left of its balance.

    The unit is a step of a handler. All that ran is counted: handlers that refuse or fail too, and what views, policies and
    gates do for readers.

    Exit codes: 0. 3 if no node answers. 4 if there is no such space.

    Example: moot space usage chat
    """
    checked_space(name)
    found = _used(cluster, name, limit)
    if_json(found)
    read = f", {found['steps_read']:,} of them for readers" if found["steps_read"] else ""
    say(Text.assemble((name, "bold"), f"  {found['steps']:,} steps since the nodes were started{read}"))
    for title in ("documents", "principals"):
        if found[title]:
            shown = table(title, ">steps")
            for row in found[title]:
                shown.add(row["name"], f"{row['steps']:,}")
            out.print(shown)
    _show_balance(name, found["balance"])


def _used(cluster: Cluster, space: str, limit: int) -> dict[str, Any]:
    """What all nodes together have counted."""
    steps, steps_read, balance = 0, 0, None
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
    steps: Annotated[int | None, typer.Argument(help="How many steps are added to its balance.", min=0)] = None,
    daily: Annotated[
        int | None, typer.Option("--daily", help="Its quota: what it has at least each day (UTC). 0: none.", min=0)
    ] = None,
    unlimited: Annotated[bool, typer.Option("--unlimited", help="Let it use more than it has, from now on.")] = False,
    reason: Reason = "",
) -> None:
    """Pay for what a space uses. From the first payment on it takes no writes when its balance is used up. Reads go on.

    A small message costs little more than 100 steps: `moot space usage` shows what yours cost.

    Exit codes: 0 paid, and all nodes know it. 2 the command line is wrong. 3 no node answers. 4 refused.

    Example: moot space fund chat 1000000000 --reason "paid for May"
    """
    checked_space(name)
    if steps is None and daily is None and not unlimited:
        raise WrongUsage(
            "how many steps?",
            state="nothing was sent",
            next_step=f"moot space fund {name} STEPS; with 0 it takes no writes when it has used up what it has",
        )
    quota = {} if daily is None else {"daily": daily}
    answer = cluster.ask("FundSpace", space=name, steps=steps or 0, unlimited=unlimited, reason=reason, **quota)
    balance = row_of(answer.balance)
    if_json({"space": name, "balance": balance})
    _show_balance(name, balance)


def _show_balance(name: str, balance: dict[str, Any] | None) -> None:
    if balance is None or not balance["limited"]:
        say(f"{name} has no limit", hint=f"moot space fund {name} STEPS sets one")
        return
    daily = f", at least {balance['daily']:,} each day" if balance["daily"] else ""
    style = "bold red" if balance["left"] <= 0 else "bold"
    say(Text.assemble("balance: ", (f"{balance['left']:,}", style), f" steps left{daily}"))
    shown = table("=paid at (UTC)", ">steps", "by", "reason")
    for each in balance["payments"][-5:]:
        shown.add(moment(each["at_ms"]), f"{each['steps']:,}", each["by"], each["reason"])
    out.print(shown)
