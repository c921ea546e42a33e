"""Finds the process that has dialled a TCP connection on loopback."""

from __future__ import annotations

import os
import socket
import struct
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import psutil

from cluster.tools.local.ports import HOST

# See sock_diag(7).
NETLINK_SOCK_DIAG: Final = 4
SOCK_DIAG_BY_FAMILY: Final = 20
NLM_F_REQUEST: Final = 1
ALL_STATES: Final = 0xFFFF_FFFF
NO_COOKIE: Final = -1
HEADER: Final = struct.Struct("=IHH8x")
"""`nlmsghdr`: length, type and flags."""
REQUEST: Final = struct.Struct("=BB2xI")
"""The start of `inet_diag_req_v2`: family, protocol and states."""
SOCKET_ID: Final = struct.Struct("!HH16s16s4xq")
"""`inet_diag_sockid`: both ports, both addresses, and the cookie."""
RESPONSE: Final = struct.Struct("=68xI")
"""`inet_diag_msg`, which ends with the inode."""


def find_caller(pids: Mapping[str, int], source_port: int, port: int) -> str | None:
    """Return the name of the process that holds the connection from `source_port` to `port`, if it is among `pids`."""
    inode = _find_inode(source_port, port)
    for name, pid in pids.items():
        with suppress(OSError, psutil.Error):  # the process has ended
            if inode is not None and _has_socket(pid, inode):
                return name
            if inode is None and _has_connection(pid, source_port, port):
                return name
    return None


def _find_inode(source_port: int, port: int) -> int | None:
    """Ask Linux for one socket. psutil would read all sockets of the machine, which is too slow when many nodes dial."""
    if sys.platform != "linux":
        return None
    host = socket.inet_aton(HOST)
    request = REQUEST.pack(socket.AF_INET, socket.IPPROTO_TCP, ALL_STATES)
    request += SOCKET_ID.pack(source_port, port, host, host, NO_COOKIE)
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel:
            kernel.send(HEADER.pack(HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST) + request)
            response = kernel.recv(HEADER.size + RESPONSE.size)
    except OSError:
        return None
    _, kind, _ = HEADER.unpack_from(response)
    if kind != SOCK_DIAG_BY_FAMILY:
        return None
    (inode,) = RESPONSE.unpack_from(response, HEADER.size)
    return int(inode)


def _has_socket(pid: int, inode: int) -> bool:
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):  # it was closed meanwhile
            if os.readlink(f"/proc/{pid}/fd/{descriptor}") == f"socket:[{inode}]":
                return True
    return False


def _has_connection(pid: int, source_port: int, port: int) -> bool:
    ends = (HOST, source_port), (HOST, port)
    return any((each.laddr, each.raddr) == ends for each in psutil.Process(pid).net_connections("tcp4"))
