"""`moot doc erase`: permanently erases a document or its history."""

from __future__ import annotations

from typing import Annotated

import typer

from cluster.cli.backup.expiry import expiry_json, warn_of_store
from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of
from cluster.cli.doc.commands import Address, position_json, removing
from cluster.cli.output import changing, if_json, say, suggest
from cluster.foundation.humanize import day, moment
from cluster.ids import Position


@changing("moot doc log {document}")
def erase(
    cluster: Cluster,
    document: Address,
    reason: Annotated[str, typer.Option("--reason", help="Reason, recorded in the history.")],
    history: Annotated[bool, typer.Option("--history", help="Erase only the history, and keep the current state.")] = False,
    who: AsPrincipal = "",
) -> None:
    """Permanently erase a document and all its content.

    The document's state, history and stored responses are removed from all replicas immediately and irreversibly. No document
    code runs, and the key can be reused. Copies elsewhere remain, such as forks and messages sent to other documents.
    The key itself and the record of the erasure are removed a day later, unless the key is reused.

    A hash of the key remains, so that no import recreates the document without consent. If the space decides on access to other
    documents, the key stays retired.

    With --history, only the history and the digests of accepted claims are erased. The document keeps running, and
    clients stay connected.

    `moot doc delete` keeps a document's history. To remove that history, run this command on the deleted document. It
    also removes refused attempts to create a document. `moot doc list --remains` lists both kinds of key.

    With an archive, the command succeeds only once the archive has the erasure. If that takes more than a few seconds, repeat
    the command with the same reason within a day. It then only waits again, even if the key has been reused.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 rejected, nothing changed: the key was never used,
    or its replicas have diverged. 5 outcome unknown, or erased but not yet archived: retry.

    Example: moot doc erase chat/ann --reason "she asked for it, #12"
    """
    target = document_of(document)
    named = {"space": target.space, "key": target.key}
    with removing(target):
        answer = cluster.ask("EraseDocument", who, document=named, reason=reason, history=history)

    position = Position(answer.position.epoch, answer.position.index)
    disks = day(answer.disks_clear_ms)
    archive = day(answer.archive_clear_ms)
    clear = {"disks_clear": disks, **expiry_json(answer), "changed_since": answer.changed_since}
    clear["key_clear"] = day(answer.key_clear_ms)
    clear["keeps_claims"] = answer.keeps_claims
    if_json({"document": str(target), "position": position_json(position), "history": history, **clear})

    later = ", or later if the document was offloaded there"  # a pack is deleted only when none of its documents is needed
    say(f"{f'the past of {target}' if history else target} is erased at {position}")
    if answer.changed_since:
        say("this only confirms the earlier erasure; the key's later commands remain until you erase it again", "yellow")
    elif answer.key_clear_ms:
        say(f"its key remains in `moot doc log` until {moment(answer.key_clear_ms)} UTC", "dim")
    elif not history:
        suggest("its key remains; to remove it, erase the document again after `moot node finish-upgrade`", "yellow")
    if answer.keeps_claims:
        suggest("digests of its users' claims remain; to remove them, repeat this after `moot node finish-upgrade`", "yellow")
    say(f"the last traces leave the disks by {disks}" + (f", and the archive by {archive}{later}" if archive else ""), "dim")
    if answer.archive_keeps:
        say("the archive keeps everything (archive_days = 0), but no restore brings it back", "yellow")
    warn_of_store(answer)
