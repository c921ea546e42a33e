"""Sends this node's heartbeat rounds, and runs the periodic work that is tied to them.

`cluster.node.core.heartbeats` handles the heartbeats that this node receives.
"""

from __future__ import annotations

from collections import OrderedDict

from cluster.ids import ShardId
from cluster.node.core import node_metadata
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.outbox import Outbox
from cluster.node.core.subsystems.clients import ClientSide
from cluster.node.core.subsystems.code import CodeDistribution
from cluster.node.core.subsystems.disk import DiskPressure
from cluster.node.core.subsystems.network import PeerNetwork
from cluster.node.core.subsystems.replica_set import ReplicaSet


class HeartbeatRounds:
    """The sender of heartbeat rounds: full rounds, greetings for new peers, and rounds that confirm reads."""

    def __init__(
        self,
        context: CoreContext,
        config: CoreConfig,
        outbox: Outbox,
        clients: ClientSide,
        replica_set: ReplicaSet,
        code: CodeDistribution,
        network: PeerNetwork,
        disk: DiskPressure,
    ) -> None:
        self._context = context
        self._config = config
        self._liveness = context.liveness
        self._outbox = outbox
        self._streams = clients.streams
        self._replica_set = replica_set
        self._code = code
        self._network = network
        self._heartbeats = network.heartbeats
        self._routers = network.routers
        self._disk = disk
        self._unclocked: OrderedDict[ShardId, None] = OrderedDict()
        """Shards whose timers and leaders must be rechecked because of current or recent clock skew."""

    def greet(self, now_ms: float) -> None:
        """Send a round to only the peers that lack the leader list."""
        self._heartbeats.greeting_due = False
        peers = self._context.heartbeat_peers()
        self._liveness.lacks_code = self._code.bundles.may_get_more(peers)
        self._outbox.beat(self._liveness.begin_greeting(peers + sorted(self._routers.connected), now_ms), now_ms)

    def beat_for_reads(self, now_ms: float) -> None:
        """Send a round to only the nodes that can confirm the waiting reads, unless a full round is due anyway."""
        context = self._context
        if now_ms >= self._heartbeats.due_ms or not self._liveness.list_sent:
            context.schedule.tasks_due = True  # ending a pause moves the deadline of `PeerFailures`
            self.beat(now_ms)
        else:
            members = {
                node for shard in context.schedule.reading for _, node in context.replicas[shard].raft.configuration.places
            }
            beats = self._liveness.begin_read_round(sorted((members & context.connected) - context.barred), now_ms)
            self._outbox.beat(beats, now_ms)
        context.turn.round_needed = False

    def beat(self, now_ms: float) -> None:
        """Send one heartbeat round and perform the periodic work that is tied to it."""
        context = self._context
        replica_set = self._replica_set
        self._heartbeats.due_ms = now_ms + self._config.heartbeat_ms
        self._heartbeats.greeting_due = False
        self._disk.check_stall(now_ms)

        for router in self._routers.find_expired(now_ms):
            self._network.forget_router(router)
        for node in sorted(self._outbox.resets & (context.connected | self._routers.connected)):
            context.turn.raft_now.setdefault(node, [])

        replica_set.recovery.reopen(now_ms)
        replica_set.lost_logs.mend(replica_set.recovery.is_ending)
        peers = context.heartbeat_peers()
        replica_set.lost_logs.announce(peers)
        self._code.bundles.collect(peers, now_ms, context.turn)
        self._liveness.lacks_code = self._code.bundles.may_get_more(peers)
        context.programs.note_search(pending=self._code.bundles.may_get_more(context.peers))

        urgent = context.turn.round_needed or bool(context.schedule.reading)
        pacer = context.pacer if context.pacer.enabled else None
        if pacer is not None:
            pacer.wanted.update(self._streams.take_used_nodes())
            pacer.wanted.update(self._routers.connected)  # during a pause, a router would expire and miss new metadata
            self._code.compilations.notify_new_neighbors()
        beats = self._liveness.begin_round(peers + sorted(self._routers.connected), now_ms, urgent=urgent, pacer=pacer)
        self._outbox.beat(self._network.paths.on_round(beats, now_ms), now_ms)
        context.pacer.wanted.clear()
        self._streams.leases.renew(now_ms)
        self._liveness.update_silence_due(self._config.election_timeout_ms)

        ahead_ms = context.cluster_time.to_store()
        if ahead_ms:
            node_metadata.remember_cluster_ahead(context.turn.batch, ahead_ms)
        if context.clocks.concern():
            self._unclocked.update(dict.fromkeys(context.replicas))
        if self._unclocked:
            self._compare_clocks(now_ms)

    def _compare_clocks(self, now_ms: float) -> None:
        """Recheck the timers and leaders of pending shards after clock skew, for one time slice."""
        context = self._context
        expired = context.slice()
        while self._unclocked:
            shard, _ = self._unclocked.popitem(last=False)
            replica = context.replicas.get(shard)
            if replica is not None:
                with context.work_for(replica):
                    context.clocks.resign(replica, self._liveness.acknowledges, now_ms, context.turn)
                    context.schedule.look_at(replica)
            if expired():
                return
        self._unclocked.clear()  # frees the table, which `popitem` leaves at its largest size

    def slow_documents(self, speed: float) -> None:
        """Set the rate at which document time advances while it is ahead of the wall clocks."""
        context = self._context
        for replica in context.replicas.values():
            replica.proposer.clock.slow_down(speed, context.now_ms)
        self._unclocked.update(dict.fromkeys(context.replicas))  # this changes when alarms fire
