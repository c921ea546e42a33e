"""`moot doc repair`, `thaw`: lets an operator patch the state of a document, or choose between diverged replicas.

Each operation is one command in the document's history.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of, run
from cluster.cli.consent import Consent, Digest
from cluster.cli.doc.commands import Address, position_json, position_of
from cluster.cli.doc.fork import WithAlarms, WithoutAlarms, check_alarm_options, say_alarms_left, snapshot_at
from cluster.cli.doc.history import Source, reading, state_of, warn
from cluster.cli.doc.time_travel import show_patch
from cluster.cli.document_plans import Force, Recreate, RecreateErased, plan_json, say_planned, with_consent
from cluster.cli.output import changing, if_json, say
from cluster.client import Client
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import moot
from cluster.foundation.text_files import json_of
from cluster.ids import DocumentId, Position, Principal
from cluster.replay.timeline import repaired
from cluster.tools.admin.history import exported_state
from cluster.tools.local.connections import principal_of
from cluster.tools.rpc.calls import ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.transfer.calls import Consents
from cluster.tools.transfer.restoring import Restorer, Result, current_snapshot

Patch = list[dict[str, Any]]


@changing("moot doc log {source}")
def repair(
    cluster: Cluster,
    source: Source,
    patch: Annotated[str, typer.Option("--patch", help="JSON Patch of the state, inline or as a file path.")] = "",
    like: Annotated[
        str, typer.Option("--like", help="Document (SPACE/KEY) whose state to copy, instead of --patch.", metavar="DOCUMENT")
    ] = "",
    back_to: Annotated[
        str,
        typer.Option(
            "--back-to", help="Earlier position (INDEX or EPOCH.INDEX) to revert to, instead of --patch.", metavar="POSITION"
        ),
    ] = "",
    reason: Annotated[str, typer.Option("--reason", help="Reason, recorded in the history.")] = "",
    expect: Annotated[
        str, typer.Option("--expect-position", help="Apply the repair only if the document is at this position (EPOCH.INDEX).")
    ] = "",
    thaw: Annotated[
        bool, typer.Option("--thaw", help="Also unfreeze a document that repeated aborts or `moot shards isolate` froze.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the changes without applying them.")] = False,
    who: AsPrincipal = "",
    with_alarms: WithAlarms = False,
    without_alarms: WithoutAlarms = False,
    force: Force = False,
    recreate: Recreate = False,
    recreate_erased: RecreateErased = False,
    digest: Digest = "",
) -> None:
    """Modify the state of a document manually with a JSON Patch.

    The supported operations are add, replace, remove, test and splice, and each path must start with a declared field. The
    patch is applied atomically as one logged command: viewers see the change, and `moot doc log` shows who made it and why. No
    document code runs, but types and limits are checked as for a handler.

    Instead of --patch, --back-to resets the fields to their values at an earlier position, and --like copies them from another
    document. Both work for states of any size, including their files. They leave asks and flows unchanged, as well as any field
    that only one of the two states has. A state whose alarms are not pending any more requires --with-alarms or
    --without-alarms. One that undoes a deletion, an erasure or a loss of access requires consent.

    With --dry-run and --patch, you can pass a file written by `moot doc log --export` instead of a document.

    Exit codes: 0 success. 2 invalid usage, or the patch does not apply (--dry-run). 3 no node is reachable. 4 rejected, nothing
    changed: the patch does not apply, the document is not at the expected position, or consent is missing. 5 outcome unknown:
    check `moot doc log`.

    Example: moot doc repair chat/lobby --patch '[{"op": "replace", "path": "/title", "value": "tea"}]' --reason "typo, #12"
    """
    if len([each for each in (patch, like, back_to) if each]) > 1:
        message = "--patch, --like and --back-to are mutually exclusive"
        raise WrongUsage(message, state="nothing was sent", next_step="pass only one of them")
    check_alarm_options(with_alarms=with_alarms, without_alarms=without_alarms)
    if with_alarms and not (like or back_to):
        raise WrongUsage("--with-alarms requires --back-to or --like", state="nothing was sent")
    operations = _operations(patch or "[]")
    if not reason.strip():
        raise WrongUsage("a repair requires a reason", state="nothing was sent", next_step="--reason TEXT")
    expected = position_of(expect) if expect else None
    if like or back_to:
        target = document_of(source)
        model = document_of(like) if like else position_of(back_to if "." in back_to else f"0.{back_to}")
        consent = Consent("Repair?", digest, force=force, recreate=recreate, recreate_erased=recreate_erased)
        consents = Consents()

        async def restore(client: Client) -> Result:
            restorer = Restorer(
                client.admin, reason, thaw, dry_run, with_alarms=with_alarms, without_alarms=without_alarms, consents=consents
            )
            if isinstance(model, DocumentId):
                return await restorer.replace(target, await current_snapshot(client.admin, model), expected)
            exported = await exported_state(cluster.routes, target, (model.epoch, model.index), warn)
            with reading():
                snapshot = snapshot_at(exported, model.index, model.epoch)
            return await (restorer.replace(target, snapshot, expected) if expected else restorer.put_back(target, snapshot))

        result = with_consent(lambda: cluster.call(restore, who), consents, consent)
        _say_restored(target, result, plan_json(consents, consent), thaw=thaw, dry_run=dry_run)
        say_planned(consents, consent)
    elif dry_run:
        wanted = [expected.epoch, expected.index] if expected is not None else None
        tried = {"patch": operations, "reason": reason, "expect": wanted, "thaw": thaw}
        _try_repair(source, tried, principal_of(who), cluster)
    else:
        target = document_of(source)
        order: dict[str, Any] = {"reason": reason, "thaw": thaw, "expected": None}
        if expected is not None:
            order["expected"] = position_json(expected)
        answer = cluster.ask("RepairDocument", who, document=target._asdict(), patch=json.dumps(operations).encode(), **order)
        _say_repaired(target, Position(answer.position.epoch, answer.position.index), operations, thawed=thaw)


def _say_restored(target: DocumentId, result: Result, planned: dict[str, Any], *, thaw: bool, dry_run: bool) -> None:
    if result.position is None:
        if_json({"document": str(target), "dry_run": True, "created": True, "alarms_left": result.alarms_left, **planned})
        say(f"{target} was deleted, and would be created again; nothing was changed", "dim")
    elif dry_run:
        _say_tried(str(target), result.position, result.patch, alarms_left=result.alarms_left, **planned)
        if result.changes_alarms:
            say("the alarms of that state would replace the document's", "yellow")
    elif result.outcome == "unchanged":
        unchanged = {"operations": 0, "thawed": False, "alarms_left": result.alarms_left}
        if_json({"document": str(target), "position": position_json(result.position), **unchanged})
        say(f"{target} already has these fields; nothing was changed")
    else:
        _say_repaired(target, result.position, result.patch, thawed=thaw, alarms_left=result.alarms_left)
    say_alarms_left(result.alarms_left)


def _say_repaired(target: DocumentId, position: Position, operations: Patch, **details: object) -> None:
    if_json({"document": str(target), "position": position_json(position), "operations": len(operations), **details})
    say(f"{target} repaired at {position}", hint=moot("doc log", target, from_=position.index))


def _operations(argument: str) -> Patch:
    """Read the patch from a file or from the argument itself. Raises CommandFailed."""
    written = argument.lstrip().startswith("[")
    message = f"{'the patch' if written else argument} is not a JSON array of operations"
    try:
        operations = json_of(argument if written else Path(argument).read_bytes())
        if isinstance(operations, list):
            return operations
    except OSError as error:
        message = f"cannot read {argument}: {error.strerror}"
    except (ValueError, RecursionError) as error:
        message += f": {error}"

    raise WrongUsage(
        message,
        state="nothing was sent",
        next_step="""for example --patch '[{"op": "replace", "path": "/title", "value": "tea"}]', or a file with that""",
    )


def _try_repair(source: str, order: dict[str, Any], who: str, cluster: Cluster) -> None:
    exported = state_of(source, cluster)
    with reading():
        position, changes = repaired(exported, json.dumps(order).encode(), Principal.parse(who))
    _say_tried(exported["document"], position, changes)


def _say_tried(document: str, position: Position, changes: Patch, **details: object) -> None:
    if_json({"document": document, "position": position_json(position), "dry_run": True, "patch": changes, **details})
    say(f"{document} at {position} would change in {counted(len(changes), 'place')}; nothing was changed", "dim")
    show_patch(changes)


@changing("moot doc inspect {document}")
def thaw(
    cluster: Cluster,
    document: Address,
    node: Annotated[str, typer.Option("--from", help="Node whose replica to keep.")],
    reason: Annotated[str, typer.Option("--reason", help="Reason, recorded in the history.")],
    who: AsPrincipal = "",
) -> None:
    """Unfreeze a document whose replicas have diverged, by choosing the replica to keep.

    The document continues in a later epoch, with the state of the replica on the node that --from names. Changes that only
    other replicas have are lost, and viewers receive the full view again. Inspect the replicas first with `moot doc
    divergences` and `moot doc inspect SPACE/KEY`.

    Exit codes: 0 success. 2 invalid usage. 3 the chosen node or all nodes are unreachable. 4 the document is not frozen;
    nothing changed. 5 outcome unknown: check `moot doc inspect`.

    Example: moot doc thaw chat/lobby --from n2 --reason "n1 and n3 had the old release"
    """
    target = document_of(document)
    position, lost, unasked = run(_thaw_document(target, node, reason, who, cluster))
    if_json(
        {"document": document, "position": position_json(position), "from": node, "replaced": lost, "unasked": sorted(unasked)}
    )
    say(f"{document} continues at {position} with the state from {node}; replaced: {', '.join(lost) or 'nothing'}")
    for name, why in unasked.items():
        say(f"cannot query the replica on {name}: {why}", "yellow")


async def _thaw_document(
    target: DocumentId, node: str, reason: str, who: str, cluster: Cluster
) -> tuple[Position, list[str], dict[str, str]]:
    """Thaw the document.

    Returns the new position, the nodes whose replica differed, and the error for each node that could not be queried.
    """
    named = {"space": target.space, "key": target.key}
    routes = await gateways(cluster.routes)
    async with cluster.client(who) as client:
        where: Any = await client.admin("Where", document=named)
        found: dict[str, Any] = {}
        unasked: dict[str, str] = {}
        for holder in {replica.node_id: None for replica in where.shard.replicas}:
            try:
                inspection = ask_one(routes[holder], "InspectDocument", document=named, with_record=holder == node)
                found[holder] = await inspection
            except ClusterError as error:
                unasked[holder] = error.message

        if node not in found:
            holders = ", ".join(replica.node_id for replica in where.shard.replicas)
            raise CommandFailed(
                f"{node} does not answer: {unasked[node]}" if node in unasked else f"{node} has no replica of {target}",
                state="nothing changed",
                next_step=f"choose one of {holders}",
                code=Exit.UNREACHABLE if node in unasked else Exit.USAGE,
                reason="NO_REPLICA",
            )

        epoch = 1 + max(each.position.epoch for each in found.values())
        right = found[node]
        answer: Any = await client.admin(
            "ThawDocument", document=named, node_id=node, record=right.record, epoch=epoch, reason=reason
        )

    lost = [holder for holder, each in found.items() if each.record_hash != right.record_hash]
    return Position(answer.position.epoch, answer.position.index), lost, unasked
