"""Starts `moot` commands as copies of one process that has imported what they need.

Most of what a node does until it serves is importing modules: 1 s of CPU, of 1.1 s. A copy of a process shares them with it, in
memory too. So a local cluster of three nodes starts almost as fast as one node.

    this process              launcher process                  node
    start(arguments)  --->    imports once, then forks   --->   runs moot ARGUMENTS
    poll()            --->    asks the system for the exit code

Invariant: the launcher process has one thread, and has opened nothing but its socket. So a copy is like a new process, except
that all copies have the same seed for the hashes of texts.

The launcher process runs `python -m cluster.cli.launcher`, which imports the commands and calls `serve`.

The launcher process ends with the process that it works for. What it started goes on.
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

from cluster.other_name import PACKAGE

SUPPORTED = sys.platform == "linux"
"""macOS forbids much to a copied process that has not become another program."""
REQUEST_BYTES_MAX: Final = 1 << 17
PROGRAMS: Final = frozenset(("cluster", "cluster.cli.launcher", "moot", "moot.cli.launcher"))
"""The modules that Python runs in started processes. One of them is in the command line of each."""


class Child(Protocol):
    """A started process. Its id belongs to it until `poll` has returned the exit code."""

    pid: int

    def poll(self) -> int | None:
        """The exit code, as `subprocess` has it; None while it runs."""


class Launcher:
    """The launcher process of this process. It is started when it is needed first."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        atexit.register(self.close)

    def start(
        self, arguments: Sequence[str], folder: Path, environment: Mapping[str, str], stdin: int, stdout: int, stderr: int
    ) -> Child:
        """Start `moot ARGUMENTS` in a folder and a session of its own. stdin, stdout, stderr: open files, by their numbers."""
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
                        return _Copy(self, self._socket, pid)
            except OSError:
                pass  # what follows works without the launcher process, or says why nothing does
        return subprocess.Popen(
            [sys.executable, "-m", PACKAGE, *arguments],
            cwd=folder,
            env=environment,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )

    def poll(self, copy: _Copy) -> int | None:
        """The exit code of a copy. Raises ConnectionError if its launcher process is gone, and with it the exit code."""
        with self._lock:
            if copy.code is None:
                if copy.source is not self._socket:
                    raise ConnectionError("the launcher process has ended")
                copy.code = self._ask({"pid": copy.pid})
            return copy.code

    def close(self) -> None:
        """End the launcher process. What it started goes on."""
        if self._socket is not None and self._process is not None:
            self._socket.close()
            self._socket = None
            self._process.kill()
            self._process.wait()

    def _open(self, environment: Mapping[str, str], log: int) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            # -P and "/": it must not import from the folder where this process happens to run, nor keep that folder in use.
            command = [sys.executable, "-P", "-m", "cluster.cli.launcher"]
            self._process = subprocess.Popen(
                command, cwd="/", env=environment, stdin=theirs.fileno(), stdout=log, stderr=log, start_new_session=True
            )
        self._ask()

    def _ask(self, request: Mapping[str, Any] | None = None, files: Sequence[int] = ()) -> Any:
        """The answer to a request, or the first one, which comes when everything is imported."""
        assert self._socket is not None
        try:
            if request is not None:
                socket.send_fds(self._socket, [json.dumps(request).encode()], files)
            answer = self._socket.recv(REQUEST_BYTES_MAX)
            if not answer:
                raise ConnectionError("the launcher process has ended")
            return json.loads(answer)
        except BaseException:  # also Ctrl-C: the next caller must not get this answer
            self.close()
            raise


class _Copy:
    """source: the connection over which it was started. code: its exit code, once it is known."""

    def __init__(self, launcher: Launcher, source: socket.socket, pid: int) -> None:
        self.pid = pid
        self.source = source
        self.code: int | None = None
        self._launcher = launcher

    def poll(self) -> int | None:
        return self._launcher.poll(self)


LAUNCHER: Final = Launcher()
"""Starts the nodes of this process."""


def serve(requests: socket.socket) -> None:
    """Carry out requests. Returns in each copy, which then is what `moot` would be; the launcher process itself ends here."""
    requests.send(b"null")  # modules are imported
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
