"""A simulated operator who runs `moot status` and follows its recommendations, using the CLI's code.

Unlike the cluster, the operator knows which machines are destroyed. The operator accepts every data loss that a CLI command
announces, and the checkers verify that no other data is lost.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Awaitable, Callable, Container, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from chaos.checkers.violation import Violation
from cluster.errors import (
    ApplyHalted,
    ArchiveDamaged,
    ClusterError,
    ForeignArchive,
    InvalidRequest,
    IsolationUnsafe,
    LossIncomplete,
    NodeAlive,
    NothingSurvives,
    QuorumStands,
    StorageFull,
)
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import Plan, plan_restore
from cluster.shard.map.map import Shard
from cluster.shard.recovery.plan import Origin, ShardRecovery
from cluster.shard.storage.engine import Family
from cluster.tools.admin.isolation import isolate
from cluster.tools.admin.recovery import Recovery, RecoveryInterrupted
from cluster.tools.admin.restore_code import restore_bundles
from cluster.tools.rpc.calls import ask_one
from cluster.tools.status.status import overview_data

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.store import Bucket

LOOK_S = 0.4
JOIN_S = 3.0
REASON = "a simulated disaster"
Remedy = Callable[..., Awaitable[bool]]
"""An action for one recommendation. It takes the groups of the matching regex, and returns whether it was applicable."""


class Interrupted(Exception):
    """The operator has pressed Ctrl-C."""


class DisasterOperator:
    """A simulated operator who polls `moot status` and runs the recommended commands.

    bundles: the code whose source the operator has.
    repairs: how many remedial commands the operator has started.
    recovery_steps: how many steps all recoveries have reported as done.
    healthy_ms: the start time of the last poll that found the cluster healthy.
    trouble: the findings of the last poll, and the last error from a command.
    present: whether the operator is polling.
    impatience: the probability that the operator interrupts a recovery after each of its steps.
    """

    def __init__(self, world: DisasterWorld, bundles: Sequence[bytes]) -> None:
        self._bundles = bundles
        self._world = world
        self._machines = world.machines
        self._source = world.streams.named("disasters/operator")
        self._lacks_copies = False
        self._refused_bucket: Bucket | None = None
        """The bucket that a recovery rejected, with the advice to pass `--without-archive`."""
        self._restarted_for: set[str] = set()
        """The errors whose advice to restart a node was followed. If one recurs, the operator gives up that node's copy."""
        self.present = True
        self.impatience = world.plan.impatience
        self.repairs = self.recovery_steps = 0
        self.healthy_ms = 0.0
        self.trouble = self._error = ""
        self._remedies: dict[str, Remedy] = {
            r"^(?:start (\S+); if that is impossible, )?.* (stop|restart) (\S+), (?:keep|which)": self._unblock,
            r"moot shards recover --lost (\S+)": self.recover_anyway,
            r"moot shards recover --shard (\d+)": self._recover_shard,
            r"moot shards isolate (\d+) (\d+) (\d+)": self.isolate,
            r"^restart (\w+)": self._restart,
            r"^remove the cause .* of (\w+), and restart it": self._remove_cause,
            r"^no other voter can rebuild it": self._abandon_corrupt_cluster,
            r"moot space restore-code": self._restore_code,
            r"moot backup release": self._release,
            r"moot node invite": self.add_node,
            r"moot node decommission (\w+)": self._decommission,
        }

    async def watch(self) -> None:
        """Poll `moot status` and act on it until cancelled."""
        while True:
            await asyncio.sleep(LOOK_S)
            try:
                if self.present:
                    await self._look()
            except (ClusterError, RecoveryInterrupted, Interrupted, TimeoutError) as error:
                self._error = f"{type(error).__name__}: {error}"
                self._world.note("operator", "fails", self._error)

    async def _look(self) -> None:
        world, began_ms = self._world, self._world.now_ms
        if not self._machines.existing:
            self.restore()
            return
        status = await overview_data(self._machines.routes)
        findings = status.get("findings", ())
        self.trouble = "; ".join([*[each["text"] for each in findings if each["severity"] != "note"], self._error])
        if not status["reachable"]:
            return
        world.archives.reported(status, began_ms)
        advice = [each["next"] for each in findings]
        for pattern, remedy in self._remedies.items():
            for found in filter(None, (re.search(pattern, text) for text in advice)):
                if await remedy(*found.groups()):
                    return
        if _is_healthy(status):
            self.healthy_ms, self._error = began_ms, ""

    def _types(self, command: str) -> None:
        self.repairs += 1
        self._world.note("operator", "types", command)

    async def recover_anyway(self, names: str, only: frozenset[ShardId] = frozenset(), *, skip: bool = False) -> bool:
        """Like `recover`, but on failure, follow the advice to give up damaged objects or a running node's replica."""
        try:
            return await self.recover(names, only, skip=skip)
        except QuorumStands:
            return False  # the shard was only electing its leader
        except ApplyHalted:
            return False  # the remedy for the halt comes first
        except ArchiveDamaged:
            if skip:
                raise
            return await self.recover_anyway(names, only, skip=True)
        except NothingSurvives as error:
            # A recovery must succeed once this cluster's own archive has been complete.
            if "moot backup restore" in error.message and self._world.archives.complete_cluster != self._machines.cluster:
                return await self._abandon_cluster()
            advice = re.search(r"stop (\S+) and run: moot shards recover --lost ([\w,]+)", error.message)
            if advice is None:
                raise
        self._types(f"moot stop {advice[1]}")
        self._machines.destroy([self._world.nodes[NodeId(name)] for name in advice[1].split(",")])
        while self._machines.existing:
            await asyncio.sleep(LOOK_S)
            with suppress(NodeAlive):
                return await self.recover_anyway(advice[2], skip=skip)
        return True

    async def _recover_shard(self, shard: str) -> bool:
        """Recover a shard although no node is lost, with `--without-archive` if the command rejects that."""
        only = frozenset({ShardId(int(shard))})
        try:
            return await self.recover_anyway("", only)
        except InvalidRequest as error:
            if "--without-archive" not in error.message:
                raise
        refused, self._refused_bucket = self._refused_bucket, self._world.stores.bucket
        try:
            return await self.recover_anyway("", only)
        finally:
            self._refused_bucket = refused

    async def _abandon_corrupt_cluster(self) -> bool:
        """Like `_abandon_cluster`, but only if the run has corrupted a document. Otherwise a restore would hide a bug."""
        is_injected = any(family is Family.RECORDS for node in self._machines.existing for family, _ in node.disk.rotten)
        return is_injected and await self._abandon_cluster()

    async def _abandon_cluster(self) -> bool:
        """Stop all nodes. The next poll restores the archive."""
        if not self._world.archives.complete_cluster:
            raise Violation("repairs", "the only recommended repair is a restore, but no archive has been complete")
        self._types("moot stop")
        self._machines.destroy(self._machines.existing)
        return True

    async def recover(self, names: str, only: frozenset[ShardId] = frozenset(), *, skip: bool = False) -> bool:
        """Run `moot shards recover`, and return whether there was anything to do. The command's errors propagate.

        skip: whether to pass `--skip-unreadable`.
        """
        lost = frozenset(map(NodeId, filter(None, names.split(","))))
        self._machines.give_up_spares(lost)
        if not lost <= self._machines.destroyed:
            return False  # a node that is only down will restart
        if not self._machines.routes:
            return False  # the survivors were lost since the last status
        world = self._world
        uses_archive = world.plan.uses_archive or self._lacks_copies
        opens = uses_archive and world.scenario.archive and world.stores.bucket is not self._refused_bucket
        open_archive = (lambda cluster: world.stores.archive_of(bytes.fromhex(cluster))) if opens else None
        work = Recovery(self._machines.routes, lost, only, open_archive)
        try:
            plan = await work.plan(skip_unreadable=skip)
        except ForeignArchive as error:
            world.archives.refused(error)
            self._refused_bucket = world.stores.bucket
            return await self.recover(names, only, skip=skip)
        except LossIncomplete as error:
            missing = error.details["missing"]
            return bool(missing) and await self.recover(",".join([*sorted(lost), *missing.split(", ")]), only, skip=skip)
        except StorageFull as error:
            if (advice := re.search(r"To keep it, free up disk space on (\w+)", error.message)) is None:
                raise
            self._types(f"rm (to free up disk space on {advice[1]})")
            world.nodes[NodeId(advice[1])].no_room = ""
            return True
        except NothingSurvives as error:
            advice = re.search(r"(\w+) has more of shard .*: restart it|To keep it, restart (\w+)", error.message)
            if advice and error.message not in self._restarted_for:
                self._restarted_for.add(error.message)
                return await self._restart(advice[1] or advice[2])
            if uses_archive or not work.archives:
                raise
            plan = None
        if plan is None or (plan.dead and work.archives and not uses_archive):
            self._lacks_copies = True  # the command recommends the archive
            return await self.recover(names, only, skip=skip)
        if plan.done:
            return False
        self._types(f"moot shards recover --lost {names}: " + "; ".join(map(_described, plan.shards)))
        self._check_shard_ids(lost, plan.next_shard)
        for each in plan.shards:
            self._check_reserves(each)
            self._check_history(each)
            world.journals.agreed((each.start, each.end), each.kept)
            world.deletions.excuses.confirmed(each)
            if each.keeps_unconfirmed:
                world.journals.agreed((each.start, each.end), (each.from_timeline, each.commit_index), each.last_term)
        world.journals.excuse_payments()
        world.safety_copies.began(plan)
        try:
            await work.carry_out(plan, REASON, self._step_done)
        finally:
            world.journals.excuse_payments()
        for each in plan.shards if world.plan.steps else ():  # in other runs, a disaster may already have destroyed the shard
            self._check_loaded(each)
        world.marks["recoveries"] += 1
        world.marks.update(f"recovered_from_{each.origin}" for each in plan.shards)
        world.marks.update("ranges_ceded" for each in plan.shards if each.cessions)
        return True

    def _check_shard_ids(self, lost: frozenset[NodeId], first: int) -> None:
        """Fail if a plan starts new shard IDs where a lost node would have, whether or not that node has split a shard."""
        for name in sorted(lost):
            node = self._world.nodes[name]
            if node.generation and 0 < first <= node.core.metadata.current.next_shard:
                raise Violation("meanings", f"new shard IDs start at {first}, which {name} may have used")

    def _check_reserves(self, order: ShardRecovery) -> None:
        """Fail if the plan restarts a shard empty although a node has a reserve of its range that the plan does not mention."""
        for node in self._machines.existing if order.origin is Origin.NOTHING else ():
            reserves = node.core.replica_set.registry.reserved if node.up and node.name not in order.forfeited else []
            if any(each.start < order.end and order.start < each.end for each in reserves):
                raise Violation("losses", f"shard {order.shard} is to start empty, although {node.name} has a reserve of it")

    def _check_history(self, order: ShardRecovery) -> None:
        """Fail if the plan needs no `--give-up` although it deletes a replica with command history that its source lacks."""
        if order.origin is not Origin.SURVIVOR or order.forfeited:
            return
        running = [node.core.replicas for node in self._machines.existing if node.up]
        replicas = {each[order.shard].node: each[order.shard] for each in running if order.shard in each}
        source = replicas.get(order.source)
        if source is None or source.raft.configuration.loaded or (gap := source.stored.lacking) is None:
            return
        for name, other in replicas.items():
            if name in order.rebuilt and other.stored.lacking is None and gap.first < min(gap.last, other.applied):
                raise Violation("losses", f"the operator was not warned that shard {order.shard} loses the history on {name}")

    def _check_loaded(self, order: ShardRecovery) -> None:
        """Fail if a recovery has succeeded without creating a shard that it planned to load."""
        replicas = [each for node in self._machines.existing if node.up for each in node.core.replicas.values()]
        starts = {each.shard.start for each in replicas}
        if order.origin in (Origin.ARCHIVE, Origin.RESERVE) and order.start not in starts:
            raise Violation("losses", f"a recovery has succeeded without loading shard {order.shard} from the {order.origin}")

    def _step_done(self, step: str) -> None:
        self._world.note("operator", "done", step)
        self.recovery_steps += 1
        if self._source.random() < self.impatience:
            raise Interrupted

    def restore(self, at_ms: float = math.inf, *, latest: bool = False) -> None:
        """Run `moot backup restore`. If the archive cannot restore the time `at_ms`, restore its newest state."""
        world = self._world
        archive = world.stores.archive_of(world.archives.complete_cluster)
        self._types("moot backup restore")
        try:
            plan = self._plan_restore(archive, at_ms, latest=latest)
            self._machines.restore(archive, plan)
        except ArchiveDamaged as error:
            raise Violation("archives", f"the archive was complete, but cannot be restored: {error.message}") from error
        for shard in plan.others:
            source = plan.sources[shard.shard]
            world.journals.agreed((shard.start, shard.end), (source.lineage.timeline, source.last))
            if (until_ms := plan.catalog.before_gaps.get(shard.shard)) is not None:
                # The source may continue in a later timeline that no longer owned the whole range.
                world.journals.agreed((shard.start, shard.end), (0, LogIndex(0)), after_ms=until_ms)
            self._accept_omitted_children(plan, shard)
        if plan.unverified:
            world.journals.excuse_payments()
        world.marks["restores"] += 1

    def _accept_omitted_children(self, plan: Plan, shard: Shard) -> None:
        """Accept the reported loss of a child's base. The end of `shard` does not imply it if that is in a later timeline."""
        for row in [each for each in plan.left_out if each.more_in_base and each.shard not in plan.catalog.mapped]:
            bases = [base for timeline in plan.catalog.timelines.of(row.shard).values() for base in timeline.bases]
            for name, end in sorted([each for each in bases if each.end.now_ms <= plan.catalog.at_ms])[-1:]:
                if shard.start < end.start < shard.end and name.timeline < plan.sources[shard.shard].lineage.timeline:
                    kept = name.timeline, LogIndex(end.through - row.entries)
                    self._world.journals.agreed((end.start, min(end.end, shard.end)), kept)

    def _plan_restore(self, archive: Archive, at_ms: float, *, latest: bool) -> Plan:
        """Plan a restore. Retry with `--before-gaps` if the error recommends that and `moot status` has warned of a gap."""
        if at_ms < math.inf:
            with suppress(ArchiveDamaged, InvalidRequest):
                plan = plan_restore(archive, at_ms, latest=latest, before_gaps=True)
                if plan.metadata.spaces:  # otherwise the time precedes the workload's deployment
                    return plan
        try:
            return plan_restore(archive, latest=latest)
        except ArchiveDamaged as error:
            self._world.note("operator", "fails", error.message)
            if "--before-gaps" not in error.message or not self._world.archives.has_gap:
                raise
        self._types("moot backup restore --before-gaps")
        return plan_restore(archive, latest=latest, before_gaps=True)

    async def isolate(self, *place: str, avoided: Container[NodeId] = ()) -> bool:
        """Run `moot shards isolate`, with `--unsafe` if necessary.

        avoided: the nodes that the operator cannot reach.
        """
        places = [
            each for node, each in zip(self._machines.existing, self._machines.routes, strict=True) if node.name not in avoided
        ]
        world, (shard, index, offset) = self._world, map(int, place)
        self._types(f"moot shards isolate {shard} {index} {offset}")
        try:
            await isolate(places, shard, index, offset, REASON)
        except IsolationUnsafe as error:
            absent = set(map(NodeId, error.details["nodes"].split(","))) - self._machines.destroyed
            if not all(world.nodes[name].up for name in absent):
                raise  # that node will restart
            for node in self._machines.existing:
                if node.up and (replica := node.core.replicas.get(ShardId(shard))) is not None:
                    world.journals.agreed(
                        replica.cache.interval, (replica.raft.configuration.lineage.until(index).timeline, index - 1)
                    )
            world.journals.excuse_payments()
            await isolate(places, shard, index, offset, REASON, unsafe=True)
            world.marks["isolations_unsafe"] += 1
        world.marks["isolations"] += 1
        return True

    async def _restart(self, name: str) -> bool:
        node = self._world.nodes[NodeId(name)]
        self._types(f"moot restart {name}")
        node.kill(1.0)
        node.restart()
        return True

    async def _unblock(self, down: str | None, action: str, names: str) -> bool:
        """Stop or restart nodes for a blocked shard. A later poll recommends the recovery that follows a stop."""
        if down and not self._machines.destroyed.issuperset(down.split(",")):
            return False  # a node that is only down will restart
        if action == "restart":
            return await self._restart(names)
        self._types(f"moot stop {names}")
        self._machines.destroy([self._world.nodes[NodeId(name)] for name in names.split(",")])
        return True

    async def _remove_cause(self, name: str) -> bool:
        self._world.system_halts.pop(NodeId(name), None)
        return await self._restart(name)

    async def _restore_code(self) -> bool:
        self._types("moot space restore-code")
        with self._world.safety_copies.restoring_code():
            return bool(await restore_bundles(self._machines.routes, self._bundles))

    async def _release(self) -> bool:
        await ask_one(self._source.choice(self._machines.routes), "ReleaseAlarms", per_second=1_000)
        return True

    async def add_node(self) -> bool:
        """Add a spare machine if the cluster has too few nodes, and return whether one was added."""
        if len(self._machines.existing) >= self._world.replication_factor or not self._machines.spares:
            return False
        self._types("moot node invite")
        await asyncio.wait_for(self._machines.add(), JOIN_S)
        return True

    async def _decommission(self, name: str) -> bool:
        if name not in self._machines.destroyed:
            return False
        if await self.add_node():
            return True
        place = self._source.choice(self._machines.routes)
        await ask_one(place, "ChangeStanding", node_id=name, standing="NODE_STANDING_DECOMMISSIONING")
        return False


def _described(each: ShardRecovery) -> str:
    archive = "" if each.archived is None else " and archive"
    return f"{each.shard} {each.start:08x}-{each.end:08x} on {each.source} from {each.origin}{archive} to {each.kept}"


def _is_healthy(status: dict[str, Any]) -> bool:
    return bool(status["healthy"]) and status["copies"] >= status["copies_wanted"]
