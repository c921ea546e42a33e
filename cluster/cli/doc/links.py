"""`moot doc links`: shows the linked values of a document, and why any are missing."""

from __future__ import annotations

from typing import Any

from cluster.cli.cluster_calls import Cluster, document_of, run
from cluster.cli.doc.commands import Address, position_json
from cluster.cli.output import command, if_json, out, say, shorten, table
from cluster.foundation.command_errors import Exit
from cluster.tools.admin.links import LinkStatus, links_of


@command
def links(cluster: Cluster, document: Address) -> Exit:
    """Show the links of a document.

    For each link, the command shows the source document, this document's copy of the source's export, and the source's position
    when it exported that value. If the copy is out of date or can no longer be updated, the command shows why.

    Exit codes: 0 all links are up to date. 1 a value is missing or stale, or its source is frozen. 3 no node is reachable. 4 no
    such document.

    Example: moot doc links chat/lobby
    """
    target = document_of(document)
    found, failures = run(links_of(cluster.routes, target))
    if_json({"document": str(target), "links": [_row(each) for each in found], "failures": failures})

    if not found and not failures:
        say(f"{target} links to nothing", "dim")
    else:
        for failure in failures:
            say(failure, "red")
        grid = table("document", "export", "value", ">of position", "")
        for each in found:
            value = "nothing" if each.held is None else shorten(each.held)
            grid.add(str(each.source), each.export, value, str(each.position or ""), each.why)
        if found:
            out.print(grid)

    return Exit.NO if failures or any(each.why for each in found) else Exit.DONE


def _row(each: LinkStatus) -> dict[str, Any]:
    return {
        "source": str(each.source),
        "export": each.export,
        "value": each.held,
        "position": None if each.position is None else position_json(each.position),
        "why": each.why,
    }
