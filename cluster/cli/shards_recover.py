"""`moot shards recover`: restores shards that have lost the majority of their voters for good.

`cluster.placement.recovery` explains the steps, their order and the reasons. This module asks every node that answers, makes
the plan, shows it, and carries it out step by step. After an interruption the same command continues.

If the cluster has an archive, it may have commands that no survivor has. Then these come first (`cluster.restore.survivors`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Annotated, Any, Final

import typer

from cluster.cli.archive_place import ArchivePlace, KeyFile, MachineCredentials
from cluster.cli.output import CommandFailed, Refused, WrongUsage, changing, if_json, out, progress, say, styled, table
from cluster.cli.reach import Cluster, run
from cluster.errors import ArchiveDamaged, ClusterError, InvalidRequest, NothingSurvives, StaleConfiguration
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.overview.calls import Place, ask_all, ask_one
from cluster.overview.gateways import gateways
from cluster.overview.rows import rows_of
from cluster.overview.words import moment, numbers
from cluster.placement.recovery import RecoveryPlan, ShardRecovery, ShardStart, Survey, SurvivingReplica, plan_recovery
from cluster.restore.catalog import Archive, Catalog, read_catalog
from cluster.restore.past import Stretch
from cluster.restore.survivors import newer_entries, portions

STEP_TIMEOUT_S: Final = 60.0
AT_ONCE_MAX: Final = 32
"""How many shards are recovered at the same time."""
PLANS_MAX: Final = 4
"""How often the plan is made again for what is left to do."""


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
        bool, typer.Option("--give-up", help="Continue even if some shards have no replica left. Their documents are lost.")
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

    You may interrupt it at any time; the same command continues. Afterwards the cluster rebuilds the other replicas by itself.
    Until then each shard has only one copy (moot status --wait-healthy).

    Exit codes: 0 every shard with a survivor serves, or --dry-run has made a plan. 1 not finished: run it again. 2 --unsafe or
    --reason is missing. 3 no node answers. 4 refused, nothing changed.

    Example: moot shards recover --unsafe --lost n2,n3 --reason "rack 4 burnt down"
    """
    addresses = cluster.places
    if listed:
        _list(addresses)
        return
    names = _named(lost, asked=dry_run or (unsafe and bool(reason)), unsafe=unsafe)
    gone = frozenset(NodeId(_lost_node(name, cluster)) for name in names)
    work = _Recovery(addresses, gone, frozenset(map(ShardId, shard or ())), reason)
    plan = run(work.plan())
    if archive:
        work.read_archive(ArchivePlace(archive, machine, key_file))
    newer = work.newer(plan)
    if not (give_up or dry_run or plan.barred):
        _check_none_dead(plan, work.archives)
    _show(plan, newer, offer=not archive and work.archives)
    if not dry_run and not plan.done:
        out.print()
        plan = run(work.carry_out(plan))
    if not dry_run:
        cluster.forget(plan.lost)
    if_json(_row(plan, newer, done=not dry_run))
    if dry_run:
        say("\nnothing changed", hint="--unsafe --reason TEXT instead of --dry-run does it")
    else:
        back = f"{', '.join(plan.lost)} never come back; replicas are rebuilt by themselves"
        say(f"\n{back}", hint="moot status --wait-healthy")


def _named(lost: list[str] | None, *, asked: bool, unsafe: bool) -> list[str]:
    """The names of the lost nodes. Raises CommandFailed unless the operator has confirmed the loss."""
    names = [part.strip() for each in lost or [] for part in each.split(",") if part.strip()]
    if names and asked:
        return names
    missing = "--lost NODES" if not names else "--reason TEXT" if unsafe else "--unsafe"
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


def _check_none_dead(plan: RecoveryPlan, archives: bool) -> None:
    """Raise CommandFailed if a shard has no replica left. archives: whether the cluster has an archive."""
    if plan.dead:
        raise Refused(
            f"nothing survives of {numbers(plan.dead)}: without the lost nodes that is dead for ever",
            next_step="start one of the nodes that hold it; or say --give-up, and the other shards go on"
            + ("; or restore the whole cluster from its archive: moot backup restore" if archives else ""),
            reason=NothingSurvives.reason,
        )


