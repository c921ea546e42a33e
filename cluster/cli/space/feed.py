"""`moot space feed`: streams the values that the documents of a space export."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, run
from cluster.cli.output import command, print_line
from cluster.cli.space.commands import SpaceName, checked_space


@command
def feed(
    cluster: Cluster,
    name: SpaceName,
    aggregate: Annotated[str, typer.Argument(help="Class name of the aggregate.", metavar="AGGREGATE")],
    after: Annotated[str, typer.Option("--after", help="Resume token from an earlier feed.", metavar="TOKEN")] = "",
    count: Annotated[int, typer.Option("--count", help="Number of changes after which to exit; 0 for no limit.", min=0)] = 0,
    once: Annotated[bool, typer.Option("--once", help="Exit when the feed has caught up.")] = False,
    who: AsPrincipal = "",
    as_json: Annotated[bool, typer.Option("--json", help="Also print errors as JSON.")] = False,
) -> None:
    """Stream the values that the documents of a space export to an aggregate, until Ctrl-C.

    Each line is a JSON object with a document and its value. The feed first lists every document that exports a value to the
    aggregate, and then repeats a document shortly after each change. The value is null if the document was deleted or no longer
    exports a value. Some lines have an "after" token: pass the last one to --after to resume, which may repeat some changes.
    The feed reconnects when nodes restart.

    With --once, the command exits when it has printed every change that was acknowledged before it started. Its last line has
    no document, but "caught_up" and the "after" token for the next run.

    Exit codes: 0 the feed has caught up (--once), or --count was reached. 3 no node is reachable. 4 no such aggregate, its gate
    denied access, or the token belongs to another aggregate. 130 interrupted.

    Example: moot space feed games Leaderboard
    """
    checked_space(name)

    async def follow() -> None:
        printed = 0
        last = after
        async with cluster.client(who) as client:
            async for page in client.feed_pages(name, aggregate, after=after):
                for change in page.changes:
                    line = {"document": change.document, "value": change.value}
                    print_line(line if change.after == last else {**line, "after": change.after})
                    last = change.after
                    printed += 1
                    if printed == count:
                        return
                if once and page.caught_up:
                    print_line({"caught_up": True, "after": page.after})
                    return

    run(follow())
