"""The kernel's packet counters for a TCP connection. They expose packet loss, which a node otherwise sees only as latency."""

from __future__ import annotations

import socket
import struct
import sys
from typing import Final, NamedTuple

_INFO: Final = struct.Struct("=100xI52xI")
"""`tcpi_total_retrans` and `tcpi_data_segs_out` in Linux's `tcp_info`."""
WRAP: Final = 1 << 32


class Packets(NamedTuple):
    """The packet counts of a TCP connection.

    sent: the number of data packets sent.
    resent: how many of them were retransmissions.
    """

    sent: int = 0
    resent: int = 0

    def plus(self, more: Packets) -> Packets:
        return Packets(self.sent + more.sent, self.resent + more.resent)

    def since(self, before: Packets) -> Packets:
        """Return the increase since an earlier count for the same connection. The kernel's counters wrap around at WRAP."""
        return Packets((self.sent - before.sent) % WRAP, (self.resent - before.resent) % WRAP)


def packets_of(connection: socket.socket) -> Packets | None:
    """Return the totals since the connection was opened, or None if the platform has none or the socket is closed."""
    if sys.platform != "linux":
        return None
    try:
        resent, sent = _INFO.unpack(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size))
    except (OSError, ValueError, struct.error):  # uvloop raises ValueError for a closed socket
        return None
    return Packets(sent, resent)
