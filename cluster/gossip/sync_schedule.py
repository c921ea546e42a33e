"""The anti-entropy schedule: a node syncs after joining, after changes, periodically, and with missing nodes.

Dead members and missing seeds are retried for as long as they are remembered. Otherwise the two sides of a long partition would
stay apart until a restart. They are retried one at a time with exponential backoff, so the cost is low.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from cluster.gossip.config import GossipConfig
from cluster.gossip.effects import Endpoint, MemberChange
from cluster.gossip.member import accusation
from cluster.gossip.members import Members
from cluster.gossip.messages import State
from cluster.gossip.outbox import Outbox
from cluster.gossip.probe import endpoint_of
from cluster.gossip.sync import open_comparison
from cluster.ids import NodeId

if TYPE_CHECKING:
    import random

JOIN_RETRY_FIRST_MS: Final = 250
SYNCS_AFTER_CHANGE: Final = 5
"""After a membership change, the sync interval drops by a factor of 2^this and then doubles back. In a small cluster, an update
may reach its transmit limit before all nodes have discovered each other.
"""
HEAL_INTERVAL_MS: Final = 1_000
"""The minimum interval between immediate syncs with returning members, of which there may be hundreds after a partition."""

DOUBLINGS_TO_INTERVAL: Final = 4
"""The backoff starts at the reconnect interval / 2^this. Nodes that start together may first form separate groups, which should
merge quickly.
"""


class Reconnects:
    """The backoff state for reconnecting to dead members and missing seeds.

    It tracks only the targets that were passed to the last call of `take`.
    """

    __slots__ = ("_config", "_tries")

    def __init__(self, config: GossipConfig) -> None:
        self._config = config
        self._tries: dict[Endpoint, tuple[int, int]] = {}
        """For each target, the time of the next attempt and the delay after it."""

    @property
    def first_ms(self) -> int:
        return max(1, self._config.reconnect_interval_ms >> DOUBLINGS_TO_INTERVAL)

    def take(self, targets: Iterable[Endpoint], now_ms: int) -> Endpoint | None:
        """Return the most overdue target, or None if none is due."""
        self._tries = {target: self._tries.get(target, (now_ms, self.first_ms)) for target in targets}
        if not self._tries:
            return None
        target = min(self._tries, key=lambda each: self._tries[each][0])
        due_ms, wait_ms = self._tries[target]
        if due_ms > now_ms:
            return None
        self._tries[target] = (now_ms + wait_ms, min(2 * wait_ms, self._config.reconnect_interval_ms_max))
        return target

    def wait_ms(self, now_ms: int) -> int:
        """Return the time until the next attempt."""
        if not self._tries:
            return self._config.reconnect_interval_ms
        return max(self.first_ms, min(due_ms for due_ms, _ in self._tries.values()) - now_ms)


class SyncSchedule:
    """The scheduler that starts anti-entropy syncs and reconnection attempts. `deadline_ms` is when the next one is due."""

    __slots__ = (
        "_at_seed",
        "_config",
        "_doublings",
        "_heal_ms",
        "_join_retry_ms",
        "_members",
        "_outbox",
        "_random",
        "_reconnect_ms",
        "_reconnects",
        "_seeds",
        "_sync_ms",
    )

    def __init__(
        self,
        members: Members,
        outbox: Outbox,
        config: GossipConfig,
        seeds: tuple[Endpoint, ...],
        source: random.Random,
        now_ms: int,
    ) -> None:
        self._members = members
        self._outbox = outbox
        self._config = config
        self._seeds = seeds
        self._at_seed: dict[Endpoint, NodeId] = {}
        self._random = source
        self._reconnects = Reconnects(config)
        self._reconnect_ms = now_ms + self._add_jitter(self._reconnects.first_ms)
        self._sync_ms = now_ms
        self._join_retry_ms = JOIN_RETRY_FIRST_MS
        self._doublings = 0
        self._heal_ms = now_ms

    @property
    def deadline_ms(self) -> int:
        return min(self._sync_ms, self._reconnect_ms)

    def set_seeds(self, seeds: tuple[Endpoint, ...], now_ms: int) -> None:
        """Replace the seed addresses. A node that knows no live member tries one of them soon."""
        self._seeds = seeds
        self._at_seed.clear()
        if not self._members.live():
            self._join_retry_ms = JOIN_RETRY_FIRST_MS
            self._sync_ms = min(self._sync_ms, now_ms + JOIN_RETRY_FIRST_MS)

    def handle_change(self, change: MemberChange, now_ms: int) -> None:
        """Sync sooner after a member joins, dies or returns, and immediately with a member that returns."""
        before = change.before
        after = change.member.state
        if before is None or State.DEAD in (before, after):
            self._doublings = 0
            self._sync_ms = min(self._sync_ms, now_ms + self._sync_wait_ms())
        if after is State.DEAD:
            self._reconnect_ms = min(self._reconnect_ms, now_ms + self._add_jitter(self._reconnects.first_ms))
        elif before is State.DEAD and self._heal_ms <= now_ms:
            self._heal_ms = now_ms + HEAL_INTERVAL_MS
            self.compare_with((change.member.address.host, change.member.address.gossip_port))

    def tick(self, now_ms: int) -> None:
        if self._sync_ms <= now_ms:
            live = self._members.live()
            if live:
                self._join_retry_ms = JOIN_RETRY_FIRST_MS
                self._sync_ms = now_ms + self._sync_wait_ms()
                self._doublings = min(self._doublings + 1, SYNCS_AFTER_CHANGE)
                self.compare_with(endpoint_of(self._random.choice(live)))
            else:
                self._sync_ms = now_ms + self._add_jitter(self._join_retry_ms)
                self._join_retry_ms = min(self._join_retry_ms * 2, self._config.reconnect_interval_ms)
                seeds = self._absent_seeds()
                if seeds:
                    self.compare_with(self._random.choice(seeds))
        if self._reconnect_ms <= now_ms:
            self._reconnect(now_ms)
            self._reconnect_ms = now_ms + self._add_jitter(self._reconnects.wait_ms(now_ms))

    def _reconnect(self, now_ms: int) -> None:
        """Try to reach one missing node. A dead member is also sent a datagram, in case only streams to it are broken."""
        if self._members.leaving:
            return
        dead = {endpoint_of(member): member for member in self._members.dead()}
        target = self._reconnects.take([*dead, *self._absent_seeds()], now_ms)
        if target is None:
            return
        if target in dead:
            self._outbox.send(target, accusation(dead[target]))
        self.compare_with(target)

    def compare_with(self, target: Endpoint) -> None:
        """Start a sync with `target` now."""
        if not self._members.leaving:
            self._outbox.request(target, open_comparison(self._members))

    def _absent_seeds(self) -> list[Endpoint]:
        own = (self._members.own.address.host, self._members.own.address.gossip_port)
        return [seed for seed in self._seeds if seed != own and not self._is_present(seed)]

    def _is_present(self, seed: Endpoint) -> bool:
        """Whether a live member has this address. The last match is checked first to avoid a scan."""
        member = self._members.get(self._at_seed[seed]) if seed in self._at_seed else None
        if member is not None and endpoint_of(member) == seed:
            return member.state <= State.SUSPECT
        found = next((member for member in self._members.live() if endpoint_of(member) == seed), None)
        if found is not None:
            self._at_seed[seed] = found.alive.node
        return found is not None

    def _sync_wait_ms(self) -> int:
        interval_ms = self._config.sync_interval_scaled_ms(self._members.size)
        return self._add_jitter(interval_ms >> (SYNCS_AFTER_CHANGE - self._doublings))

    def _add_jitter(self, interval_ms: int) -> int:
        return max(1, int(interval_ms * self._random.uniform(0.75, 1.25)))
