"""Finds free local ports, and the process that holds a port."""

from __future__ import annotations

import contextlib
import fcntl
import os
import random
import socket
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import psutil

from cluster.errors import InvalidRequest

HOST: Final = "127.0.0.1"
PORT_STEP: Final = 10
SEARCH_PORTS: Final = range(20_000, 32_000)
"""Below the ephemeral port range, so that an outgoing connection cannot take a port before the node starts."""
SEARCH_ATTEMPTS_MAX: Final = 2_000

_found_lately: Final[deque[int]] = deque(maxlen=256)
"""Recently chosen ports. They appear free until their nodes listen, and this process may create another cluster before then."""


def choose_ports(owners: int, each: int, near: int = 0, *, kept: Iterable[int] = ()) -> list[tuple[int, ...]]:
    """Choose `each` free ports for each of `owners` nodes.

    Ports are assigned in steps from `near` if all of those are free, and randomly otherwise. `kept` lists the ports of stopped
    nodes, which must be avoided.
    """
    kept = frozenset(kept)
    if near:
        wanted = ports_from(near, owners, each)
        if all(port not in kept and _is_free_for_all(port) for ports in wanted for port in ports):
            return wanted

    source = random.Random()
    chosen: list[int] = []
    kept = frozenset((*kept, *_found_lately))
    for _ in range(SEARCH_ATTEMPTS_MAX):
        port = source.choice(SEARCH_PORTS)
        if port not in kept and port not in chosen and _is_free_for_all(port):
            chosen.append(port)
        if len(chosen) == owners * each:
            _found_lately.extend(chosen)
            return [tuple(chosen[at : at + each]) for at in range(0, len(chosen), each)]
    raise InvalidRequest(f"fewer than {owners * each} free ports were found in {SEARCH_PORTS.start}..{SEARCH_PORTS.stop}")


def ports_from(first: int, owners: int, each: int) -> list[tuple[int, ...]]:
    """Return `each` consecutive ports for each of `owners` nodes, in steps from `first`."""
    return [tuple(range(first + PORT_STEP * owner, first + PORT_STEP * owner + each)) for owner in range(owners)]


@contextlib.contextmanager
def reserve_preferred(near: int) -> Iterator[int]:
    """Reserve the preferred port range while a cluster starts. Yields `near`, or 0 if another command has reserved it.

    Ports appear free until the nodes listen, so two clusters that start concurrently would otherwise choose the same ones.
    """
    try:
        path = Path(tempfile.gettempdir()) / f"moot-{os.getuid()}-{near}.lock"
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except OSError:  # the lock file is unavailable, so proceed without coordination
        yield near
        return

    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        near = 0

    try:
        yield near
    finally:
        os.close(lock)


def _is_free_for_all(port: int) -> bool:
    return is_free(port) and is_free(port, socket.SOCK_DGRAM)


def is_free(port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> bool:
    """Whether the port can be bound now."""
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except (OSError, OverflowError):
            return False
    return True


def holder_of(port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> psutil.Process | None:
    """Return the process that listens on a port, or None if there is none or this user cannot see it."""
    try:
        found = psutil.net_connections("tcp" if kind == socket.SOCK_STREAM else "udp")
        for each in found:
            if each.laddr and each.laddr.port == port and each.status in (psutil.CONN_LISTEN, psutil.CONN_NONE) and each.pid:
                return psutil.Process(each.pid)
    except (psutil.AccessDenied, psutil.NoSuchProcess):
        pass
    return None


def is_lost(port: int, pid: int) -> bool:
    """Whether a process other than `pid` is known to listen on a TCP port. It may belong to another user."""
    try:
        found = psutil.net_connections("tcp")
    except (psutil.Error, OSError):
        return False
    addresses = [(host, port) for host in (HOST, "0.0.0.0", "::")]
    listeners = {each.pid for each in found if each.status == psutil.CONN_LISTEN and each.laddr in addresses}
    return bool(listeners) and pid not in listeners
