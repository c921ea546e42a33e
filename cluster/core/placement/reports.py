"""Reports to the placement controller which shards this node leads, and which nodes it does not hear.

A shard is checked when its leader or configuration may have changed. Only shards in the middle of a change (a learner catches
up, a joint configuration is left) are checked before every report. A report on thousands of shards is made in slices of time.
Reports have versions. Each one contains everything that changed since the version that the controller confirmed last, and is
repeated until it is confirmed.

Invariant: a controller that confirmed a version knows all of it. One that confirmed none gets a complete report.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cluster.core.context import CoreContext
from cluster.core.placement.confchange import ConfigurationChanges, status_of
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.placement.move import CATCH_UP_ENTRIES
from cluster.shard.messages.placement import ReportItem, ShardState, Weight

IDLE_REPORT_MS = 10_000.0
"""A node without news reports that after this time. If the controller missed an earlier report, it then asks for all."""

RESEND_MS = 2_000.0
"""A report that was not confirmed is sent again after this time."""

NOTHING_SENT = (0, float("-inf"))


class PlacementReporter:
    """leader: the node that leads a shard, as far as this node knows. send: sends a report to the controller's node, which may
    be this one. weigh: what to report about the size and load of a shard.
    """

    def __init__(
        self,
        context: CoreContext,
        changes: ConfigurationChanges,
        leader: Callable[[ShardId], NodeId | None],
        send: Callable[[NodeId, ReportItem, float], None],
        weigh: Callable[[ShardId], Weight | None],
    ) -> None:
        self._peers = context.peers
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._changes = changes
        self._leader = leader
        self._send = send
        self._weigh = weigh
        self._dirty: dict[ShardId, None] = {}
        self._watching: dict[ShardId, None] = {}
        """Shards that are led here and in the middle of a change."""
        self._known: dict[ShardId, int] = {}
        """For each shard that is led here, a digest of its state when it was last checked."""
        self._pending: dict[ShardId, int] = {}
        """Shards whose newest state the controller may not know, with the version that has this state."""
        self._unheard: dict[NodeId, float] = {}
        """The nodes that this node does not hear, and since when."""
        self._reported_unheard: frozenset[NodeId] = frozenset()
        self._controller: NodeId | None = None
        self._version = 1
        self._confirmed = 0
        """The newest version that the controller confirmed; 0 if it needs a complete report."""
        self._sent = NOTHING_SENT
        """The version of the last report, and when it was sent."""

    def look_at(self, shard: ShardId) -> None:
        """Check a shard before the next report: its leader, configuration or weight may have changed."""
        self._dirty[shard] = None

    def watch(self, shard: ShardId) -> None:
        """A shard is about to change: check it before every report until the change is done."""
        self._watching[shard] = None

    def on_confirmed(self, controller: NodeId, version: int) -> None:
        """The controller confirms a version, or asks for a complete report with version 0."""
        if controller != self._controller:
            return
        self._confirmed = version if version <= self._version else 0
        if self._confirmed:
            self._pending = {shard: at for shard, at in self._pending.items() if at > version}
        else:
            self._sent = NOTHING_SENT

    def report(self, now_ms: float) -> Iterator[None]:
        """Send a report if there is news, or if one is due. Begun about once a second. Pauses after each shard."""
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
            led, lost = [], []
            # A report has the state of this moment. If a passing state were reported without a check, its end would not be
            # news, and the controller would keep it.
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
            self._send(controller, ReportItem(base, self._version, led, lost, silences), now_ms)

    def _find_unheard(self, now_ms: float) -> Iterator[None]:
        for node in self._peers:
            if not self._liveness.acknowledges(node):
                self._unheard.setdefault(node, now_ms)
            elif self._unheard.pop(node, None) is not None:
                # Its replicas catch up now. That changes a shard's state without any event at this node.
                for shard in list(self._known):
                    replica = self._replicas.get(shard)
                    if replica is not None and replica.members.replica_on(node) is not None:
                        self._watching[shard] = None
                    yield
        for node in self._unheard.keys() - self._peers:
            del self._unheard[node]

    def _check(self, shard: ShardId, now_ms: float) -> ShardState | None:
        """Look for news of a shard. Returns its state; None if it is not led here."""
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
            held=self._changes.held(shard, now_ms),
            weight=self._weigh(shard),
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
        digest = hash((state.term, status.index, status.committed, len(status.outgoing), state.held, behind, state.weight))
        if self._known.get(shard) != digest:
            self._known[shard] = digest
            self._version += 1
            self._pending[shard] = self._version
        return state
