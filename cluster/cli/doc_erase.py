"""`moot doc erase`: leaves nothing of a document, or of its past."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

import typer

from cluster.cli.doc import Address, place
from cluster.cli.output import changing, if_json, say
from cluster.cli.reach import Cluster, Who, document_of
from cluster.ids import Position


@changing("moot doc log {document}")
def erase(
    cluster: Cluster,
    document: Address,
    reason: Annotated[str, typer.Option("--reason", help="Why you do it. It stays in the history.")],
    history: Annotated[bool, typer.Option("--history", help="Erase only the past. The document goes on as it is.")] = False,
    who: Who = "",
) -> None:
    """Erase a document, so that nothing of its content stays.

    Its state, its history and the answers to its clients go from all replicas at once, for ever. No code of the document is
    asked. Its key can be used again. What others have copied stays: forks, and what it has sent to other documents.

    With --history the document goes on, and only its past is erased. Clients stay connected.

    A document that was deleted before still has a history: erase it, too.

    Exit codes: 0 done. 2 wrong command line. 3 no node answers. 4 refused, nothing changed: there never was one, or its
    replicas differ. 5 not known: type it again.

    Example: moot doc erase chat/ann --reason "she asked for it, #12"
    """
    target = document_of(document)
    named = {"space": target.space, "key": target.key}
    answer = cluster.ask("EraseDocument", who, document=named, reason=reason, history=history)
    position = Position(answer.position.epoch, answer.position.index)
    disks, archive = _day(answer.disks_clear_ms), _day(answer.archive_clear_ms)
    clear = {"disks_clear": disks, "archive_clear": archive, "archive_keeps": answer.archive_keeps}
    clear["archive_keeps_versions"] = answer.archive_keeps_versions
    if_json({"document": str(target), "position": place(position), "history": history, **clear})
    later = ", later if it had rested there"  # a pack goes when nothing needs the other documents in it
    say(f"{f'the past of {target}' if history else target} is erased at {position}")
    say(f"the last traces leave the disks by {disks}" + (f", and the archive by {archive}{later}" if archive else ""), "dim")
    if answer.archive_keeps:
        say("the archive keeps everything (archive_days = 0), but no restore brings it back", "yellow")
    if answer.archive_keeps_versions:
        say("the bucket keeps deleted objects as old versions, for as long as its rule for noncurrent versions says", "yellow")


def _day(at_ms: int) -> str | None:
    return str(datetime.fromtimestamp(at_ms / 1000, UTC).date()) if at_ms else None
