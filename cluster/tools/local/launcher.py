"""Starts `moot` commands by forking a process that has already imported their modules (a fork server).

Imports account for 1 s of the 1.1 s of CPU time that a node needs to start. A fork shares the imported modules, including their
memory, so a local cluster of three nodes starts almost as fast as one node.

    this process              launcher process                  node
    start(arguments)  --->    imports once, then forks   --->   runs moot ARGUMENTS
    poll()            --->    collects the exit code

Invariant: the launcher process has one thread and has opened only its socket. A fork therefore behaves like a new process,
except that all forks share the same string hash seed.

The launcher process runs `python -m cluster.cli.launcher`, which imports the commands and calls `serve`. It exits with its
parent, but the processes that it started keep running.
"""

from __future__ import annotations

import atexit
import json
import os
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from threading import Lock
from typing import Any, Final, Protocol

from cluster.foundation.import_alias import PACKAGE

SUPPORTED = sys.platform == "linux"
"""On macOS, many system APIs are unsafe after a fork without exec."""
REQUEST_BYTES_MAX: Final = 1 << 17
PROGRAMS: Final = frozenset(("cluster", "cluster.cli.launcher", "moot", "moot.cli.launcher"))
"""The main modules of started processes. The command line of each process contains one of them."""


class Child(Protocol):
    """A handle on a child process. The operating system cannot reuse its process ID until `poll` has returned the exit code."""

    pid: int

    def poll(self) -> int | None:
        """Return the exit code as `subprocess` does, or None while the process is running."""


class Launcher:
    """A client of the fork server that starts local nodes. It starts the server on first use."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        atexit.register(self.close)

    def start(
        self, arguments: Sequence[str], folder: Path, environment: Mapping[str, str], stdin: int, stdout: int, stderr: int
    ) -> Child:
        """Start `moot ARGUMENTS` in `folder`, in a new session. `stdin`, `stdout` and `stderr` are file descriptors."""
        environment = {name: text for name, text in environment.items() if name != "PYTHONOPTIMIZE"}  # see app.main
        if SUPPORTED:
            try:
                with self._lock:
                    if self._socket is None:
                        self._open(environment, stderr)
                    assert self._socket is not None
                    request = {"arguments": list(arguments), "folder": str(folder), "environment": dict(environment)}
                    pid = self._ask(request, (stdin, stdout, stderr))
                    if pid:
                        return _ForkedChild(self, self._socket, pid)
            except OSError:
                pass  # fall back to Popen, which either works or reports the error

        return subprocess.Popen(
            [sys.executable, "-m", PACKAGE, *arguments],
            cwd=folder,
            env=environment,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )

    def poll(self, copy: _ForkedChild) -> int | None:
        """Return the exit code of a fork. Raises ConnectionError if its launcher process has exited, which loses the code."""
        with self._lock:
            if copy.code is None:
                if copy.source is not self._socket:
                    raise ConnectionError("the launcher process has ended")
                copy.code = self._ask({"pid": copy.pid})
            return copy.code

    def close(self) -> None:
        """Stop the launcher process. The processes that it started keep running."""
        if self._socket is not None and self._process is not None:
            self._socket.close()
            self._socket = None
            self._process.kill()
            self._process.wait()

    def _open(self, environment: Mapping[str, str], log: int) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            # -P and "/" keep the launcher from importing modules from the current directory or keeping it busy.
            command = [sys.executable, "-P", "-m", "cluster.cli.launcher"]
            self._process = subprocess.Popen(
                command, cwd="/", env=environment, stdin=theirs.fileno(), stdout=log, stderr=log, start_new_session=True
            )
        self._ask()

    def _ask(self, request: Mapping[str, Any] | None = None, files: Sequence[int] = ()) -> Any:
        """Send a request and return its response. Without a request, wait for the message that signals the end of imports."""
        assert self._socket is not None
        try:
            if request is not None:
                socket.send_fds(self._socket, [json.dumps(request).encode()], files)
            answer = self._socket.recv(REQUEST_BYTES_MAX)
            if not answer:
                raise ConnectionError("the launcher process has ended")
            return json.loads(answer)
        except BaseException:  # including Ctrl-C: the next caller must not receive this response
            self.close()
            raise


class _ForkedChild:
    """A handle on a process that the launcher process forked.

    source: the launcher connection over which it was started.
    code: its exit code, once known.
    """

    def __init__(self, launcher: Launcher, source: socket.socket, pid: int) -> None:
        self.pid = pid
        self.source = source
        self.code: int | None = None
        self._launcher = launcher

    def poll(self) -> int | None:
        return self._launcher.poll(self)


LAUNCHER: Final = Launcher()
"""The launcher for all nodes that this process starts."""


def serve(requests: socket.socket) -> None:
    """Serve fork requests. Returns only in a fork, which is then set up like a new `moot` process."""
    requests.send(b"null")  # signal that the imports are done
    while True:
        text, files, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
        if not text:
            os._exit(0)
        request = json.loads(text)
        if "pid" in request:
            pid, status = os.waitpid(request["pid"], os.WNOHANG)
            requests.send(json.dumps(os.waitstatus_to_exitcode(status) if pid else None).encode())
        elif not os.fork():
            break
        for file in files:
            os.close(file)

    try:
        os.chdir(request["folder"])
    except OSError:
        requests.send(b"0")
        os._exit(1)

    os.setsid()
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv = ["moot", *request["arguments"]]
    sys.orig_argv = [sys.executable, "-m", PACKAGE, *request["arguments"]]
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)

    requests.send(json.dumps(os.getpid()).encode())
    requests.close()
