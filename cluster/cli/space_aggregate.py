"""`moot space aggregate`, `find`: what all documents of a space export, added up, and in order."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Annotated, Any, Final

import msgspec
import typer

from cluster.cli.output import command, out, print_json, print_line, say, shortened, styled, table, wants_json
from cluster.cli.reach import Cluster, Who, run
from cluster.cli.space import SpaceName, checked_space
from cluster.command_errors import WrongUsage
from cluster.documents.views.indexes import PAGE_SIZE_DEFAULT
from cluster.overview.words import counted
from cluster.session.operations import Counted, Found

Follow = Annotated[bool, typer.Option("--watch", help="Show it again after each change, until Ctrl-C.")]
OUTDATED: Final = "some documents do not have the newest code yet: ask again"


@command
def aggregate(
    cluster: Cluster,
    name: SpaceName,
    wanted: Annotated[str, typer.Argument(help="The name of the aggregate's class.", metavar="AGGREGATE")],
    watch: Follow = False,
    who: Who = "",
) -> None:
    """Show an aggregate over all documents of a space.

    It has everything that was acknowledged before. After new code was deployed it takes a while until all documents have it.
    With --watch and --json each step is one line.

    Exit codes: 0. 3 no node answers. 4 refused: there is no such aggregate, or its gate says no. 130 Ctrl-C.

    Example: moot space aggregate games Leaderboard
    """
    checked_space(name)

    async def ask() -> None:
        async with cluster.client(who) as client:
            if not watch:
                _show_counted(await client.aggregate(name, wanted), print_json, name, wanted)
                return
            async with client.query(name, wanted) as changes:
                async for change in changes:
                    _show_counted(Counted(**change.view), print_line, name, wanted)

    run(ask())


def _show_counted(found: Counted, print_as: Callable[[Any], None], name: str, wanted: str) -> None:
    """print_as: prints JSON, if that is wanted."""
    if wants_json():
        print_as({"space": name, "aggregate": wanted, **msgspec.structs.asdict(found)})
        return
    shown = table("measure", "of", ">value")
    for measure, value in found.value.items():
        for place, (of, each) in enumerate(_rows(value)):
            shown.add(styled("" if place else measure, "bold"), of, each)
    out.print(shown)
    say(f"{counted(found.documents, 'document')} counted", "dim")
    _say_what_lacks(found)


def _say_what_lacks(found: Counted | Found) -> None:
    if not found.complete:
        say(OUTDATED, "yellow")
    elif found.left_out:
        say(f"{counted(found.left_out, 'document')} left out: their export fails, or has more than 4 KiB", "yellow")


@command
def find(
    cluster: Cluster,
    name: SpaceName,
    index: Annotated[str, typer.Argument(help="The aggregate and its index, as in Market.listed.", metavar="INDEX")],
    where: Annotated[
        list[str] | None, typer.Argument(help="Values of the index's first fields.", metavar="[FIELD=VALUE]...")
    ] = None,
    start: Annotated[str | None, typer.Option("--start", help="Only from this value of the next field on.")] = None,
    stop: Annotated[str | None, typer.Option("--stop", help="Only values of the next field before this one.")] = None,
    limit: Annotated[int, typer.Option("--limit", help="At most this many documents.")] = PAGE_SIZE_DEFAULT,
    reverse: Annotated[bool, typer.Option("--reverse", help="The last ones first.")] = False,
    after: Annotated[str, typer.Option("--after", help="Go on behind an earlier page.", metavar="TOKEN")] = "",
    watch: Follow = False,
    who: Who = "",
) -> None:
    """Find documents of a space by an index.

    It has everything that was acknowledged before. `moot space show` lists the indexes and their fields. With --watch and
    --json each step is one line.

    Exit codes: 0. 2 wrong command line. 3 no node answers. 4 refused: there is no such index, it has other fields, or the gate
    of its aggregate says no. 130 Ctrl-C.

    Example: moot space find auctions Market.listed closed=false --limit 20
    """
    checked_space(name)
    given = dict(_field_and_value(each) for each in where or ())

    page: dict[str, Any] = {"start": start, "stop": stop, "limit": limit, "reverse": reverse, "after": after}

    async def ask() -> None:
        async with cluster.client(who) as client:
            if not watch:
                _show_found(await client.find(name, index, given, **page), print_json, name, index)
                return
            async with client.query(name, index, given, **page) as changes:
                async for change in changes:
                    _show_found(Found(**change.view), print_line, name, index)

    run(ask())


def _show_found(found: Found, print_as: Callable[[Any], None], name: str, index: str) -> None:
    """print_as: prints JSON, if that is wanted."""
    if wants_json():
        print_as({"space": name, "index": index, **msgspec.to_builtins(found)})
        return
    values = [row["value"] if isinstance(row["value"], dict) else {"value": row["value"]} for row in found.rows]
    fields = list(dict.fromkeys(field for value in values for field in value))
    shown = table("document", *fields)
    for row, value in zip(found.rows, values, strict=True):
        shown.add(styled(row["document"], "bold"), *(_text(value.get(field)) for field in fields))
    out.print(shown)
    say(f"{counted(len(found.rows), 'document')}{found.next and f'; there are more: --after {found.next}'}", "dim")
    _say_what_lacks(found)


def _field_and_value(text: str) -> tuple[str, str]:
    field, equals, value = text.partition("=")
    if not equals or not field:
        raise WrongUsage(
            f"{text!r} names no field", state="nothing was sent", next_step="write FIELD=VALUE, as in closed=false"
        )
    return field, value


def _rows(value: Any) -> list[tuple[str, str]]:
    """The lines of one measure: of what, and its value."""
    if isinstance(value, dict):
        return [(group, _text(each)) for group, each in value.items()] or [("", "")]
    if isinstance(value, list):
        return [(each["document"], _text(each["value"])) for each in value] or [("", "")]
    return [("", _text(value))]


def _text(value: Any) -> str:
    return value if isinstance(value, str) else "" if value is None else shortened(json.dumps(value, ensure_ascii=False))
