"""What the kernel has counted of one TCP connection. TCP hides lost packets from a node, which only sees that all is slow."""

from __future__ import annotations

import socket
import struct
import sys
from typing import Final, NamedTuple

_INFO: Final = struct.Struct("=100xI52xI")
"""`tcpi_total_retrans` and `tcpi_data_segs_out` in the `tcp_info` of Linux."""
WRAP: Final = 1 << 32


class Packets(NamedTuple):
    """sent: packets with data. resent: those among them that were sent again, because nobody had confirmed them."""

    sent: int = 0
    resent: int = 0

    def plus(self, more: Packets) -> Packets:
        return Packets(self.sent + more.sent, self.resent + more.resent)

    def since(self, before: Packets) -> Packets:
        """What was added to an earlier count of the same connection. The kernel's counts begin anew at WRAP."""
        return Packets((self.sent - before.sent) % WRAP, (self.resent - before.resent) % WRAP)


def packets_of(connection: socket.socket) -> Packets | None:
    """All since the connection was opened. None if the system does not tell, or the socket is closed."""
    if sys.platform != "linux":
        return None
    try:
        resent, sent = _INFO.unpack(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size))
    except (OSError, struct.error):
        return None
    return Packets(sent, resent)
