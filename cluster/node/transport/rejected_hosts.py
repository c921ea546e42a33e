"""Tracks the hosts that keep connecting to the peer port without authenticating as members, for `moot status`.

They may be the members of the cluster that this node belonged to before it lost its disk. They may also be attackers, so the
node only reports them.
"""

from __future__ import annotations

from typing import Final

HOSTS_MAX: Final = 16
PERSISTENT_S: Final = 3.0
"""A host is reported once it has tried for this long. A node redials every second, whereas a port scan moves on."""
FORGOTTEN_S: Final = 10.0


class RejectedHosts:
    """The hosts whose recent connections failed to authenticate, each with the times of its first and last attempt."""

    def __init__(self) -> None:
        self._attempts: dict[str, tuple[float, float]] = {}

    def record(self, host: str, now_s: float) -> None:
        """Record a rejected connection."""
        self._expire(now_s)
        if host in self._attempts or len(self._attempts) < HOSTS_MAX:
            first_s, _ = self._attempts.get(host, (now_s, now_s))
            self._attempts[host] = first_s, now_s
        assert len(self._attempts) <= HOSTS_MAX, "a full table admits no new host"

    def list_persistent(self, now_s: float) -> list[str]:
        """Return the hosts that keep trying."""
        self._expire(now_s)
        return sorted(host for host, (first_s, last_s) in self._attempts.items() if last_s - first_s >= PERSISTENT_S)

    def _expire(self, now_s: float) -> None:
        self._attempts = {host: times for host, times in self._attempts.items() if now_s - times[1] < FORGOTTEN_S}
