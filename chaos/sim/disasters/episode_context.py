"""The actions from which episodes (scripted disasters) are written."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from chaos.checkers.violation import Violation
from chaos.plans.disasters import BACKLOG_COMMANDS
from chaos.plans.journal import SPACE
from chaos.sim.disasters.custody import RetiredCopies
from chaos.sim.disasters.injector import LOOK_S, links_of, silence, until
from chaos.sim.disasters.operator import DisasterOperator, Interrupted
from chaos.sim.disasters.traffic import KEYS, Traffic
from chaos.sim.disasters.world import Halt
from chaos.sim.network import SILENCE_MS
from cluster.errors import ApplyHalted, ClusterError, NodeAlive
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.node_core import NodeCore
from cluster.raft.configuration import voters_of
from cluster.raft.messages import AppendEntries, SnapshotOffer
from cluster.shard.archive.names import parse_log_name
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import key_hash
from cluster.shard.map.map import ShardMap
from cluster.shard.messages.divergence import VerdictItem
from cluster.shard.messages.files import PartReply
from cluster.shard.messages.halts import AbortQuery
from cluster.shard.messages.ready import HistoryChunk, InviteItem, RaftItem, RemovedItem
from cluster.shard.recovery.plan import RecoveryPlan
from cluster.shard.replica import ShardReplica
from cluster.tools.admin.recovery import Recovery, RecoveryInterrupted
from cluster.tools.rpc.calls import NodeRoute

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.node import SimulatedNode

GATHER_S = 0.05
"""The time within which concurrently sent commands all reach their leader."""
UPLOAD_S = 0.1
RETRY_S = 0.4
HOUSEKEEPING_S = 1.1


class EpisodeContext:
    """The actions that an episode's script can perform on the simulated cluster.

    Each action returns once it has taken effect. The simulated operator is idle unless an action invokes it.
    """

    def __init__(self, world: DisasterWorld, traffic: Traffic, operator: DisasterOperator) -> None:
        self.world = world
        self.traffic = traffic
        self._operator = operator

    # -- clients -----------------------------------------------------------------------------------------------------

    def key_in(self, shard: ShardId) -> str:
        """Return the key of one document in this shard."""
        return self.keys_in(shard)[0]

    def keys_in(self, shard: ShardId) -> list[str]:
        """Return the keys of all documents in this shard."""
        start, end = self._replicas(shard)[0].cache.interval
        return [key for key in KEYS if start <= key_hash(SPACE, key) < end]

    async def write(self, keys: Iterable[str] = KEYS, times: int = 1) -> None:
        """Send `times` commands to each of these documents, retrying until they are acknowledged."""

        async def write_to(key: str) -> None:
            for _ in range(times):
                while (await self.traffic.send(key, "note", self.traffic.next_number())).failure is not None:  # noqa: ASYNC110
                    await asyncio.sleep(LOOK_S)

        await asyncio.gather(*map(write_to, keys))

    async def write_in_epoch(self, epoch: int) -> None:
        """Send each document a command pinned to this epoch, like a text edit. Raise Violation if it runs in another."""
        for key in KEYS:
            reply = await self.traffic.send(key, "note", self.traffic.next_number(), epoch=epoch)
            if reply.failure is None and reply.epoch != epoch:
                raise Violation("meanings", f"{key} ran a command for epoch {epoch} in epoch {reply.epoch}")

    async def erase_history(self, key: str) -> None:
        """Erase the history of a document, but keep the document."""
        while (await self.traffic.erase_history(key)).failure is not None:  # noqa: ASYNC110
            await asyncio.sleep(LOOK_S)

    def expect_no_loss(self, keys: Iterable[str] = KEYS) -> None:
        """Declare that every command these documents have acknowledged will survive. Even an announced loss is then a
        violation.

        Call this before the action that copies the commands, such as `ship`, because random clients keep writing during that
        action.
        """
        self.world.journals.preserved_ms |= dict.fromkeys(keys, self.world.now_ms)

    async def halt(self, shard: ShardId, nodes: Iterable[NodeId] | None = None) -> int:
        """Send a command, in the middle of an entry, that halts the replicas on `nodes` (default: all). Return its number."""
        number = self.traffic.next_number()
        self.world.halts[number] = Halt(None if nodes is None else frozenset(nodes), crashes=False)
        await self._send_within_entry(shard, number)
        await until(lambda: any(replica.health.halted for replica in self._replicas(shard)))
        await asyncio.sleep(GATHER_S)
        self.world.marks["commands_halting"] += 1
        return number

    async def raise_within_entry(self, shard: ShardId, name: NodeId) -> None:
        """Make Moot's own code raise an exception on one node, in the middle of an entry."""
        number = self.traffic.next_number()
        self.world.raising.add((name, number))
        await self._send_within_entry(shard, number)
        await until(lambda: not self.world.raising)

    async def run_away(self, shard: ShardId, finishes: Iterable[NodeId] = (), *, until_on: NodeId) -> None:
        """Send a command, in the middle of an entry, that only the nodes in `finishes` can finish.

        until_on: return as soon as this node has started the command. It must be the leader, or otherwise be certain to run the
        command: a follower never runs a command that it has already agreed to skip.
        """
        number, ran = self.traffic.next_number(), self.world.runaways_run
        self.world.runaways[number] = dict.fromkeys(finishes, 0.1)
        await self._send_within_entry(shard, number)
        await until(lambda: (until_on, number) in ran, every_s=0.001)

    async def _send_within_entry(self, shard: ShardId, number: int) -> None:
        world, traffic, key = self.world, self.traffic, self.key_in(shard)
        leader = await self.leader(shard)
        leader.freeze()
        life = leader.lives
        for channel, each in (("note", traffic.next_number()), ("halt", number), ("note", traffic.next_number())):
            world.loop.begin(traffic.send(key, channel, each, keyed=each == number))  # deduplication would hide a rerun
            await asyncio.sleep(GATHER_S)
        leader.thaw(life)

    def ignore_inquiries(self, name: NodeId) -> None:
        """Make a node drop queries about interrupted commands until it restarts."""
        self._ignore(name, AbortQuery)

    def ignore_verdicts(self, name: NodeId) -> None:
        """Make a node drop divergence reports, and the corrections for diverged documents, until it restarts."""
        self._ignore(name, VerdictItem)

    def ignore_history(self, name: NodeId) -> None:
        """Make a node drop the command history that peers send to it until it restarts."""
        self._ignore(name, HistoryChunk)

    def ignore_files(self, name: NodeId) -> None:
        """Make a node drop the chunks of large files that peers send to it until it restarts."""
        self._ignore(name, PartReply)

    def ignore_removals(self, name: NodeId) -> None:
        """Make a node drop the notices that its replicas were removed until it restarts."""
        self._ignore(name, RemovedItem)

    def ignore_metadata(self, name: NodeId) -> None:
        """Make a node ignore newer cluster metadata until it restarts."""
        setattr(self.world.nodes[name].core.metadata_sync, "take", lambda _: False)  # noqa: B010

    def ignore_invitations(self, name: NodeId, shard: ShardId) -> None:
        """Make a node drop invitations to join a shard until it restarts."""
        inbox = self.world.nodes[name].core.network.inbox
        row = inbox.rows[InviteItem]

        def handle(node: NodeId, item: InviteItem, now_ms: float) -> None:
            if item.shard.shard != shard:
                row.handle(node, item, now_ms)

        inbox.rows = {**inbox.rows, InviteItem: row._replace(handle=handle)}

    def ignore_entries(self, name: NodeId, shard: ShardId, *, after: LogIndex) -> None:
        """Make a node drop a shard's entries after an index until it restarts."""
        inbox = self.world.nodes[name].core.network.inbox
        row = inbox.rows[RaftItem]

        def handle(node: NodeId, item: RaftItem, now_ms: float) -> None:
            if item.shard == shard and isinstance(message := item.message, AppendEntries) and message.runs:
                runs = [each for each in message.runs if each.first_index <= after]
                if not runs:
                    return
                runs = [replace(each, payloads=each.payloads[: after + 1 - each.first_index]) for each in runs]
                item = replace(item, message=replace(message, runs=runs))
            row.handle(node, item, now_ms)

        inbox.rows = {**inbox.rows, RaftItem: row._replace(handle=handle)}

    def ignore_snapshots(self, name: NodeId) -> None:
        """Make a node drop all offers of snapshots until it restarts."""
        inbox = self.world.nodes[name].core.network.inbox
        row = inbox.rows[RaftItem]

        def handle(node: NodeId, item: RaftItem, now_ms: float) -> None:
            if not isinstance(item.message, SnapshotOffer):
                row.handle(node, item, now_ms)

        inbox.rows = {**inbox.rows, RaftItem: row._replace(handle=handle)}

    def _ignore(self, name: NodeId, kind: type) -> None:
        inbox = self.world.nodes[name].core.network.inbox
        inbox.rows = {**inbox.rows, kind: inbox.rows[kind]._replace(handle=lambda *_: None)}

    def postpone_rebuilds(self, *names: NodeId) -> None:
        """Until these nodes restart, keep their halted replicas from requesting a snapshot from a replica that did not halt."""
        for name in names:
            setattr(self.world.nodes[name].core.replica_set.transfers._receiving, "look_after", lambda *_: None)  # noqa: B010

    def resume_rebuilds(self, name: NodeId) -> None:
        """Undo `postpone_rebuilds` on a node."""
        delattr(self.world.nodes[name].core.replica_set.transfers._receiving, "look_after")

    def postpone_release(self, name: NodeId) -> None:
        """Make a node keep its retired copies until it restarts."""
        setattr(self.world.nodes[name].core.replica_set.custody, "_collect", lambda *_, **__: False)  # noqa: B010

    def remove_cause(self, number: int) -> None:
        """Stop the command with this number from halting replicas."""
        self.world.halts[number] = Halt(frozenset(), crashes=False)

    # -- shards ------------------------------------------------------------------------------------------------------

    async def leader(self, shard: ShardId) -> SimulatedNode:
        """Wait until a node that is not partitioned serves the shard, and return that node."""
        await until(lambda: any(each.serves for each in self._replicas(shard)))
        return self.world.nodes[next(each.node for each in self._replicas(shard) if each.serves)]

    async def elect(self, shard: ShardId, name: NodeId) -> None:
        """Transfer the leadership of a shard to the given node."""

        def transfer(core: NodeCore, now_ms: float) -> None:
            with suppress(ClusterError):
                core.replica_set.changes.transfer(shard, name, now_ms)

        while (leader := await self.leader(shard)).name != name:
            leader.ask(transfer)
            await asyncio.sleep(LOOK_S)

    async def split(self, shard: ShardId, at: int) -> ShardId:
        """Split a shard at a hash, and return the ID of the new shard."""
        while True:
            with suppress(ClusterError):
                await self.traffic.split(self._place, shard, at)
            await asyncio.sleep(2 * LOOK_S)
            shards = (await self.leader(shard)).core.routing.map.shards
            if child := next((each.shard for each in shards if each.start == at), None):
                await self.leader(child)
                return child

    async def begin_split(self, shard: ShardId, at: int) -> None:
        """Split a shard at a hash, and return once its leader has applied the split. The new shard may have no leader yet."""
        while (await self.leader(shard)).core.replicas[shard].cache.interval[1] > at:
            with suppress(ClusterError):
                await self.traffic.split(self._place, shard, at)
            await asyncio.sleep(2 * LOOK_S)

    async def move(self, shard: ShardId, leaving: NodeId, joining: NodeId) -> None:
        """Move a shard's replica from one node to another."""
        while leaving in dict((await self.leader(shard)).core.replicas[shard].raft.configuration.places).values():
            with suppress(ClusterError):
                await self.traffic.move(self._place, shard, leaving, joining)
            await asyncio.sleep(LOOK_S)

    async def give_up(self, shard: ShardId, *names: NodeId) -> None:
        """Wait until these nodes have retired their replicas of a shard, and destroy the copies as an operator would."""
        for node in [self.world.nodes[name] for name in names]:
            await until(lambda node=node: shard not in node.core.replicas)  # type: ignore[misc]
            RetiredCopies(self.world).give_up_on(node, shard)

    async def add_voter(self, shard: ShardId, name: NodeId) -> None:
        """Give a shard a voter on this node, and return once the leader's shard map shows it."""

        def step(core: NodeCore, now_ms: float) -> None:
            with suppress(ClusterError):
                core.replica_set.changes.move_step(shard, None, name, now_ms)

        while (leader := await self.leader(shard)).core.routing.map.shard(shard).replica_on(name) is None:
            leader.ask(step)
            await asyncio.sleep(LOOK_S)

    async def move_unreported(self, shard: ShardId, moves: Mapping[NodeId, NodeId]) -> None:
        """Move replicas between nodes, and return before the leader has reported any of the moves to the system shard."""
        reporters = [node.core.replica_set.placement.map_sync for node in self.world.machines.existing]
        for each in reporters:
            setattr(each, "look_at", lambda *_: False)  # noqa: B010
        for leaving, joining in moves.items():
            command = self.world.loop.begin(self.move(shard, leaving, joining))
            while shard in self.world.nodes[leaving].core.replicas:  # noqa: ASYNC110
                await asyncio.sleep(LOOK_S)
            command.cancel()  # the move would wait for the shard map to be updated
        for each in reporters:
            delattr(each, "look_at")

    async def demote_followers(self, shard: ShardId, spared: NodeId | None = None) -> None:
        """Demote all followers of a shard to learners, except the one on the node `spared`."""

        def demote(core: NodeCore, now_ms: float) -> None:
            replica = core.replicas[shard]
            places = sorted(replica.raft.configuration.places)
            voters = tuple([each for each, node in places if node in (core.node, spared)])
            others = tuple([each for each, _ in places if each not in voters])
            with suppress(ClusterError):
                core.replica_set.changes.change(shard, replica.raft.configured_index, voters, others, (), now_ms)

        wanted = 1 if spared is None else 2
        while any(len(voters_of(each.raft.committed_configuration)) > wanted for each in self._replicas(shard)):
            (await self.leader(shard)).ask(demote)
            await asyncio.sleep(LOOK_S)

    def silence(self, shard: ShardId, name: NodeId) -> None:
        """Make a replica stop voting until its node restarts."""
        self.world.nodes[name].ask(lambda core, now_ms: silence(core, shard, now_ms))

    def lose_log(self, shard: ShardId, name: NodeId) -> None:
        """Make a node take down a replica as if its log were lost. The entries stay readable."""

        def lose(core: NodeCore, now_ms: float) -> None:
            replica = core.replicas[shard]
            replica.note_health(HealthEvent.LOG_LOST, "asked for by the simulation")
            core.replica_changed(replica, now_ms)

        self.world.nodes[name].ask(lose)

    def corrupt(self, shard: ShardId, name: NodeId) -> None:
        """Make a replica report a corrupt checkpoint. Its data stays readable."""

        def report(core: NodeCore, now_ms: float) -> None:
            replica = core.replicas[shard]
            replica.found_unreadable("asked for by the simulation", core._turn)
            core.replica_changed(replica, now_ms)

        self.world.nodes[name].ask(report)

    def break_code(self, shard: ShardId, name: NodeId) -> None:
        """Halt a replica until its node restarts, as if it could not load the code of its documents."""

        def halt(core: NodeCore, now_ms: float) -> None:
            replica = core.replicas[shard]
            replica._halt(ApplyHalted("the code cannot be loaded (asked for by the simulation)"), core._turn)
            core.replica_changed(replica, now_ms)

        node = self.world.nodes[name]
        sync, broken = node.core.metadata_sync, node.core.replicas[shard]
        tell_parts = sync._tell_parts

        def stay_halted(shard_map: ShardMap | None) -> None:
            """Keep new metadata from ending the halt: the replica would retry, and its code does load."""
            health = broken.health
            tell_parts(shard_map)
            if health.halted:
                broken.health = health

        setattr(sync, "_tell_parts", stay_halted)  # noqa: B010
        node.ask(halt)

    def _replicas(self, shard: ShardId) -> list[ShardReplica]:
        nodes = [node for node in self.world.machines.existing if node.up and node.name not in self.traffic.avoided]
        return [node.core.replicas[shard] for node in nodes if shard in node.core.replicas]

    @property
    def _place(self) -> NodeRoute:
        machines = self.world.machines
        places = zip(machines.existing, machines.routes, strict=True)
        return next(place for node, place in places if node.name not in self.traffic.avoided)

    # -- machines ----------------------------------------------------------------------------------------------------

    def partition(self, name: NodeId) -> None:
        """Partition a node from its peers and from the clients, until the next call of `destroy`."""
        self.world.note("partition", name, "")
        self.traffic.avoided.add(name)
        for link in links_of(name, self.world.names):
            self.world.network.cut(link, SILENCE_MS)
            self.world.network.break_off(self.world.network.links[link])

    def destroy(self, *names: NodeId) -> None:
        """Destroy these machines, and heal all partitions."""
        world = self.world
        world.machines.destroy([world.nodes[name] for name in names])
        for name in names:
            for link in links_of(name, world.names):
                world.network.break_off(world.network.links[link])
        self.end_partitions()

    def end_partitions(self) -> None:
        """Heal all partitions."""
        for name in sorted(self.traffic.avoided):
            for link in links_of(name, self.world.names):
                self.world.network.mend(link)
        self.traffic.avoided.clear()

    def destroy_all(self) -> None:
        """Destroy the cluster, and resume uploads for the machines on which it will be restored."""
        self.destroy(*[node.name for node in self.world.machines.existing])
        self.resume_uploads(*[name for name in self.world.names if name not in self.world.machines.destroyed])
        self.world.marks["clusters_lost"] += 1

    def restart(self, *names: NodeId) -> None:
        """Restart the processes of these nodes."""
        for name in names:
            self.world.nodes[name].kill(1.0)
            self.world.nodes[name].restart()

    # -- the archive and the operator --------------------------------------------------------------------------------

    def stall_uploads(self, *names: NodeId, prefix: str = "") -> None:
        """Make uploads with this prefix, and no others, hang on these nodes.

        Failing them instead would add a random backoff.
        """
        self.world.stores.stalled.update(dict.fromkeys(names, prefix))

    def resume_uploads(self, *names: NodeId) -> None:
        """Resume all uploads on these nodes."""
        for name in names:
            self.world.stores.stalled.pop(name, None)

    async def cut_log(self, shard: ShardId) -> None:
        """Write until the leader truncates unarchived entries. This requires a small backlog limit and stalled uploads."""
        keys = [self.key_in(shard)]
        await self.write(keys)
        await self.ship()  # so that the stalled upload contains none of the following entries
        stalled = (await self.leader(shard)).core.replicas[shard].applied
        await self.write(keys, times=BACKLOG_COMMANDS)
        await self.housekeep()
        # The seed decides how many entries a log retains, and how often it is truncated.
        while (await self.leader(shard)).core.replicas[shard].raft.snapshot.index <= stalled:
            await self.write(keys)
        self.world.archives.has_gap = True  # `moot status` reports it, even if the operator is not looking yet

    async def housekeep(self) -> None:
        """Wait for the nodes' housekeeping, which truncates logs that exceed the archive's backlog limit and starts bases."""
        await asyncio.sleep(HOUSEKEEPING_S)

    def archived_logs(self, name: NodeId) -> list[str]:
        """Return the paths of the log objects that a node has uploaded, oldest first."""
        parsed = {path: parse_log_name(path.partition("/")[2]) for path in self.world.stores.bucket.objects}
        return [path for path, log in parsed.items() if log is not None and log.node == name]

    async def ship(self) -> None:
        """Wait until the nodes that can reach the object store have uploaded all committed entries."""
        archive = self.world.scenario.archive
        assert archive is not None, "the episode has an archive"
        await asyncio.sleep(2 * archive.config.every_ms / 1000 + UPLOAD_S)

    async def complete_archive(self) -> None:
        """Wait until `moot status` reports the archive as complete."""
        await self.let_operator_work(lambda: self.world.archives.was_complete)

    async def isolate(self, shard: ShardId, *, on: NodeId) -> None:
        """Make the operator isolate the command that halted the replica on node `on`. Partitioned nodes are not contacted."""
        replica = self.world.nodes[on].core.replicas[shard]
        command = map(str, (shard, replica.next_index, replica.health.suspected_offset))
        isolate = partial(self._operator.isolate, *command, avoided=self.traffic.avoided)
        while replica.health.halted:
            with suppress(ClusterError):
                await isolate()
            await asyncio.sleep(RETRY_S)
        await self.leader(shard)

    def use_archive(self) -> None:
        """Make the operator pass `--archive` to later recoveries."""
        self._operator._lacks_copies = True

    async def recover(self) -> None:
        """Wait until the operator has recovered the shards that lost their quorum."""
        before = self.world.marks["recoveries"]
        await self.let_operator_work(lambda: self.world.marks["recoveries"] > before)

    async def try_recovery(self, *lost: NodeId, only: Iterable[ShardId] = ()) -> ClusterError | None:
        """Run `moot shards recover` without consulting `moot status`. Return the error if the command fails."""
        while True:
            try:
                await self._operator.recover(",".join(lost), frozenset(only))
            except (NodeAlive, Interrupted, RecoveryInterrupted):
                await asyncio.sleep(RETRY_S)
            except ClusterError as error:
                self.world.note("operator", "fails", f"{type(error).__name__}: {error}")
                return error
            else:
                return None

    async def dry_run(self, *lost: NodeId, only: frozenset[ShardId], archive: bool = False) -> RecoveryPlan:
        """Return the plan of `moot shards recover --dry-run`, with or without `--archive`."""
        open_archive = (lambda cluster: self.world.stores.archive_of(bytes.fromhex(cluster))) if archive else None
        while True:
            with suppress(NodeAlive):
                return await Recovery(self.world.machines.routes, frozenset(lost), only, open_archive).plan()
            await asyncio.sleep(RETRY_S)

    async def force_recovery(self, *lost: NodeId) -> None:
        """Run `moot shards recover`, and follow the advice in its error message if it fails. Then heal all partitions."""
        await self._operator.recover_anyway(",".join(lost))
        self.end_partitions()

    async def interrupt_recovery(self, shard: ShardId, *lost: NodeId) -> None:
        """Run `moot shards recover`, and interrupt it as soon as this shard has started its new timeline."""
        command = self.world.loop.begin(self.try_recovery(*lost))
        await until(lambda: any(each.raft.configuration.lineage.forks for each in self._replicas(shard)))
        command.cancel()

    async def let_operator_work(self, done: Callable[[], bool]) -> None:
        """Let the operator follow `moot status` until `done` returns true."""
        self._operator.present = True
        await until(done)
        self._operator.present = False
