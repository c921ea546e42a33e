"""Virtual hosts on one machine: network namespaces, each with its own address, on one virtual switch."""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

NETWORK = "10.0.0"
"""These addresses exist only inside the namespaces."""


class Hosts:
    """A context manager for a set of virtual hosts, all of which can resolve each other's names.

    names: maps each host name to the last octet of its address.
    """

    def __init__(self, names: Mapping[str, int]) -> None:
        self._names = names
        self._prefix = f"moot{os.getpid()}"
        self._switch = f"{self._prefix}-switch"
        self._processes: list[subprocess.Popen[str]] = []

    def __enter__(self) -> Hosts:
        try:
            _ip("netns", "add", self._switch)
            _ip("-n", self._switch, "link", "add", "switch", "type", "bridge")
            _ip("-n", self._switch, "link", "set", "switch", "up")
            for number in self._names.values():
                self._plug_in(number)
        except BaseException:
            self.__exit__()
            raise
        return self

    def _plug_in(self, number: int) -> None:
        space, port = self._space(number), f"port{number}"
        known = "".join(f"{NETWORK}.{each} {name}\n" for name, each in self._names.items())
        files = Path("/etc/netns") / space  # `ip netns exec` shows them in /etc
        files.mkdir(parents=True, exist_ok=True)
        (files / "hosts").write_text(f"127.0.0.1 localhost\n{known}")
        _ip("netns", "add", space)
        _ip("-n", self._switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", space)
        _ip("-n", self._switch, "link", "set", port, "master", "switch", "up")
        _ip("-n", space, "link", "set", "lo", "up")
        _ip("-n", space, "address", "add", f"{NETWORK}.{number}/24", "dev", "eth0")
        _ip("-n", space, "link", "set", "eth0", "up")

    def __exit__(self, *_exception: object) -> None:
        for process in self._processes:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # a shell may have started it
            process.wait()
        for number in self._names.values():
            shutil.rmtree(Path("/etc/netns") / self._space(number), ignore_errors=True)
        for space in (*map(self._space, self._names.values()), self._switch):
            with contextlib.suppress(subprocess.CalledProcessError):
                _ip("netns", "delete", space)

    def _space(self, number: int) -> str:
        return f"{self._prefix}-{number}"

    def _on(self, name: str, command: list[str]) -> list[str]:
        return ["ip", "netns", "exec", self._space(self._names[name]), *command]

    def set_link(self, name: str, *, up: bool) -> None:
        """Connect a host to the switch, or disconnect it."""
        _ip("-n", self._switch, "link", "set", f"port{self._names[name]}", "up" if up else "down")

    @contextlib.contextmanager
    def inside(self, name: str) -> Iterator[None]:
        """Move the calling thread into a host's network."""
        with open("/proc/thread-self/ns/net") as own, open(f"/run/netns/{self._space(self._names[name])}") as other:
            _enter(other.fileno())
            try:
                yield
            finally:
                _enter(own.fileno())

    def run(self, name: str, command: list[str], cwd: Path, environment: Mapping[str, str], code: int = 0) -> str:
        """Run a command on a host to its end, and return what it printed. Raises AssertionError for another exit code."""
        ended = subprocess.run(
            self._on(name, command),
            cwd=cwd,
            env=dict(environment),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        assert ended.returncode == code, f"on {name}: {' '.join(command)}\n{ended.stdout}{ended.stderr}"
        return ended.stdout

    def start(self, name: str, command: list[str], cwd: Path, environment: Mapping[str, str]) -> subprocess.Popen[str]:
        """Start a command on a host. It is killed at the end. Its log is `HOST.log` in the working directory."""
        with (cwd / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                self._on(name, command),
                cwd=cwd,
                env=dict(environment),
                start_new_session=True,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                text=True,
            )
        self._processes.append(process)
        return process


def _enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, 0):  # os.setns requires Python 3.12
        raise OSError(ctypes.get_errno(), "cannot enter the network namespace")


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True)


def why_not() -> str:
    """Why this machine cannot have such hosts; empty if it can."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    if shutil.which("ip") is None:
        return "the command `ip` is missing: install iproute2"
    return ""


ROOT = Path(__file__).parents[2]
ENVIRONMENT = {
    "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    "PYTHONPATH": str(ROOT),
    "LANG": "C.UTF-8",
    # `--wait-healthy` also waits for the replicas to be balanced, and gives up after a minute.
    "MOOT_PLACEMENT_WARM_UP_MS": "2000",
    "MOOT_PLACEMENT_BALANCE_AFTER_MS": "2000",
}
