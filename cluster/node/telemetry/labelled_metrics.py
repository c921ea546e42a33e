"""Labelled metrics: per space, shard, peer and expiring credential.

Invariants:
- A metric has at most LABELS_MAX label values, because Prometheus stores a series for each. Counters sum the rest under OTHER.
- A counter never decreases during the life of the process.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from heapq import nlargest
from typing import Final

from cluster.ids import NodeId, ShardId
from cluster.node.admin.recent_work import workers_at_work
from cluster.node.core.node_core import NodeCore
from cluster.node.transport.tcp_packets import Packets

LABELS_MAX: Final = 100
OTHER: Final = "_other"
LABELLED: Final[Mapping[str, tuple[str, str]]] = {
    "moot_space_steps_total": (
        "space",
        "Steps executed by a space's code. Includes reads on this node, and commands in the shards that this node leads.",
    ),
    "moot_space_failures_total": ("space", "Messages whose handler failed, counted on both leaders and followers."),
    "moot_space_flow_failures_total": (
        "space",
        "Times that a flow failed between two awaits and was scheduled for a retry, counted on both leaders and followers.",
    ),
    "moot_space_has_failed_commands": (
        "space",
        "1 while a space has failed commands that an operator must repeat or dismiss, in the shards that this node leads.",
    ),
    "moot_space_workers_behind_seconds": (
        "space",
        "How long a space's active workers have had a continuous backlog of asks, in the shards that this node leads.",
    ),
    "moot_space_looping_documents": (
        "space",
        "Documents that keep sending messages in a chain of 1,000 or more, in the shards that this node leads.",
    ),
    "moot_space_backing_off_documents": (
        "space",
        "Documents that this node delays because their background commands or views keep exhausting their step budget.",
    ),
    "moot_shard_commands_total": ("shard", "Commands that this node has applied, per shard."),
    "moot_shard_lag_entries": (
        "shard",
        "Replication lag of the slowest replica, in log entries, per shard that this node leads.",
    ),
    "moot_peer_silence_seconds": ("peer", "Time since the last message from a peer, excluding any pause that it announced."),
    "moot_peer_clock_ahead_seconds": ("peer", "Clock offset of a peer; positive if its clock is ahead of this node's."),
    "moot_peer_packets_total": ("peer", "TCP data packets sent to a peer (Linux only)."),
    "moot_peer_packets_resent_total": (
        "peer",
        "TCP packets retransmitted to a peer, which indicates packet loss (Linux only).",
    ),
    "moot_expiry_timestamp_seconds": ("what", "Expiry time of a certificate or of client credentials, in Unix seconds."),
}
"""The label name and help string of each metric."""

ByLabel = dict[str, float]


class BoundedCounter:
    """A labelled counter with bounded cardinality. Labels beyond the first LABELS_MAX are summed under OTHER."""

    def __init__(self) -> None:
        self.values: ByLabel = {}
        self._seen: ByLabel = {}

    def begin(self, label: str) -> None:
        """Initialize a label to 0, so that Prometheus observes its first increase."""
        if len(self.values) < LABELS_MAX:
            self.values.setdefault(label, 0.0)

    @property
    def total(self) -> float:
        """The sum over all labels."""
        return sum(self.values.values())

    def total_is(self, label: str, total: float) -> None:
        """Update a label from its source's running total. A lower total than before means that the source was reset."""
        before = self._seen.get(label, 0.0)
        if total == before:
            return
        self._seen[label] = total
        shown = label if label in self.values or len(self.values) < LABELS_MAX else OTHER
        self.values[shown] = self.values.get(shown, 0.0) + (total - before if total > before else total)


