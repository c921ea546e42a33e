"""Starts, restarts and stops the node processes of one machine.

Invariants:
- Only one process ever creates a cluster or presents the invitation, and only while the machine has no member.
- Every node stops when the supervisor dies, because only the supervisor holds the pipe to the node's stdin.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.foundation.command_errors import Exit
from cluster.foundation.config import NodeConfig
from cluster.foundation.import_alias import PACKAGE
from cluster.foundation.logs import log_event
from cluster.foundation.security.secrets import SHARED_FILE, SecretsDirectory
from cluster.node.membership.bootstrap import check_free
from cluster.node.membership.data_directory import process_directories
from cluster.tools.local.local_cluster import environment_of_children
from cluster.tools.supervisor.cores import usable_cores
from cluster.tools.supervisor.directory import MachineDirectory
from cluster.tools.supervisor.layout import joining, lay_out, resuming
from cluster.tools.supervisor.restarts import REMOVED, restart_delay_s

NODE_COMMAND: Final = (
    *(sys.executable, "-P", "-m", PACKAGE, "node", "start"),
    *("--supervised", "--until-stdin-closes", f"--removed-exit-code={REMOVED}"),
)
POLL_S: Final = 0.2
STOP_S: Final = 25.0
"""How long the nodes may take to stop, after their shutdown delay, before they are killed."""
_log = logging.getLogger(__name__)


def supervise(machine: NodeConfig, directory: MachineDirectory, *, tied: bool) -> int:
    """Run a machine's nodes until this process is signaled or none can continue, and return the exit code.

    tied: also stop when stdin closes.
    Raises OperatorError or OSError if the settings, the directory or a port cannot be used. No node has started then.
    """
    processes = lay_out(machine, usable_cores(), process_directories(directory.path), directory.used)
    directory.check(processes)
    directory.adopt_restored()
    secure = bool(_newest_secrets_file(processes.values()))
    for each in processes.values():
        # The shared port is checked too, because the nodes would silently share it with those of another supervisor.
        asyncio.run(check_free(each, (each.client_port, each.shared_client_port), has_secrets=secure))
    signals: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda received, _: signals.append(received))
    supervisor = Supervisor(processes, directory)
    try:
        while not signals:
            if not supervisor.step(time.monotonic()):
                return supervisor.failure
            if select.select([sys.stdin] if tied else [], [], [], POLL_S)[0] and not os.read(sys.stdin.fileno(), 4096):
                break
    finally:
        graceful = supervisor.stop(machine.shutdown_delay_ms / 1000, hurried=lambda: set(signals) != {signal.SIGTERM})
    return Exit.DONE if graceful else Exit.NO


@dataclass(slots=True)
class _Child:
    """One supervised node.

    process: None while it is not running.
    start_s: when it was started, or when it will be.
    delay_s: the delay before its latest restart.
    """

    config: NodeConfig
    process: subprocess.Popen[bytes] | None = None
    start_s: float = 0.0
    delay_s: float = 0.0


class Supervisor:
    """The parent of a machine's node processes.

    failure: the exit code of the last node that needed an operator.
    """

    def __init__(self, processes: Mapping[int, NodeConfig], directory: MachineDirectory) -> None:
        self.failure: int = Exit.OPERATOR
        self._directory = directory
        self._children = {number: _Child(config) for number, config in processes.items()}
        """The nodes that are running or will be started."""
        self._first = min(processes)
        self._members: set[int] = set()

    def step(self, now_s: float) -> bool:
        """Handle the processes that have exited, and start those that are due. Returns whether any node can continue."""
        for number, child in list(self._children.items()):
            if child.process is not None and child.process.poll() is not None:
                self._on_exit(number, _release(child.process), now_s)
        self._find_members()
        if self._children.keys().isdisjoint(self._members or {self._first}):
            return False  # the remaining processes have no node to join through
        for number, child in self._children.items():
            if child.process is None and child.start_s <= now_s and (self._members or number == self._first):
                self._start(number, now_s)
        return True

    def stop(self, delay_s: float, hurried: Callable[[], bool]) -> bool:
        """Stop all nodes, and wait for them. Returns False if one failed to stop gracefully.

        delay_s: how long the nodes keep serving after SIGTERM.
        hurried: returns whether to cut that delay short, which closing a node's stdin does.
        """
        running = {child.config.node_id: child.process for child in self._children.values() if child.process is not None}
        for process in running.values():
            process.terminate()

        deadline_s = time.monotonic() + delay_s
        while not hurried() and time.monotonic() < deadline_s and any(each.poll() is None for each in running.values()):
            time.sleep(POLL_S)

        for process in running.values():
            assert process.stdin is not None
            process.stdin.close()

        deadline_s = time.monotonic() + STOP_S
        for node, process in running.items():
            try:
                process.wait(max(0.0, deadline_s - time.monotonic()))
            except subprocess.TimeoutExpired:
                _log.error("node %(child)s did not stop in time; killing it", log_event("process_killed", child=node))
                process.kill()

        codes = set(map(_release, running.values()))
        self._find_members()
        return codes <= {Exit.DONE, Exit.INTERRUPTED, -signal.SIGTERM}  # the last two come from nodes that were still loading

    def _find_members(self) -> None:
        with contextlib.suppress(OSError):  # a full or failing disk must not stop all nodes, and the next step tries again
            if not self._members.issuperset(self._children):
                self._members |= self._directory.members()
            self._directory.record(self._members)

    def _settings(self, number: int) -> NodeConfig:
        config = self._children[number].config
        if not self._members:
            return config
        others = [child.config for other, child in self._children.items() if other != number and other in self._members]
        if number in self._members:
            return resuming(config, others)
        return joining(config, others, _newest_secrets_file(others))

    def _start(self, number: int, now_s: float) -> None:
        child = self._children[number]
        child.start_s = now_s
        node = child.config.node_id

        try:
            child.process = subprocess.Popen(
                [*NODE_COMMAND, "--node-id", node],  # other users can read arguments, so the rest goes in the environment
                env=environment_of_children() | self._settings(number).to_environment(),
                stdin=subprocess.PIPE,
                pass_fds=[self._directory.lock],
                start_new_session=True,  # only the supervisor receives Ctrl-C
            )
        except OSError as error:
            _log.error("cannot start node %(child)s: %(why)s", log_event("process_not_started", child=node, why=error))
            self._on_exit(number, Exit.NO, now_s)
        else:
            _log.info(
                "started node %(child)s with PID %(pid)d", log_event("process_started", child=node, pid=child.process.pid)
            )

    def _on_exit(self, number: int, code: int, now_s: float) -> None:
        child = self._children[number]
        delay_s = restart_delay_s(code, now_s - child.start_s, child.delay_s)

        if delay_s is None:
            _log.error(
                "node %(child)s exited with code %(code)d and needs an operator; it will not be restarted",
                log_event("process_failed", child=child.config.node_id, code=code),
            )
            self.failure = code
            del self._children[number]
        else:
            _log.warning(
                "node %(child)s exited with code %(code)d; restarting it in %(delay_s).1f s",
                log_event("process_exited", child=child.config.node_id, code=code, delay_s=delay_s),
            )
            child.process = None
            child.start_s = now_s + delay_s
            child.delay_s = delay_s


def _release(process: subprocess.Popen[bytes]) -> int:
    """Close the pipe to a process that is exiting, and return its exit code."""
    process.communicate()
    return process.returncode


def _newest_secrets_file(processes: Collection[NodeConfig]) -> str:
    """Return the file in which one of these nodes last stored the cluster's secrets, or an empty string in a plain cluster."""
    files = [SecretsDirectory(Path(each.data_dir)).path / SHARED_FILE for each in processes]
    return str(max(filter(Path.exists, files), key=os.path.getmtime, default=""))
