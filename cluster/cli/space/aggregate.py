"""`moot space aggregate`, `find`: queries the values that the documents of a space export."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec
import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, run
from cluster.cli.output import command, out, print_json, print_line, say, shorten, styled, table, wants_json
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.documents.views.indexes import PAGE_SIZE_DEFAULT
from cluster.errors import ClusterError
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import counted
from cluster.foundation.session.operations import Counted, Found
from cluster.tools.rpc.progress import describe_upgrade, unfinished_upgrades

Follow = Annotated[bool, typer.Option("--watch", help="Print the result again after each change, until Ctrl-C.")]
OUTDATED: Final = "some documents do not have the newest code yet, or have a stale link: retry later"


@command
def aggregate(
    cluster: Cluster,
    name: SpaceName,
    wanted: Annotated[
        str, typer.Argument(help="Class name of the aggregate, or a scoped measure such as Board.best.", metavar="AGGREGATE")
    ],
    where: Annotated[list[str] | None, typer.Argument(help="The scope of a scoped measure.", metavar="[FIELD=KEY]")] = None,
    watch: Follow = False,
    who: AsPrincipal = "",
) -> None:
    """Show an aggregate over all documents of a space.

    The result reflects every previously acknowledged write. After a deployment, it takes some time until all documents run the
    new code. With --watch and --json, each update is one line.

    Exit codes: 0 success. 3 no node is reachable. 4 no such aggregate, or its gate denied access. 130 interrupted.

    Example: moot space aggregate games Leaderboard
    """
    checked_space(name)
    scope = dict(_field_and_value(each) for each in where or ())

    async def ask() -> None:
        async with cluster.client(who) as client:
            if not watch:
                found = await client.aggregate(name, wanted, scope)
                _show_counted(found, print_json, name, wanted)
                await _say_progress(cluster, name, found)
                return
            if scope or "." in wanted:
                await client.aggregate(name, wanted, scope)  # a watch would accept an index, and ignore a needless scope
            async with client.query(name, wanted, scope) as changes:
                async for change in changes:
                    _show_counted(Counted(**change.view), print_line, name, wanted)

    run(ask())


def _show_counted(found: Counted, print_as: Callable[[Any], None], name: str, wanted: str) -> None:
    """Print an aggregate. With --json, `print_as` prints it."""
    if wants_json():
        print_as({"space": name, "aggregate": wanted, **msgspec.structs.asdict(found)})
        return
    grid = table("measure", "of", ">value")
    for measure, value in found.value.items():
        for index, (of, each) in enumerate(_rows(value)):
            grid.add(styled("" if index else measure, "bold"), of, each)
    out.print(grid)
    if found.documents:  # an index with `of` hides the number
        say(f"{counted(found.documents, 'document')} counted", "dim")
    _say_what_lacks(found)


def _say_what_lacks(found: Counted | Found) -> None:
    if not found.complete:
        say(OUTDATED, "yellow")
    elif found.left_out:
        say(f"at least {counted(found.left_out, 'document')} left out: their export fails, or is too large", "yellow")


async def _say_progress(cluster: Cluster, name: str, found: Counted | Found) -> None:
    """Print the progress of the upgrade that an incomplete query has started, if the caller may see it."""
    if found.complete or wants_json():
        return
    with suppress(ClusterError):  # the query has succeeded
        answers = await cluster.ask_all("GetStatus")
        for row in unfinished_upgrades(each for each in answers.values() if not isinstance(each, ClusterError)):
            if row["space"] == name:
                say(f"upgraded in the background: {describe_upgrade(row)}", "yellow")


@command
def find(
    cluster: Cluster,
    name: SpaceName,
    index: Annotated[str, typer.Argument(help="Aggregate and index name, such as Market.listed.", metavar="INDEX")],
    where: Annotated[
        list[str] | None, typer.Argument(help="Values of the index's leading or searched fields.", metavar="[FIELD=VALUE]...")
    ] = None,
    start: Annotated[
        str | None, typer.Option("--start", help="Inclusive lower bound on the first index field without a FIELD=VALUE.")
    ] = None,
    stop: Annotated[
        str | None, typer.Option("--stop", help="Exclusive upper bound on the first index field without a FIELD=VALUE.")
    ] = None,
    limit: Annotated[int, typer.Option("--limit", help="Maximum number of documents.")] = PAGE_SIZE_DEFAULT,
    reverse: Annotated[bool, typer.Option("--reverse", help="Return results in reverse order.")] = False,
    after: Annotated[str, typer.Option("--after", help="Continuation token from the previous page.", metavar="TOKEN")] = "",
    watch: Follow = False,
    who: AsPrincipal = "",
) -> None:
    """Find documents in a space by an index.

    The result reflects every previously acknowledged write. `moot space show` lists the indexes and their fields. With --watch
    and --json, each update is one line.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 no such index, the fields do not match it, or the
    aggregate's gate denied access. 130 interrupted.

    Example: moot space find auctions Market.listed closed=false --limit 20
    """
    checked_space(name)
    filters = dict(_field_and_value(each) for each in where or ())

    page: dict[str, Any] = {"start": start, "stop": stop, "limit": limit, "reverse": reverse, "after": after}

    async def ask() -> None:
        async with cluster.client(who) as client:
            if not watch:
                found = await client.find(name, index, filters, **page)
                _show_found(found, print_json, name, index)
                await _say_progress(cluster, name, found)
                return
            async with client.query(name, index, filters, **page) as changes:
                async for change in changes:
                    _show_found(Found(**change.view), print_line, name, index)

    run(ask())


def _show_found(found: Found, print_as: Callable[[Any], None], name: str, index: str) -> None:
    """Print a page of index results. With --json, `print_as` prints it."""
    if wants_json():
        print_as({"space": name, "index": index, **msgspec.to_builtins(found)})
        return
    values = [row["value"] if isinstance(row["value"], dict) else {"value": row["value"]} for row in found.rows]
    fields = list(dict.fromkeys(field for value in values for field in value))
    grid = table("document", *fields)
    for row, value in zip(found.rows, values, strict=True):
        grid.add(styled(row["document"], "bold"), *(_text(value.get(field)) for field in fields))
    out.print(grid)
    say(f"{counted(len(found.rows), 'document')}{found.next and f'; there are more: --after {found.next}'}", "dim")
    _say_what_lacks(found)


def _field_and_value(text: str) -> tuple[str, str]:
    field, equals, value = text.partition("=")
    if not equals or not field:
        raise WrongUsage(
            f"{text!r} is not of the form FIELD=VALUE",
            state="nothing was sent",
            next_step="write FIELD=VALUE, as in closed=false",
        )
    return field, value


def _rows(value: Any) -> list[tuple[str, str]]:
    """Return the rows of one measure, as pairs of group or document and value."""
    if isinstance(value, dict):
        return [(group, _text(each)) for group, each in value.items()] or [("", "")]
    if isinstance(value, list):
        return [(each["document"], _text(each["value"])) for each in value] or [("", "")]
    return [("", _text(value))]


def _text(value: Any) -> str:
    return value if isinstance(value, str) else "" if value is None else shorten(json.dumps(value, ensure_ascii=False))
