"""Reports the shards that this node leads, and the nodes that it cannot reach, to the placement controller.

A shard is checked when its leader or configuration may have changed. Only shards in the middle of a change, such as a learner
catching up or a joint configuration, are checked before every report. A large report is built in time slices. Reports are
versioned: each contains all changes since the last version that the controller confirmed, and is resent until it is confirmed.

Invariant: a controller that has confirmed a version has its full state. A controller that has confirmed none gets a full
report.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.placement.confchange import ConfigurationChanges, status_of
from cluster.shard.messages.placement import Callers, ReportItem, RoundTrips, ShardState, Weight
from cluster.shard.placement.move import CATCH_UP_ENTRIES

IDLE_REPORT_MS = 10_000.0
"""The interval between reports when nothing changes. A controller that missed an earlier report then requests a full one."""

RESEND_MS = 2_000.0
"""The timeout after which an unconfirmed report is resent."""

NOTHING_SENT = (0, float("-inf"))


class PlacementReporter:
    """Sends this node's incremental reports to the placement controller.

    The reports cover the shards that this node leads and the peers that this node cannot reach.

    leader: returns a shard's leader, as far as this node knows.
    send: sends a report to the controller's node, which may be this one.
    weigh: returns the size and load to report for a shard.
    callers: returns the callers to report for a shard.
    """

    def __init__(
        self,
        context: CoreContext,
        changes: ConfigurationChanges,
        leader: Callable[[ShardId], NodeId | None],
        send: Callable[[NodeId, ReportItem, float], None],
        weigh: Callable[[ShardId], Weight | None],
        callers: Callable[[ShardId], Callers],
    ) -> None:
        self._peers = context.peers
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._changes = changes
        self._leader = leader
        self._send = send
        self._weigh = weigh
        self._callers = callers

        self._dirty: dict[ShardId, None] = {}
        self._watching: dict[ShardId, None] = {}
        """The locally led shards that are in the middle of a change."""
        self._known: dict[ShardId, int] = {}
        """For each locally led shard, a digest of its state at the last check."""
        self._pending: dict[ShardId, int] = {}
        """Shards whose latest state the controller may not have, each with the report version that introduced that state."""

        self._unheard: dict[NodeId, float] = {}
        """The nodes that this node cannot reach, each with the time since when."""
        self._reported_unheard: frozenset[NodeId] = frozenset()
        self._round_trips: RoundTrips = ()
        self._controller: NodeId | None = None
        self._version = 1
        self._confirmed = 0
        """The latest version that the controller confirmed, or 0 if it needs a full report."""
        self._sent = NOTHING_SENT
        """The version of the last report, and when it was sent."""

    def look_at(self, shard: ShardId) -> None:
        """Mark a shard to be checked before the next report, because its leader, configuration or weight may have changed."""
        self._dirty[shard] = None

    def watch(self, shard: ShardId) -> None:
        """Check a shard before every report until its upcoming change is complete."""
        self._watching[shard] = None

    def set_round_trips(self, round_trips: RoundTrips) -> None:
        """Set the round trips that every report contains. A change is reported like that of a shard."""
        if round_trips != self._round_trips:
            self._round_trips = round_trips
            self._version += 1

    def on_confirmed(self, controller: NodeId, version: int) -> None:
        """Handle the controller's confirmation of a version. Version 0 requests a full report."""
        if controller != self._controller:
            return
        self._confirmed = version if version <= self._version else 0
        if self._confirmed:
            self._pending = {shard: at for shard, at in self._pending.items() if at > version}
        else:
            self._sent = NOTHING_SENT

    def report(self, now_ms: float) -> Iterator[None]:
        """Send a report if something has changed or one is due. Runs about once per second, and yields after each shard."""
        yield from self._find_unheard(now_ms)
        unchecked = {**self._dirty, **self._watching}
        self._dirty = {}
        for shard in unchecked:
            self._check(shard, now_ms)
            yield
        controller = self._leader(SYSTEM_SHARD)
        if controller is None:
            return
        if controller != self._controller:
            self._controller = controller
            self._confirmed = 0
            self._sent = NOTHING_SENT
        sent, sent_ms = self._sent
        unheard = dict(self._unheard)
        news = self._version > sent or unheard.keys() != self._reported_unheard
        unconfirmed = self._confirmed < sent and now_ms - sent_ms >= RESEND_MS
        if news or unconfirmed or now_ms - sent_ms >= IDLE_REPORT_MS:
            base = self._confirmed
            led = []
            lost = []
            # Recheck each shard as it is reported. If a transient state were sent without updating its digest, the end of that
            # state would not count as a change, and the controller would keep it.
            for shard in list(self._pending if base else self._known):
                state = self._check(shard, now_ms)
                if state is not None:
                    led.append(state)
                else:
                    lost.append(shard)
                yield
            self._reported_unheard = frozenset(unheard)
            self._sent = (self._version, now_ms)
            silences = [(node, int(now_ms - since_ms)) for node, since_ms in unheard.items()]
            self._send(controller, ReportItem(base, self._version, led, lost, silences, self._round_trips), now_ms)

    def _find_unheard(self, now_ms: float) -> Iterator[None]:
        for node in self._peers:
            if not self._liveness.acknowledges(node):
                self._unheard.setdefault(node, now_ms)
            elif self._unheard.pop(node, None) is not None:
                # The node's replicas will now catch up, which changes their shards' state without any local event.
                for shard in list(self._known):
                    replica = self._replicas.get(shard)
                    if replica is not None and replica.members.replica_on(node) is not None:
                        self._watching[shard] = None
                    yield
        for node in self._unheard.keys() - self._peers:
            del self._unheard[node]

    def _check(self, shard: ShardId, now_ms: float) -> ShardState | None:
        """Check a shard for changes. Returns its state, or None if this node does not lead it."""
        replica = self._replicas.get(shard)
        if replica is None or not replica.serves:
            self._watching.pop(shard, None)
            if self._known.pop(shard, None) is not None:
                self._version += 1
                self._pending[shard] = self._version
            return None

        status = status_of(replica)
        state = ShardState(
            shard=shard,
            term=replica.raft.term,
            index=status.index,
            committed=status.committed,
            voters=status.voters,
            learners=status.learners,
            outgoing=status.outgoing,
            highest=status.highest,
            places=replica.raft.configuration.places,
            lags=tuple([member.lag for member in status.members]),
            last_index=status.last_index,
            held=self._changes.hold_reason(shard, now_ms),
            weight=self._weigh(shard),
            callers=self._callers(shard),
        )

        behind = tuple(
            [
                (member.replica, member.lag if member.replica in status.learners else CATCH_UP_ENTRIES)
                for member in status.members
                if member.lag > (0 if member.replica in status.learners else CATCH_UP_ENTRIES)
            ]
        )
        catches_up = any(member.lag and member.node not in self._unheard for member in status.members) and bool(behind)
        changing = bool(status.learners or status.outgoing or state.held or not status.committed or catches_up)
        if changing or status.transferring_to is not None:
            self._watching[shard] = None
        else:
            self._watching.pop(shard, None)

        measured = (state.weight, state.callers)
        digest = hash((state.term, status.index, status.committed, len(status.outgoing), state.held, behind, measured))
        if self._known.get(shard) != digest:
            self._known[shard] = digest
            self._version += 1
            self._pending[shard] = self._version
        return state