class LabelledMetrics:
    """The labelled metrics of one node.

    failures: the number of handler failures per space.
    flow_failures: the number of flow failures per space.
    expiries: returns the expiry time of each credential, in Unix seconds.
    packets: the total packet counts for each peer.
    """

    def __init__(
        self,
        core: NodeCore,
        failures: Mapping[str, int],
        flow_failures: Mapping[str, int],
        expiries: Callable[[], Mapping[str, float]],
        packets: Mapping[NodeId, Packets],
    ) -> None:
        self._core = core
        self._failures = failures
        self._flow_failures = flow_failures
        self._expiries = expiries
        self._packets = packets
        self._sent = BoundedCounter()
        self._resent = BoundedCounter()
        self._steps, self._failed, self._flows, self.commands = [BoundedCounter() for _ in range(4)]
        """`commands` counts per shard, including replicas that have left this node."""
        self.latest: Mapping[str, Mapping[str, float]] = {}
        """The values from the last `read`, by metric and label."""

    def read(self, lags: Mapping[ShardId, int], failing: Iterable[str]) -> None:
        """Refresh all values. The caller updates `commands` while it scans the replicas to compute `lags`.

        lags: the replication lag, in entries, of each shard that this node leads.
        failing: the spaces that have failed commands in those shards.
        """
        core = self._core
        for space, use in core.context.usage.spaces.items():
            self._steps.total_is(space, use.steps)
            self._failed.begin(space)
            self._flows.begin(space)
        for space, count in self._failures.items():
            self._failed.total_is(space, count)
        for space, count in self._flow_failures.items():
            self._flows.total_is(space, count)
        for peer, packets in self._packets.items():
            self._sent.total_is(peer, packets.sent)
            self._resent.begin(peer)
            self._resent.total_is(peer, packets.resent)

        backing_off = core.context.scheduler.backoffs.current(core.context.scheduler.clock())
        self.latest = {
            "moot_space_steps_total": self._steps.values,
            "moot_space_failures_total": self._failed.values,
            "moot_space_flow_failures_total": self._flows.values,
            "moot_space_has_failed_commands": self._per_space(failing),
            "moot_space_workers_behind_seconds": _highest(self._workers_behind().items()),
            "moot_space_looping_documents": self._per_space(each.document[0] for each in core.context.chains.looping()),
            "moot_space_backing_off_documents": self._per_space(each.document[0] for each in backing_off),
            "moot_shard_commands_total": self.commands.values,
            "moot_shard_lag_entries": _highest((str(shard), lag) for shard, lag in lags.items()),
            "moot_peer_silence_seconds": _highest(self._silences()),
            "moot_peer_clock_ahead_seconds": _highest(
                (peer, ms / 1000) for peer, ms in core.context.clocks.peers_ahead_ms().items()
            ),
            "moot_peer_packets_total": self._sent.values,
            "moot_peer_packets_resent_total": self._resent.values,
            "moot_expiry_timestamp_seconds": self._expiries(),
        }
        assert self.latest.keys() == LABELLED.keys(), "every metric must be both described and measured"

    def flat(self) -> dict[str, float]:
        """Return the values from the last `read`, keyed by `name{label="value"}`."""
        return {
            f'{name}{{{LABELLED[name][0]}="{value}"}}': figure
            for name, by_label in self.latest.items()
            for value, figure in by_label.items()
        }

    def _workers_behind(self) -> ByLabel:
        behind: ByLabel = dict.fromkeys(self._core.context.usage.spaces, 0.0)
        for (space, _), progress in workers_at_work(self._core, time.time() * 1000).items():
            behind[space] = max(behind.get(space, 0.0), progress.behind_ms / 1000)
        return behind

    def _per_space(self, spaces: Iterable[str]) -> ByLabel:
        return _highest((dict.fromkeys(self._core.context.usage.spaces, 0) | Counter(spaces)).items())

    def _silences(self) -> Iterator[tuple[str, float]]:
        for peer in self._core.peers:
            expected_ms = self._core.liveness.expected_ms(peer)
            if expected_ms > 0:
                yield peer, max(0.0, self._core.now_ms - expected_ms) / 1000


def _highest(values: Iterable[tuple[str, float]]) -> ByLabel:
    """Return the LABELS_MAX values with the largest magnitude."""
    return dict(nlargest(LABELS_MAX, values, key=lambda one: abs(one[1])))
