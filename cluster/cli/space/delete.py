"""`moot space delete`: permanently deletes a space and all its documents."""

from __future__ import annotations

import time
from typing import Annotated, Final

import typer

from cluster.cli.backup.expiry import expiry_json, warn_of_store
from cluster.cli.cluster_calls import Cluster
from cluster.cli.consent import Consent, Digest, fetch_plan, obtain_consent
from cluster.cli.output import changing, if_json, note, say
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.foundation.humanize import day

POLL_S: Final = 0.25


@changing("moot space list")
def delete(
    cluster: Cluster,
    name: SpaceName,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    digest: Digest = "",
    wait: Annotated[int, typer.Option("--wait", min=0, help="Seconds to wait for the shards to delete the documents.")] = 60,
) -> None:
    """Permanently delete a space and all its documents.

    Its histories, alarms, files, settings, owners and balance are deleted too, and no document code runs. The name cannot be
    used again. The cluster finishes the deletion even if this command is interrupted. Repeat it to check the progress.

    Exit codes: 0 the space is deleted. 2 invalid usage. 3 no node is reachable. 4 rejected or not confirmed, nothing changed.
    5 outcome unknown, or deleted but not yet archived: retry.

    Example: moot space delete chat
    """
    checked_space(name)
    plan = fetch_plan(cluster, "DeleteSpace", space=name)
    obtain_consent([plan], Consent("Type the name of the space to confirm", digest, yes=yes, phrase=name))

    answer = cluster.ask("DeleteSpace", space=name, consent=plan.digest)
    changed = answer.changed
    until_s = time.monotonic() + wait
    if answer.waiting_for and wait:
        note(f"space {name} no longer accepts requests; waiting for its documents to be deleted")
    while answer.waiting_for and time.monotonic() < until_s:
        time.sleep(POLL_S)
        answer = cluster.ask("DeleteSpace", space=name)

    archive = day(answer.archive_clear_ms)
    if_json({"space": name, "changed": changed, "done": not answer.waiting_for, **expiry_json(answer)})
    if answer.waiting_for:
        say(f"space {name} is deleted, but {answer.waiting_for}; the cluster finishes in the background", "yellow")
    else:
        say(f"space {name} is deleted; running nodes free its disk space within minutes")
    if archive:
        say(f"the archive keeps it until {archive}, or longer if documents were offloaded there", "dim")
    if answer.archive_keeps:
        say("the archive keeps it indefinitely (archive_days = 0)", "yellow")
    warn_of_store(answer)
