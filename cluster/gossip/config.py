"""Gossip settings, and the values derived from the cluster size."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from cluster.errors import ConfigurationInvalid

MEMBERS_MAX: Final = 16_384
"""The capacity of the member table, including dead members. When it is full, a new member evicts the one that has been dead the
longest, or is rejected.
"""
REMOVED_MAX: Final = 65_536
"""The maximum number of removed node IDs that stay fenced. Beyond it, the oldest are forgotten."""
PACKET_BYTES_MAX: Final = 1400
"""Keeps a datagram within one Ethernet frame. If it were fragmented, losing one fragment would lose the whole datagram."""
SMALL_MEMBERS_MAX: Final = 5
"""Up to this size a cluster is small: every member is probed in every period, and a death requires two accusers."""
SMALL_MEMBERS_LEAVE: Final = 8
"""The size at which a cluster stops being small. The hysteresis keeps one flapping member from repeatedly switching the mode of
all nodes.
"""


@dataclass(frozen=True, slots=True)
class GossipConfig:
    """The timing parameters and limits of gossip. Probes of distant members are stretched (`stretch_probe`).

    probe_interval_ms: SWIM's protocol period. All detection times are multiples of it.
    probe_interval_ms_heard: the probe interval for a member that is in continuous contact over the Raft connections. It applies
        only while the member is not suspected and this node is healthy.
    probe_timeout_ms: the ack timeout of a direct ping. At most half the protocol period, because indirect pings need the rest.
    indirect_probes: the number of other members (helpers) that are asked to ping on this node's behalf (k in the SWIM paper).
    suspicion_multiplier, suspicion_multiplier_max: the minimum suspicion timeout is `suspicion_multiplier` * max(1, log10 n)
        periods in a cluster of n members. With a single accuser (a node whose own probe failed), the timeout is
        `suspicion_multiplier_max` times that minimum. The default minimum is two seconds in a small cluster, so a process that
        pauses for that long can still refute the suspicion.
    confirmations: the number of additional accusers that reduce the suspicion timeout to its minimum.
    gossip_interval_ms, gossip_fanout: how often updates are sent independently of probes, and to how many members.
    transmit_multiplier: in a cluster of n members, each node sends an update `transmit_multiplier` * ceil(log10(n + 1)) times.
        In small clusters, it may send the update more often.
    sync_interval_ms: the interval of anti-entropy with a random member. In clusters of more than 32 members, the interval grows
        with the cluster's size.
    reconnect_interval_ms, reconnect_interval_ms_max: the backoff between attempts to reach a dead member or a missing seed.
        These attempts let the cluster recover from a partition without an operator. The backoff starts at a fraction of
        `reconnect_interval_ms` and doubles up to the maximum.
    accusation_interval_ms: if a member that this node considers dead sends a packet, this node informs the member of its death.
        This is the minimum interval between such notices.
    dead_retention_ms: how long this node remembers a dead member and tries to reach it. For the first half of that time, it
        also shares the member's record with other nodes.
    """

    probe_interval_ms: int = 400
    probe_interval_ms_heard: int = 2_000
    probe_timeout_ms: int = 160
    indirect_probes: int = 3
    suspicion_multiplier: int = 5
    suspicion_multiplier_max: int = 6
    confirmations: int = 2
    gossip_interval_ms: int = 100
    gossip_fanout: int = 3
    transmit_multiplier: int = 4
    sync_interval_ms: int = 30_000
    reconnect_interval_ms: int = 5_000
    reconnect_interval_ms_max: int = 20_000
    accusation_interval_ms: int = 1_000
    dead_retention_ms: int = 24 * 3600 * 1000

    def __post_init__(self) -> None:
        """Raise ConfigurationInvalid if a value is out of range."""
        for name in self.__slots__:
            if getattr(self, name) < (0 if name in {"indirect_probes", "confirmations"} else 1):
                raise ConfigurationInvalid(f"gossip.{name} must be positive, not {getattr(self, name)}")
        if self.probe_timeout_ms * 2 > self.probe_interval_ms:
            raise ConfigurationInvalid("gossip.probe_timeout_ms must be at most half of gossip.probe_interval_ms")

    def probe_timeout_at_rtt_ms(self, rtt_high_ms: float | None) -> int:
        """Return the ack timeout for a member whose round-trip time rarely exceeds `rtt_high_ms` (None if unknown).

        The timeout is clamped between half the default timeout, for nearby members, and half the period, for distant ones.
        """
        if rtt_high_ms is None:
            return self.probe_timeout_ms
        return int(min(self.probe_interval_ms // 2, max(self.probe_timeout_ms // 2, rtt_high_ms * 2)))

    def stretch_probe(self, timeout_ms: int, interval_ms: int, rtt_ms: float) -> tuple[int, int]:
        """Return the ack timeout and the duration of a probe, lengthened if the member is too distant for the given ones.

        The indirect phase needs a round trip to the helper, one from there to the member, and a margin for each. A round trip
        above the period counts as one period, so that a slow member cannot postpone its detection without limit.
        """
        rtt_ms = min(rtt_ms, self.probe_interval_ms)
        timeout_ms = max(timeout_ms, int(1.5 * rtt_ms))
        return timeout_ms, max(interval_ms, timeout_ms + int(4 * rtt_ms))

    @staticmethod
    def helper_timeout_ms(interval_ms: int, timeout_ms: int, rtt_high_ms: float) -> int:
        """Return a helper's ack timeout, such that its nack arrives within the period (docs/internals/gossip.md, trap 1)."""
        return max(1, int(min(0.8 * timeout_ms, interval_ms - timeout_ms - 2 * rtt_high_ms)))

    @property
    def early_ms(self) -> int:
        """How early a protocol period may start if the process is already awake."""
        return self.probe_interval_ms // 5

    def suspicion_min_ms(self, members: int) -> int:
        scale = max(1.0, math.log10(max(1, members)))
        return int(self.suspicion_multiplier * scale * self.probe_interval_ms)

    def suspicion_max_ms(self, members: int) -> int:
        return self.suspicion_min_ms(members) * self.suspicion_multiplier_max

    def confirmations_expected(self, members: int) -> int:
        """Return how many confirmations to expect: 0 below four members, where at most one other node could confirm."""
        return min(self.confirmations, members - 2) if members >= 4 else 0

    def transmits_max(self, members: int) -> int:
        spread = self.transmit_multiplier * math.ceil(math.log10(members + 1))
        return max(spread, min(members - 1, 2 * self.transmit_multiplier))

    def sync_interval_scaled_ms(self, members: int) -> int:
        return self.sync_interval_ms * (1 if members <= 32 else math.ceil(math.log2(members) - 5) + 1)


class Profile:
    """The mode of the failure detector: whether the cluster counts as small. The mode switches with hysteresis.

    In a small cluster, every member is probed in every period, and a member is declared dead only if the probes of two nodes
    have failed.
    """

    __slots__ = ("small",)

    def __init__(self) -> None:
        self.small = True

    def adapt(self, members: int) -> None:
        if members <= SMALL_MEMBERS_MAX:
            self.small = True
        elif members >= SMALL_MEMBERS_LEAVE:
            self.small = False

    def probes_per_period(self, members: int) -> int:
        return members - 1 if self.small else 1