class _Recovery:
    """One run of the command."""

    def __init__(self, addresses: list[Place], lost: frozenset[NodeId], only: frozenset[ShardId], reason: str) -> None:
        self._addresses = addresses
        self._lost = lost
        self._only = only
        self._reason = reason
        self._survivors: dict[str, Place] = {}
        """By node id, the nodes that answered and are not lost."""
        self._archive: tuple[Archive, Catalog] | None = None
        self._place: ArchivePlace | None = None
        self.archives = False
        """Whether the cluster has an archive."""
        self._cluster = ""

    async def plan(self) -> RecoveryPlan:
        """Make the plan from the answers of all nodes. Raises what `plan_recovery` raises."""
        places = await gateways(self._addresses)
        answers = await ask_all(places, "SurveyReplicas", lost=sorted(self._lost))
        surveys = [survey_of(answer) for answer in answers.values() if not isinstance(answer, ClusterError)]
        self._survivors = {survey.node: places[survey.node] for survey in surveys if survey.node not in self._lost}
        plan = plan_recovery(surveys, self._lost, self._only)
        if not self._cluster:
            status = await ask_one(next(iter(self._survivors.values())), "GetStatus")
            self._cluster, self.archives = status.cluster_id, status.HasField("archive")
        return plan

    def read_archive(self, place: ArchivePlace, *, whole: bool = False) -> None:
        """Find out what the archive of this cluster has: in the newest days, or in all. Raises CommandFailed,
        ConfigurationInvalid and Unavailable.
        """
        if self._cluster not in place.clusters:
            raise WrongUsage(
                "this cluster has no archive there",
                state="nothing changed",
                next_step="name what the nodes have as `archive`: moot config show",
            )
        with progress("reading", None) as advance:
            archive = place.archive(self._cluster, advance)
            self._archive, self._place = (archive, read_catalog(archive, whole=whole)), place

    def newer(self, plan: RecoveryPlan) -> dict[ShardId, list[Stretch]]:
        """What the archive has, and no survivor, by shard. Raises ArchiveDamaged and Unavailable."""
        if self._archive is None or self._place is None:
            return {}
        try:
            found = {each.shard: newer_entries(*self._archive, each) for each in plan.shards}
        except ArchiveDamaged:
            if self._archive[1].whole:
                raise
            self.read_archive(self._place, whole=True)  # a shard may have been idle since older days
            return self.newer(plan)
        return {shard: stretches for shard, stretches in found.items() if stretches}

    async def carry_out(self, plan: RecoveryPlan) -> RecoveryPlan:
        """Carry out the plan, then look for further shards and recover them too. Raises CommandFailed.

        There may be further shards because a recovered shard may finish a split, and the new shard lacks the same voters.
        """
        done: tuple[ShardRecovery, ...] = ()
        for _ in range(PLANS_MAX):
            try:
                await self._carry_out(plan)
                done += plan.shards
                if self._only:  # these shards have their quorum now, so a new plan for them would be refused
                    return plan
            except StaleConfiguration:
                pass  # a log has grown since the plan was made
            plan = await self.plan()
            if plan.done:
                return replace(plan, shards=done)
        raise CommandFailed(
            f"shards still lack their majority: {numbers([each.shard for each in plan.shards])}",
            state="the others go on",
            next_step="the same command again goes on from there",
            reason="NOT_DONE",
        )

    async def _carry_out(self, plan: RecoveryPlan) -> None:
        begun = plan.barred
        try:
            for name, address in self._survivors.items():
                await self._step(address, "BarNodes", f"{name} takes nothing from them any more", lost=plan.lost)
                begun = True
            if newer := self.newer(plan):
                for each in plan.shards:
                    await self._bring_back(each, newer.get(each.shard, []))
                raise StaleConfiguration("the logs are longer now")
            system = [each for each in plan.shards if not each.shard]
            await self._go_on(system)
            fields = [_fields(each) for each in (plan.unrecorded, *plan.shards) if each is not None]
            any_address = next(iter(self._survivors.values()))
            unreported = [{"shard_id": each.shard, "start": each.start} for each in plan.unreported]
            record = {"lost": plan.lost, "reason": self._reason, "shards": fields, "dead": plan.dead, "unreported": unreported}
            await self._step(any_address, "RecordRecovery", "the cluster has removed them", **record)
            await self._go_on(each for each in plan.shards if each.shard)
        except StaleConfiguration:
            raise
        except ClusterError as error:
            if not begun:
                raise
            raise CommandFailed(
                error.message,
                state="the recovery stands half way, and the lost nodes cannot come back any more",
                next_step="the same command again goes on from there",
                reason=error.reason,
            ) from None

    async def _bring_back(self, each: ShardRecovery, stretches: list[Stretch]) -> None:
        """Have the survivor of a shard append what the archive has."""
        assert self._archive is not None, "it has something"
        for portion in portions(self._archive[0], stretches):
            entries = {"first_index": portion.first_index, "term": portion.term, "payloads": portion.payloads}
            fields = {"shard_id": each.shard, "recovered": each.recovered, **entries}
            await ask_one(self._survivors[each.source], "AppendArchived", timeout_s=STEP_TIMEOUT_S, **fields)
        if stretches:
            say(styled("  done", "green") + f"  shard {each.shard} has the entries up to {stretches[-1].last} from the archive")

    async def _go_on(self, shards: Iterable[ShardRecovery]) -> None:
        room = asyncio.Semaphore(AT_ONCE_MAX)

        async def one(each: ShardRecovery) -> None:
            async with room:
                what = f"shard {each.shard} goes on from {each.source}"
                await self._step(self._survivors[each.source], "RecoverShard", what, recovery=_fields(each))

        await asyncio.gather(*map(one, shards))

    async def _step(self, address: Place, method: str, what: str, **fields: Any) -> None:
        await ask_one(address, method, timeout_s=STEP_TIMEOUT_S, **fields)
        say(styled("  done", "green") + f"  {what}")


