"""`moot doc fork`: copies an earlier state of a document, or what one principal saw of it, into a file or a new document."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import Cluster, document_of
from cluster.cli.consent import Consent, Digest
from cluster.cli.doc.commands import position_json
from cluster.cli.doc.history import Source, reading, state_of, write_export
from cluster.cli.doc.roles import Roles, assuming, roles_given, roles_json, say_unknown
from cluster.cli.doc.time_travel import Epoch, Viewer, principal_named
from cluster.cli.document_plans import Recreate, RecreateErased, with_consent
from cluster.cli.output import changing, check_writable, if_json, say
from cluster.client import Client
from cluster.documents.execution.copied_state import alarms_in, work_lacked
from cluster.errors import RejectedError
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import counted
from cluster.ids import DocumentId
from cluster.replay.timeline import at as position_at
from cluster.replay.timeline import cut, seen_by
from cluster.tools.transfer.calls import Consents
from cluster.tools.transfer.restoring import Restorer, Result, Snapshot

WithAlarms = Annotated[
    bool, typer.Option("--with-alarms", help="Also restore the alarms that were pending. Overdue ones first run on a copy.")
]
WithoutAlarms = Annotated[
    bool, typer.Option("--without-alarms", help="Confirm that omitted alarms, asks and flows end nobody's access.")
]


@changing("moot doc read {to}")
def fork(
    cluster: Cluster,
    source: Source,
    output: Annotated[Path | None, typer.Option("--output", help="Output file.")] = None,
    to: Annotated[str, typer.Option("--to", help="Address of the new document: SPACE/KEY.", metavar="DOCUMENT")] = "",
    index: Annotated[int, typer.Option("--at", help="Last index to include; 0 for all.", min=0)] = 0,
    viewer: Viewer = None,
    epoch: Epoch = 0,
    with_alarms: WithAlarms = False,
    without_alarms: WithoutAlarms = False,
    role: Roles = None,
    force: Annotated[
        bool, typer.Option("--force", help="With --output, replace the file. With --to, accept that users regain access.")
    ] = False,
    recreate: Recreate = False,
    recreate_erased: RecreateErased = False,
    digest: Digest = "",
) -> None:
    """Copy an earlier state of a document into a file or a new document.

    With --output, the file contains the history up to --at. Tests can resume from it with `Document.simulate(history=FILE)`,
    and the `moot doc` commands replay, show, diff, why and audit can read it. With --as, the file contains no commands, only
    the state that the principal could see: hidden fields have their default values.

    With --to, a single logged command creates a new document with that state. The constructor and the gate do not run. The new
    document has no asks or flows. The code must have been deployed to the target space. A state with alarms requires
    --with-alarms or --without-alarms, and one that undoes a deletion, an erasure or a loss of access requires consent.

    Exit codes: 0 success. 2 no such position, or the gate denied the principal. 3 no node is reachable. 4 no such document,
    the target already exists, or consent is missing.

    Example: moot doc fork cards/table --at 12 --output before-the-quarrel.json; moot doc fork cards/table --to cards/copy
    """
    if (output is None) is (not to):
        raise WrongUsage("exactly one of --output and --to is required", next_step="--output FILE, or --to SPACE/KEY")
    check_alarm_options(with_alarms=with_alarms, without_alarms=without_alarms)
    if with_alarms and (viewer or not to):
        raise WrongUsage("--with-alarms requires --to, and excludes --as", state="nothing was sent")
    check_writable(output, force=force)
    who = principal_named(viewer)
    roles = roles_given(role, who)
    target = document_of(to) if to else None
    exported = state_of(source, cluster, epoch, index)
    with assuming(roles, exported):
        position, original = position_at(exported, index, epoch)
        forked = cut(exported, position)
        left_out: list[str] = []
        if who is not None:
            forked, left_out = seen_by(forked, who, roles)

    result: dict[str, Any]
    alarms_left = 0
    failures_left = 0
    if target is not None:
        with reading():
            snapshot = snapshot_at(forked)._replace(seen_by=viewer or "")
        if not with_alarms:
            alarms_left = len(alarms_in(original.dump()))
        if viewer and (alarms_left or work_lacked(original.dump())) and not without_alarms:  # the node never sees them
            message = "the state has alarms, asks or flows, which may end someone's access, and a view lacks them"
            next_step = "omit --as, write the view to a file with --output, or add --without-alarms if they end none"
            raise WrongUsage(message, state="nothing was sent", next_step=next_step)
        if not Path(source).is_file():
            failures_left = cluster.call(lambda client: _count_failures(client, snapshot))
        consent = Consent("Fork?", digest, force=force, recreate=recreate, recreate_erased=recreate_erased)
        consents = Consents()

        async def create(client: Client) -> Result:
            restorer = Restorer(client.admin, with_alarms=with_alarms, without_alarms=without_alarms, consents=consents)
            return await restorer.create(target, snapshot)

        created = with_consent(lambda: cluster.call(create), consents, consent).position
        assert created is not None, "a real run has a position"
        result = {"to": str(target), "made": position_json(created), "alarms_left": alarms_left, "failures_left": failures_left}
        text = f"{target} begins at {created} as {forked['document']} was"
    else:
        assert output is not None, "there is --output or --to"
        write_export(forked, output)
        count = len(forked["commands"])
        result = {"file": str(output), "commands": count}
        content = counted(count, "command") if who is None else f"what {who} saw"
        text = f"{content} of {forked['document']} written to {output}"

    result = {"document": forked["document"], "position": forked["position"]} | result
    if who is not None:
        result |= {"as": viewer, "left_out": left_out} | roles_json(roles)
    if_json(result)
    say(text)
    say_alarms_left(alarms_left)
    say_failures_left(failures_left)
    say_unknown(roles)
    if left_out:
        say(f"these fields were only partly visible and are omitted: {', '.join(left_out)}", "yellow")


def check_alarm_options(*, with_alarms: bool, without_alarms: bool) -> None:
    """Raise WrongUsage if both options are given."""
    if with_alarms and without_alarms:
        raise WrongUsage("--with-alarms and --without-alarms are mutually exclusive", state="nothing was sent")


def say_alarms_left(count: int) -> None:
    """Warn that a restore or fork omits some alarms of its state."""
    if count:
        say(f"left behind: {counted(count, 'alarm')} of that state; to restore alarms too, use --with-alarms", "yellow")


def say_failures_left(count: int) -> None:
    """Warn that a copy lacks the failed commands of its original."""
    if count:
        say(f"left behind: {counted(count, 'failed command')}, which only the original can repeat", "yellow")


async def _count_failures(client: Client, snapshot: Snapshot) -> int:
    """Count the failed commands that a document has kept since before one of its states."""
    try:
        page: Any = await client.admin("ListFailures", space=snapshot.source.space, key=snapshot.source.key)
    except RejectedError:  # a fork needs only the history
        return 0
    return sum(each.dropped or 1 for each in page.failures if each.position.index <= snapshot.position.index)


def snapshot_at(exported: dict[str, Any], index: int = 0, epoch: int = 0) -> Snapshot:
    """Replay a history up to a position. For the arguments and errors, see `timeline.at`."""
    position, instance = position_at(exported, index, epoch)
    return Snapshot(DocumentId.parse(exported["document"]), position, instance.code_hash, instance.dump())
