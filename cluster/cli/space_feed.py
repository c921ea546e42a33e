"""`moot space feed`: follows what all documents of a space export."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.output import command, print_line
from cluster.cli.reach import Cluster, Who, run
from cluster.cli.space import SpaceName, checked_space


@command
def feed(
    cluster: Cluster,
    name: SpaceName,
    aggregate: Annotated[str, typer.Argument(help="The name of the aggregate's class.", metavar="AGGREGATE")],
    after: Annotated[str, typer.Option("--after", help="Go on where a feed printed this.", metavar="TOKEN")] = "",
    count: Annotated[int, typer.Option("--count", help="End after this many changes; 0 for never.", min=0)] = 0,
    who: Who = "",
    as_json: Annotated[bool, typer.Option("--json", help="Print errors as JSON, too.")] = False,
) -> None:
    """Follow what the documents of a space export to an aggregate, until Ctrl-C.

    Each line is a JSON object with a document and its value. First comes every document that takes part, then each one again
    soon after it has changed; the value is null if it takes no part any more, or was deleted. Some lines have "after": give the
    last one to --after to go on there. Some changes may then come again. It continues when nodes restart.

    Exit codes: 0 ended by --count. 3 no node answers. 4 refused: there is no such aggregate, its gate says no, or --after is
    from another one. 130 Ctrl-C.

    Example: moot space feed games Leaderboard
    """
    checked_space(name)

    async def follow() -> None:
        shown, last = 0, after
        async with cluster.client(who) as client:
            async for change in client.feed(name, aggregate, after=after):
                line = {"document": change.document, "value": change.value}
                print_line(line if change.after == last else {**line, "after": change.after})
                last = change.after
                shown += 1
                if shown == count:
                    return

    run(follow())
