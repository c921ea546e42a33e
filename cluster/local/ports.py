"""Ports of this machine: finds free ones, and says which process holds one."""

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
"""Below the range that operating systems use for outgoing connections, which could take a port before the node starts."""
SEARCH_ATTEMPTS_MAX: Final = 2_000

_found_lately: Final[deque[int]] = deque(maxlen=256)
"""They look free until their nodes listen, and this process may make another cluster before that."""


def choose_ports(owners: int, each: int, near: int = 0, *, kept: Iterable[int] = ()) -> list[tuple[int, ...]]:
    """Free ports for some owners: from `near` on, in steps, if all of these are free; else any. each: ports for each owner.
    kept: ports of others that do not run now.
    """
    if near:
        wanted = [tuple(range(near + PORT_STEP * place, near + PORT_STEP * place + each)) for place in range(owners)]
        if all(_is_free_for_all(port) for ports in wanted for port in ports):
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


@contextlib.contextmanager
def preferred(near: int) -> Iterator[int]:
    """For a command that starts a cluster: `near` for `choose_ports`, or 0 while another such command prefers the same ports.

    They look free until the nodes listen. Two clusters that begin together would take the same ones.
    """
    try:
        path = Path(tempfile.gettempdir()) / f"moot-{os.getuid()}-{near}.lock"
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except OSError:  # without a place for it, nobody else is asked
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
    """Whether a program could listen there now."""
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def holder_of(port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> psutil.Process | None:
    """The process that listens there; None if there is none, or if this user may not see it."""
    try:
        found = psutil.net_connections("tcp" if kind == socket.SOCK_STREAM else "udp")
        for each in found:
            if each.laddr and each.laddr.port == port and each.status in (psutil.CONN_LISTEN, psutil.CONN_NONE) and each.pid:
                return psutil.Process(each.pid)
    except (psutil.AccessDenied, psutil.NoSuchProcess):
        pass
    return None
