"""The gateways that a client knows, and the choice of the next one to use.

A gateway that cannot reach a document's leader lists gateways that can, starting with those that reach all nodes. The client
moves its whole session to one of them, and avoids the previous gateway for a period that grows each time. If no single gateway
can serve all of its documents, the client stays with each for longer and longer, so every document is served part of the time.

When a session opens, the client also learns the gateways of other nodes. These are spares, tried only after all others have
failed. They may be unreachable behind a load balancer or NAT, so the configured addresses always come first.

Invariant: configured addresses are never dropped, and the number of learned addresses is bounded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

LEARNT_MAX = 16

# How long the client avoids a gateway that could not serve it. The period doubles, with jitter.
AVOID_MIN_MS = 1_000
AVOID_MAX_MS = 10_000


# The interval between attempts to move to the same leader. It doubles, because the leader may never be reachable.
APPROACH_MIN_MS = 2_000
APPROACH_MAX_MS = 600_000


class Gateways:
    """The list of gateways that a client can connect to, in order of preference.

    given: the addresses that the application configured.
    jitter: returns random numbers, uniform in [0, 1).
    """

    __slots__ = ("_approached", "_avoided", "_given", "_jitter", "_order", "_spare")

    def __init__(self, given: Sequence[str], jitter: Callable[[], float]) -> None:
        assert given, "at least one address is required"
        self._given = tuple(given)
        self._order = list(given)
        self._spare: tuple[str, ...] = ()
        self._jitter = jitter
        self._avoided: dict[str, tuple[float, int]] = {}
        """For each avoided gateway: the end of the period, and the number of consecutive failures."""
        self._approached = ("", 0.0, 0)
        """The leader that the client last tried to move to, when it did, and the interval until the next attempt."""

    def __len__(self) -> int:
        return len(self._order)

    def __str__(self) -> str:
        return ", ".join(self._order)

    @property
    def next_given(self) -> list[str]:
        """The configured addresses, in the order in which they will be tried."""
        return [address for address in self._order if address in self._given]

    def take(self) -> str:
        """Return the address for the next connection, in round-robin order."""
        address = self._order.pop(0)
        self._order.append(address)
        return address

    def learn(self, others: Iterable[str]) -> None:
        """Replace the spare gateways."""
        self._spare = tuple(others)[:LEARNT_MAX]

    def spare(self, now_ms: float) -> list[str]:
        """The spare gateways that may be tried now."""
        return self.open_to([address for address in self._spare if address not in self._order], "", now_ms)

    def is_given(self, address: str) -> bool:
        """Whether the application configured this address."""
        return address in self._given

    def forget(self, address: str) -> None:
        """Drop a learned address that does not belong to this cluster."""
        assert address not in self._given
        self._spare = tuple(each for each in self._spare if each != address)
        if address in self._order:
            self._order.remove(address)

    def open_to(self, named: Iterable[str], here: str, now_ms: float) -> list[str]:
        """The `named` gateways that the client may move to now, best first. If there are none, the client stays at `here`."""
        return [address for address in named if address != here and self._avoided.get(address, (now_ms, 0))[0] <= now_ms]

    def avoid(self, address: str, now_ms: float) -> None:
        """Avoid a gateway that could not serve the client or could not be reached."""
        until_ms, times = self._avoided.pop(address, (now_ms, 0))
        if now_ms - until_ms > AVOID_MAX_MS:
            times = 0
        length_ms = min(AVOID_MIN_MS << times, AVOID_MAX_MS) * (0.5 + self._jitter())
        self._avoided[address] = (now_ms + length_ms, min(times + 1, 16))
        if len(self._avoided) > LEARNT_MAX + len(self._given):
            del self._avoided[next(iter(self._avoided))]

    def approach(self, leader: str, here: str, now_ms: float) -> bool:
        """Return whether to try moving from `here` to a leader's gateway now, and if so, record the attempt."""
        last, at_ms, interval_ms = self._approached
        if (leader == last and now_ms < at_ms + interval_ms) or not self.open_to([leader], here, now_ms):
            return False
        self._approached = (leader, now_ms, min(2 * interval_ms, APPROACH_MAX_MS) if leader == last else APPROACH_MIN_MS)
        return True

    def prefer(self, address: str) -> None:
        """Use this address next."""
        if address in self._order:
            self._order.remove(address)
        elif len(self._order) >= LEARNT_MAX + len(self._given):
            self._order.remove(next(known for known in reversed(self._order) if known not in self._given))
        self._order.insert(0, address)