# -- messages of nodes -------------------------------------------------------------------------------------------------------


def survey_of(answer: Any) -> Survey:
    """The survey in an answer of AdminService.SurveyReplicas."""
    return Survey(
        NodeId(answer.node_id),
        _names(answer.heard),
        _names(answer.barred),
        _names(answer.known),
        tuple([_replica(each) for each in answer.replicas]),
        answer.shard_map_version,
        {ShardId(each.shard_id): tuple(map(NodeId, each.node_ids)) for each in answer.shards},
        _names(answer.removed),
        LogIndex(answer.recorded),
        tuple([ShardStart(ShardId(each.shard_id), each.start, each.reported) for each in answer.starts]),
    )


def _names(nodes: Iterable[str]) -> frozenset[NodeId]:
    return frozenset(map(NodeId, nodes))


def _replica(each: Any) -> SurvivingReplica:
    return SurvivingReplica(
        ShardId(each.shard_id),
        Term(each.term),
        Term(each.last_term),
        LogIndex(each.last_index),
        LogIndex(each.commit_index),
        tuple(map(NodeId, each.voters)),
        tuple(map(NodeId, each.outgoing)),
        ReplicaId(each.highest_replica_id),
        each.unwell,
        LogIndex(each.recovered),
        each.end,
    )


def _fields(each: ShardRecovery) -> dict[str, Any]:
    """The message of admin.proto for one recovered shard."""
    return {
        "shard_id": each.shard,
        "source": each.source,
        "replica_id": each.replica,
        "term": each.term,
        "last_term": each.last_term,
        "last_index": each.last_index,
        "commit_index": each.commit_index,
    }


# -- output ----------------------------------------------------------------------------------------------------------------


def _row(plan: RecoveryPlan, newer: Mapping[ShardId, list[Stretch]], *, done: bool) -> dict[str, Any]:
    return {
        "lost": list(plan.lost),
        "done": done,
        "shards": [
            {
                "shard": each.shard,
                "source": each.source,
                "last_index": each.last_index,
                "commit_index": each.commit_index,
                "voters_before": list(each.voters),
                "rebuilt": list(each.rebuilt),
                "caution": each.caution or None,
                "archive_index": newer[each.shard][-1].last if each.shard in newer else None,
            }
            for each in plan.shards
        ],
        "dead": list(plan.dead),
    }


def _show(plan: RecoveryPlan, newer: Mapping[ShardId, list[Stretch]], *, offer: bool) -> None:
    """offer: say that there is an archive, which was not read."""
    for new in plan.unreported:
        say(f"shard {new.shard} had just been split off at {new.start:08x}, and no survivor has its documents", "red")
    if not plan.shards:
        say(
            "no shard is left to recover"
            if plan.done
            else "no shard is left to recover; the lost nodes are still to be removed"
        )
        return
    shown = table(">shard", "voters were", "goes on from", ">its log ends at", ">known committed", "rebuilt")
    for each in plan.shards:
        voters = " ".join(f"{voter}(lost)" if voter in plan.lost else voter for voter in each.voters)
        shown.add(each.shard, voters, styled(each.source, "bold"), each.last_index, each.commit_index, " ".join(each.rebuilt))
    out.print(shown)
    for each in plan.shards:
        if each.caution:
            say(f"shard {each.shard}: {each.caution}", "yellow")
    if plan.dead:
        say(f"nothing survives of {numbers(plan.dead)}: that stays dead", "red")
    for shard, stretches in newer.items():
        until = moment(max(each.time_ms for each in stretches), seconds=True)
        say(f"shard {shard}: what the archive has up to entry {stretches[-1].last} comes back ({until} UTC)", "green")
    say("\nentries behind the end of such a log, which only the lost nodes had, are gone")
    if offer:
        say("the cluster has an archive: it may still have them, and --archive STORE brings them back", "yellow")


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
