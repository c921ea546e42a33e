"""`moot space delete`: permanently deletes a space and all its documents."""

from __future__ import annotations

import time
from typing import Annotated, Final

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import changing, if_json, in_terminal, note, say, wants_json
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import day

POLL_S: Final = 0.25


@changing("moot space list")
def delete(
    cluster: Cluster,
    name: SpaceName,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    wait: Annotated[int, typer.Option("--wait", min=0, help="Seconds to wait for the shards to delete the documents.")] = 60,
) -> None:
    """Permanently delete a space and all its documents.

    Its histories, alarms, files, settings, owners and balance are deleted too, and no document code runs. The name cannot be
    used again. The cluster finishes the deletion even if this command is interrupted. Repeat it to check the progress.

    Exit codes: 0 the space is deleted. 2 invalid usage. 3 no node is reachable. 4 rejected or cancelled, nothing changed.
    5 outcome unknown: retry.

    Example: moot space delete chat
    """
    checked_space(name)
    if not yes and cluster.ask("DeleteSpace", space=name, check_only=True).changed:
        _confirm(name)

    answer = cluster.ask("DeleteSpace", space=name)
    changed = answer.changed
    until_s = time.monotonic() + wait
    if answer.waiting_for and wait:
        note(f"space {name} no longer accepts requests; waiting for its documents to be deleted")
    while answer.waiting_for and time.monotonic() < until_s:
        time.sleep(POLL_S)
        answer = cluster.ask("DeleteSpace", space=name)

    archive = day(answer.archive_clear_ms)
    retention = {"archive_clear": archive, "archive_keeps": answer.archive_keeps}
    if_json({"space": name, "changed": changed, "done": not answer.waiting_for, **retention})
    if answer.waiting_for:
        say(f"space {name} is deleted, but {answer.waiting_for}; the cluster finishes in the background", "yellow")
    else:
        say(f"space {name} is deleted; running nodes free its disk space within minutes")
    if archive:
        say(f"the archive keeps it until {archive}, or longer if documents were offloaded there", "dim")
    if answer.archive_keeps:
        say("the archive keeps it indefinitely (archive_days = 0)", "yellow")


def _confirm(name: str) -> None:
    """Have the user type the name of the space. Raises CommandFailed."""
    warning = f"this permanently deletes all documents of {name}, and the name cannot be reused"
    state = "nothing was changed"
    if wants_json() or not in_terminal():
        raise WrongUsage(warning, state=state, next_step=f"moot space delete {name} --yes")
    say(warning, "yellow")
    if typer.prompt("Type the name of the space to confirm", default="", show_default=False, err=True).strip() != name:
        raise CommandFailed("the space was not deleted", state=state, code=Exit.REFUSED, reason="NOT_AGREED")
