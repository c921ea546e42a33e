"""`moot shards recover`: restores shards that have lost the majority of their voters for good.

This module reads the options and prints the plan. `cluster.overview.recovery` has the procedure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any

import typer

from cluster.archive.erased import ErasedName
from cluster.cli.archive_place import ArchivePlace, KeyFile, MachineCredentials
from cluster.cli.backup_plan import say_unarchived
from cluster.cli.output import changing, if_json, in_terminal, out, progress, say, styled, table, wants_json
from cluster.cli.reach import Cluster, run
from cluster.command_errors import CommandFailed, Refused, WrongUsage
from cluster.errors import InvalidRequest, NothingSurvives
from cluster.ids import NodeId, ShardId
from cluster.overview.calls import Place, ask_one
from cluster.overview.gateways import gateways
from cluster.overview.recovery import Recovery, RecoveryInterrupted
from cluster.overview.rows import rows_of
from cluster.overview.words import counted, moment, numbers
from cluster.placement.recovery_plan import Origin, RecoveryPlan, ShardRecovery
from cluster.restore.catalog import Archive


@changing("moot shards recover --list")
def recover(
    cluster: Cluster,
    lost: Annotated[
        list[str] | None,
        typer.Option("--lost", help="Nodes that are gone for good: n2,n3. Name all nodes that do not answer.", metavar="NODES"),
    ] = None,
    reason: Annotated[str, typer.Option("--reason", help="Why; it is kept for the audit.")] = "",
    unsafe: Annotated[
        bool, typer.Option("--unsafe", help="Confirm that data which only the lost nodes have is given up.")
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be done.")] = False,
    shard: Annotated[
        list[int] | None, typer.Option("--shard", help="Only this shard; repeat it for several.", metavar="SHARD", min=0)
    ] = None,
    archive: Annotated[
        str,
        typer.Option(
            "--archive", help="The setting `archive` of the nodes: bring back what it has, and no survivor.", metavar="STORE"
        ),
    ] = "",
    key_file: KeyFile = "",
    machine: MachineCredentials = False,
    give_up: Annotated[
        bool, typer.Option("--give-up", help="Continue even if no copy of some shards is left. They begin empty.")
    ] = False,
    skip_unreadable: Annotated[
        bool, typer.Option("--skip-unreadable", help="Continue even if unreadable objects of the archive may have more.")
    ] = False,
    accept_less: Annotated[
        bool, typer.Option("--accept-less", help="Continue an interrupted recovery even if the new plan keeps less.")
    ] = False,
    listed: Annotated[bool, typer.Option("--list", help="List earlier recoveries.")] = False,
) -> None:
    """Restore shards that have lost the majority of their voters for good. Commands may be lost.

    If a lost node can be started again, start it instead: then nothing is lost. This command is for disks that are gone. Each
    shard continues from the surviving replica with the newest log. Commands that were answered and that no survivor has are
    lost, unless the cluster has an archive: --archive brings back all but its last seconds. The documents continue in a later
    epoch, so that clients which saw lost commands get the whole view again.

    The named nodes can never join the cluster again, whatever their disks still hold: such a node stops when it is started. The
    command is refused, and changes nothing, if a named node is still heard by another node, if a node does not answer and is
    not named, or if the shards have their majority.

    If the only voter of a shard has lost a part of its log, no node is lost: pass --shard without --lost.

    You may interrupt it at any time; the same command continues with a new plan, and asks first if it runs in a terminal.
    Elsewhere it refuses a plan that keeps less than the interrupted one, unless you add --accept-less. Afterwards the cluster
    rebuilds the other replicas. Until then each shard has only one copy (moot status --wait-healthy).

    Exit codes: 0 every shard with a survivor serves, or --dry-run has made a plan. 1 not finished: run it again. 2 --unsafe or
    --reason is missing. 3 no node answers. 4 refused, nothing changed.

    Example: moot shards recover --unsafe --lost n2,n3 --reason "rack 4 burnt down"
    """
    addresses = cluster.places
    if listed:
        _list(addresses)
        return
    names = _named(lost, asked=dry_run or (unsafe and bool(reason)), unsafe=unsafe, needed=not shard)
    gone = frozenset(NodeId(_lost_node(name, cluster)) for name in names)
    place = ArchivePlace(archive, machine, key_file) if archive else None
    with progress("planning", None) as advance:
        open_archive = None if place is None else partial(_archive_of, place, advance)
        work = Recovery(addresses, gone, frozenset(map(ShardId, shard or ())), open_archive)
        plan = run(work.plan(skip_unreadable=skip_unreadable, read_files=dry_run))
    for _, problem in sorted(work.problems.items()):
        say(f"archive: {problem}", "yellow")
    say_unarchived(work.files_unarchived)
    if not (give_up or dry_run or plan.done):
        _check_none_dead(plan, offer=not archive and work.archives)
    _show(plan, work.lost_erasures, offer=not archive and work.archives)
    if not dry_run and not plan.done:
        if not accept_less:
            _confirm_again(plan)
        out.print()
        plan = _carry_out(work, plan, reason)
    if not dry_run:
        cluster.forget(plan.lost)
    erasures = [each._asdict() for each in work.lost_erasures]
    lacks = {"archive_problems": dict(work.problems), "files_unarchived": work.files_unarchived}
    if_json({**_row(plan, done=not dry_run), "lost_erasures": erasures, **lacks})
    if dry_run:
        say("\nnothing changed", hint="--unsafe --reason TEXT instead of --dry-run does it")
    else:
        back = f"{', '.join(plan.lost)} never come back; " if plan.lost else ""
        say(f"\n{back}replicas are rebuilt by themselves", hint="moot status --wait-healthy")


def _named(lost: list[str] | None, *, asked: bool, unsafe: bool, needed: bool) -> list[str]:
    """The names of the lost nodes, which may be none unless `needed`. Raises CommandFailed unless the loss is confirmed."""
    names = [part.strip() for each in lost or [] for part in each.split(",") if part.strip()]
    if asked and (names or not needed):
        return names
    missing = "--lost NODES" if needed and not names else "--reason TEXT" if unsafe else "--unsafe"
    raise WrongUsage(
        f"{missing} is missing: this gives up what only the lost nodes have",
        state="nothing changed",
        next_step="--dry-run shows what would be done; starting the nodes again loses nothing",
    )


def _lost_node(name: str, cluster: Cluster) -> str:
    """The id of a lost node. A local cluster forgets it after the recovery, and the same command may come again."""
    try:
        return cluster.node_id(name)
    except InvalidRequest:
        return name


def _check_none_dead(plan: RecoveryPlan, *, offer: bool) -> None:
    """Raise CommandFailed if no copy of some shard is left. offer: whether there is an archive, which was not read."""
    if plan.dead:
        reserves = [f"shard {each.shard}: {each.caution}" for each in plan.shards if each.shard in plan.dead and each.stranded]
        raise Refused(
            ". ".join([_no_copy(plan), *reserves]),
            next_step="start one of the nodes that hold it"
            + ("; or add --archive STORE" if offer else "")
            + "; or add --give-up, and its documents are lost",
            reason=NothingSurvives.reason,
        )


def _no_copy(plan: RecoveryPlan) -> str:
    is_in_reserve = any(each.stranded for each in plan.shards if each.shard in plan.dead)
    return f"no {'usable ' if is_in_reserve else ''}copy of {numbers(plan.dead)} survives"


def _confirm_again(plan: RecoveryPlan) -> None:
    """Ask before an interrupted recovery continues. The operator typed `--unsafe` for the first plan, and a source may have
    been lost since then. Raises Refused.
    """
    asks = in_terminal() and not wants_json()
    if plan.lowered and not asks:
        raise Refused(
            f"this plan keeps less of {numbers(plan.lowered)} than that of the interrupted run",
            next_step="bring back what the plan lacks, or read it with --dry-run and add --accept-less",
            reason=NothingSurvives.reason,
        )
    if not (plan.barred and plan.shards and asks):
        return
    if not typer.confirm("An earlier run was interrupted, and this plan may keep less than that one. Continue?", err=True):
        raise Refused(
            "the recovery was not continued",
            next_step="bring back what the plan lacks, and repeat the command",
            reason="NOT_DONE",
        )


def _archive_of(place: ArchivePlace, advance: Callable[[], None], cluster: str) -> Archive:
    """The archive of the cluster. Raises CommandFailed, ConfigurationInvalid and Unavailable."""
    if cluster not in place.clusters:
        raise WrongUsage(
            "this cluster has no archive there",
            state="nothing changed",
            next_step="name what the nodes have as `archive`: moot config show",
        )
    return place.archive(cluster, advance)


def _carry_out(work: Recovery, plan: RecoveryPlan, reason: str) -> RecoveryPlan:
    """Raises CommandFailed."""
    try:
        return run(work.carry_out(plan, reason, lambda step: say(styled("  done", "green") + f"  {step}")))
    except RecoveryInterrupted as error:
        raise CommandFailed(
            error.message, state=error.state, next_step="the same command again goes on from there", reason=error.reason
        ) from None


# -- output ----------------------------------------------------------------------------------------------------------------


def _row(plan: RecoveryPlan, *, done: bool) -> dict[str, Any]:
    return {
        "lost": list(plan.lost),
        "done": done,
        "shards": [
            {
                "shard": each.shard,
                "hash_begin": each.start,
                "hash_end": each.end,
                "origin": each.origin.value,
                "source": each.source,
                "last_index": each.last_index,
                "commit_index": each.commit_index,
                "voters_before": list(each.voters),
                "rebuilt": list(each.rebuilt),
                "kept_index": each.kept[1],
                "caution": each.caution or None,
                "archive_index": None if each.archived is None else each.archived.last_index,
            }
            for each in plan.shards
        ],
        "dead": list(plan.dead),
    }


def _show(plan: RecoveryPlan, erasures: list[ErasedName], *, offer: bool) -> None:
    """offer: whether there is an archive, which was not read."""
    if not plan.shards:
        say("no shard is left to recover" + ("" if plan.done else "; the lost nodes are still to be removed"))
        return
    shown = table(">shard", "=hashes", "voters were", "continues on", "from", ">keeps entries to", "rebuilt")
    for each in plan.shards:
        hashes = f"{each.start:08x}-{each.end - 1:08x}" if each.end else ""
        voters = " ".join(f"{voter}(lost)" if voter in plan.lost else voter for voter in each.voters)
        _, last = each.kept
        shown.add(each.shard, hashes, voters, styled(each.source, "bold"), _origin(each), last, " ".join(each.rebuilt))
    out.print(shown)
    for each in plan.shards:
        if each.caution:
            say(f"shard {each.shard}: {each.caution}", "yellow")
    for shard, count in sorted(Counter(each.shard for each in erasures).items()):
        say(f"shard {shard}: the plan loses {counted(count, 'erasure')}, so erased data comes back: erase it again", "yellow")
    if plan.dead:
        say(f"{_no_copy(plan)}: all documents there are lost", "red")
    say("\nlater entries are lost, even if their commands were acknowledged; what they erased comes back")
    say("files of more than 256 KiB that only the lost nodes had are lost too, even if a surviving document names them")
    if unconfirmed := [each.shard for each in plan.shards if each.keeps_unconfirmed]:
        say(f"the last entries of {numbers(unconfirmed)} may be uncommitted: a later leader's entries there are lost too")
    say("documents in these shards and in others may then disagree about the last messages that they exchanged")
    if offer:
        say("the cluster has an archive: it may still have them, and --archive STORE brings them back", "yellow")


def _origin(each: ShardRecovery) -> str:
    """Where the documents of a shard come from."""
    local = {Origin.SURVIVOR: ["its replica"], Origin.PARENT: ["a replica from before its split"]}.get(each.origin, [])
    archived = [] if each.archived is None else [f"the archive, to {moment(each.archived.time_ms, seconds=True)} UTC"]
    return " and ".join(local + archived) or "nothing"


def _list(addresses: list[Place]) -> None:
    """Print earlier recoveries, the oldest first, as the first node that answers knows them."""

    async def ask() -> Any:
        places = await gateways(addresses)
        return await ask_one(next(iter(places.values())), "ListRecoveries")

    rows = rows_of(run(ask()).recoveries)
    if_json({"recoveries": rows})
    if not rows:
        say("no shard was ever recovered without its majority")
        return
    shown = table("=when", "by", "why", "lost", "shards (from, log to)", "dead")
    for row in rows:
        shards = ", ".join(f"{each['shard']} ({each['source']}, {each['last_index']})" for each in row["shards"])
        lost, dead = " ".join(row["lost"]), " ".join(map(str, row["dead"]))
        shown.add(moment(row["at_ms"]), row["by"], row["reason"], lost, shards, dead)
    out.print(shown)
