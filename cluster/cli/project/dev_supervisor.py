"""Runs the `moot dev` server as a child process, and restarts it when the author's code gets stuck.

Only the kernel can stop a C call that never returns (see `cluster.node.watchdogs.runaway_guard`), so another process must
outlive the server. The two processes share a socket: the server reports its port over it, and stops when it closes.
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

from cluster.node.watchdogs.poison import STACK_BYTES_MAX, authors_line
from cluster.node.watchdogs.runaway_guard import STUCK_SIGNAL

VARIABLE: Final = "_MOOT_DEV_SERVER"
"""The environment variable that passes the socket descriptor, the stack file descriptor and the port to the server."""
STOP_TIMEOUT_S: Final = 10.0


class Supervisor:
    """The development server's handle on the parent process that supervises it.

    stack_file: the file descriptor to which the watchdog for runaway document code writes a stack trace.
    port: the port to listen on.
    """

    def __init__(self, link: int, stack_file: int, port: int) -> None:
        self._link = socket.socket(fileno=link)
        self.stack_file = stack_file
        self.port = port
        threading.Thread(target=self._stop_with_parent, name="supervisor", daemon=True).start()

    @classmethod
    def from_environment(cls) -> Supervisor | None:
        """Return the supervisor of this process, or None if this process is not the server."""
        value = os.environ.pop(VARIABLE, "")
        return cls(*map(int, value.split())) if value else None

    def listens_on(self, port: int) -> None:
        """Report the port, so that a restarted server reuses it and open pages can reconnect."""
        self._link.sendall(str(port).encode())

    def _stop_with_parent(self) -> None:
        with contextlib.suppress(ConnectionError):
            self._link.recv(1)
        os.kill(os.getpid(), signal.SIGTERM)


def supervise(port: int, was_stuck: Callable[[str], None]) -> int:
    """Run this command as the server, restarting it whenever stuck code kills it. Returns its final exit code.

    was_stuck: called before each restart with the stuck line of the author's code, or "" if the stack does not show it.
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
                    start_new_session=True,  # otherwise it would receive Ctrl-C twice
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
    """Wait for the server to stop. Kill it on a timeout or a second Ctrl-C."""
    try:
        server.wait(STOP_TIMEOUT_S)
    except (subprocess.TimeoutExpired, KeyboardInterrupt):
        server.kill()
        server.wait()
