"""Runs the server of `moot dev` as a child process, and restarts it after the author's code was stuck.

Only the kernel can end a call into C that does not return (`cluster.node.guard`), so another process has to outlive the server.
The two share a socket: the server sends its port over it, and stops when it closes.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from tempfile import TemporaryFile
from typing import Final

from cluster.node.guard import STUCK_SIGNAL
from cluster.node.poison import STACK_BYTES_MAX, authors_line

VARIABLE: Final = "_MOOT_DEV_SERVER"
"""Set for the server: the descriptors of the socket and of the stack file, and the port."""
STOP_TIMEOUT_S: Final = 10.0


class Supervisor:
    """The parent process, as the server sees it. stack_file: a descriptor for the guard. port: the port to listen on."""

    def __init__(self, link: int, stack_file: int, port: int) -> None:
        self._link = socket.socket(fileno=link)
        self.stack_file = stack_file
        self.port = port
        threading.Thread(target=self._stop_with_parent, name="supervisor", daemon=True).start()

    @classmethod
    def inherited(cls) -> Supervisor | None:
        """The supervisor of this process; None unless it is the server."""
        told = os.environ.pop(VARIABLE, "")
        return cls(*map(int, told.split())) if told else None

    def listens_on(self, port: int) -> None:
        """Have the next server take the same port, so that open pages find it."""
        self._link.sendall(str(port).encode())

    def _stop_with_parent(self) -> None:
        with contextlib.suppress(ConnectionError):
            self._link.recv(1)
        os.kill(os.getpid(), signal.SIGTERM)


def supervise(port: int, was_stuck: Callable[[str], None]) -> int:
    """Run this command again as the server, until it ends for another reason than stuck code. Returns its exit code.

    was_stuck: called before each restart with the author's line, which is empty if the stack does not show it.
    """
    while True:
        link, servers_link = socket.socketpair()
        with link, TemporaryFile() as stack:
            with servers_link:
                inherited = servers_link.fileno(), stack.fileno()
                server = subprocess.Popen(
                    [sys.executable, *sys.orig_argv[1:]],
                    env={**os.environ, VARIABLE: " ".join(map(str, (*inherited, port)))},
                    pass_fds=inherited,
                    start_new_session=True,  # or Ctrl-C would reach it twice
                )
            try:
                code = server.wait()
            except KeyboardInterrupt:
                link.close()
                _await_end(server)
                return 0
            if code != -STUCK_SIGNAL:
                return code if code >= 0 else 128 - code
            link.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                port = int(link.recv(8) or port)
            was_stuck(authors_line(os.pread(stack.fileno(), STACK_BYTES_MAX, 0).decode(errors="replace")))


def _await_end(server: subprocess.Popen[bytes]) -> None:
    """Wait for a server that was told to stop. Kill it if it is stuck, or at a second Ctrl-C."""
    try:
        server.wait(STOP_TIMEOUT_S)
    except (subprocess.TimeoutExpired, KeyboardInterrupt):
        server.kill()
        server.wait()
