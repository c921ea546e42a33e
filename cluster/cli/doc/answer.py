"""`moot doc answer`: answers a document's ask from the command line."""

from __future__ import annotations

import asyncio
import json
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of
from cluster.cli.doc.commands import Address
from cluster.cli.output import changing, if_json, say
from cluster.client import Ask, Client
from cluster.foundation.command_errors import Refused, WrongUsage
from cluster.foundation.suggestions import moot
from cluster.ids import DocumentId

TAKEN: Final = 1_000
"""The maximum number of asks to scan. Asks from other documents are released immediately."""
PATIENCE_S: Final = 5.0


@changing("moot doc read {document}")
def answer(
    cluster: Cluster,
    document: Address,
    value: Annotated[str, typer.Argument(help="Answer, as JSON.", metavar="JSON")],
    who: AsPrincipal = "",
) -> None:
    """Answer the oldest ask that a document has addressed to you.

    Exit codes: 0 answered. 2 invalid usage. 3 no node is reachable. 4 no pending ask, or the answer was refused; nothing
    changed. 5 outcome unknown: read the document before you retry.

    Example: moot doc answer duel/first '"paper"' --as alice@local
    """
    target = document_of(document)
    try:
        parsed_value = json.loads(value)
    except ValueError as error:
        raise WrongUsage(
            f"the answer is not JSON: {error}", state="nothing was sent", next_step="""quote a JSON string: '"yes"'"""
        ) from None
    asked = cluster.call(lambda client: _answer_ask(client, target, parsed_value), who)
    if_json({"document": str(target), "ask": asked.id, "request": asked.request})
    say(f"answered {json.dumps(asked.request, ensure_ascii=False)}")


async def _answer_ask(client: Client, target: DocumentId, value: Any) -> Ask:
    try:
        async with asyncio.timeout(PATIENCE_S):
            async for ask in client.asks(target.space, take=TAKEN):
                if ask.document.key == target.key:
                    break
    except TimeoutError:
        raise Refused(
            f"{target} has no pending ask for you",
            next_step=f"`{moot('doc flows', target)}` shows whom it asks; to act as that user: --as NAME@AUTHORITY",
            reason="NOT_ASKED",
        ) from None

    await client.answer(target.space, target.key, ask.id, value)
    return ask
