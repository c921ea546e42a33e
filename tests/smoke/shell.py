"""Shells into which tests paste the `sh` blocks of the documentation."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from cluster.tools.local.local_cluster import PORT_BASE, LocalCluster
from tests.cli.terminal import Finished, environment, until
from tests.manual.pages import ROOT, blocks
from tests.prerequisites import skip_outside_ci

DEFAULT_ADDRESS = f"127.0.0.1:{PORT_BASE}"
LINKED = ("Makefile", "pyproject.toml", "requirements.lock", "deploy", "proto", "tests")
TIMEOUT_S = 240
TEST_TIMEOUT_S = 600
"""Longer than TIMEOUT_S, so that a block that hangs is reported with its output."""


def snippet(page: Path, containing: str) -> str:
    """Return the one `sh` block of a page that contains a string."""
    (found,) = [block.text for block in blocks(page) if block.language == "sh" and containing in block.text]
    return found


def require_grpcurl() -> None:
    """Skip the test if grpcurl is missing. CI installs it, so there the test fails instead."""
    if shutil.which("grpcurl") is None:
        skip_outside_ci("grpcurl is not on PATH")


class Shell:
    """A bash session. The directory and exported variables carry over from one block to the next, as in a terminal."""

    def __init__(self, home: Path, **variables: str) -> None:
        self._home = home
        for name in ("work", "tmp", "bin"):
            (home / name).mkdir()
        (home / "bin" / "python3").symlink_to(Path(sys.executable).resolve())
        for name in ("make", "grpcurl", "node", "npm"):  # they may share a directory with `moot`
            if program := shutil.which(name):
                (home / "bin" / name).symlink_to(program)
        # Without the developer's own `moot` on the path, a page that forgets to activate .venv fails.
        path = [each for each in os.get_exec_path() if not (Path(each) / "moot").exists()]
        self._variables = environment(
            PATH=os.pathsep.join([str(home / "bin"), *path]),
            PWD=str(home / "work"),
            TMPDIR=str(home / "tmp"),
            XDG_CONFIG_HOME=str(home / "config"),
            no_grpc_proxy="127.0.0.1",
            **variables,
        )
        self._addresses: dict[str, str] = {}

    @property
    def directory(self) -> Path:
        """The working directory."""
        return Path(self._variables["PWD"])

    def reserve_ports(self, directory: str, *, secure: bool = False) -> LocalCluster:
        """Configure the cluster that `moot up` will start in a directory, so that it never takes the default ports.

        In later blocks, the address of the first such cluster replaces the default address.
        """
        (self.directory / directory).parent.mkdir(exist_ok=True)
        cluster = LocalCluster.create(self.directory / directory, 3, http=True, secure=secure)
        self._addresses.setdefault(DEFAULT_ADDRESS, cluster.nodes[0].address)
        return cluster

    def paste(self, block: str) -> str:
        """Run a block, require that all its commands succeed, and return its output."""
        done = self.run(block)
        assert done.code == 0, f"exit code {done.code}\n{block}\n{done.out}"
        return done.out

    def run(self, block: str) -> Finished:
        """Run a block up to its first failing command. `out` holds both stdout and stderr."""
        saved = self._home / "variables.json"
        dump = "import json, os, sys; json.dump(dict(os.environ), open(sys.argv[1], 'w'))"
        save = shlex.join([sys.executable, "-IS", "-c", dump, str(saved)])
        with self._started(f"trap {shlex.quote(save)} EXIT\n{block}") as (bash, output):
            try:
                code = bash.wait(TIMEOUT_S)
            except subprocess.TimeoutExpired:
                pytest.fail(f"the block did not finish:\n{block}\n{output.read_text()}")
        self._variables = json.loads(saved.read_text())
        return Finished(code, output.read_text(), "")

    @contextlib.contextmanager
    def following(self, block: str) -> Iterator[Path]:
        """Run a block that never ends by itself, and yield the file that collects its output."""
        with self._started(block) as (_, output):
            yield output

    @contextlib.contextmanager
    def _started(self, script: str) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
        for address in set(re.findall(r"(?:localhost|127\.0\.0\.1):\d+", script)):
            assert address in self._addresses, "it would reach another cluster"
            script = script.replace(address, self._addresses[address])
        output = self._home / f"output-{len(list(self._home.glob('output-*')))}"
        with output.open("w") as file:
            bash = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail", "-c", script],
                cwd=self.directory,
                env=self._variables,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        try:
            yield bash, output
        finally:
            if bash.poll() is None:
                os.killpg(bash.pid, signal.SIGKILL)
                bash.wait()

    def processes(self) -> list[psutil.Process]:
        """Return the live processes that this shell started. Nodes detach, so they are found by their directory."""
        found = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                if Path(process.cwd()).is_relative_to(self._home) and process.pid != os.getpid():
                    found.append(process)
        return found

    def close(self) -> None:
        """Kill whatever still runs in this shell, and delete its files."""
        for process in self.processes():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        until(self.processes, lambda left: not left)
        shutil.rmtree(self._home)


class WheelShell(Shell):
    """A shell without Moot. It has the other packages of this environment, so pip needs no index."""

    def __init__(self, home: Path, **variables: str) -> None:
        packages = home / "packages"
        packages.mkdir()
        for package in Path(sysconfig.get_path("purelib")).iterdir():
            if "moot" not in package.name:
                (packages / package.name).symlink_to(package)
        pip = {
            "PIP_NO_INDEX": "1",
            "PIP_NO_BUILD_ISOLATION": "0",  # pip inverts this variable
            "PIP_COMPILE": "0",
        }
        super().__init__(home, PYTHONPATH=str(packages), PYTHONDONTWRITEBYTECODE="", **pip, **variables)

    def install(self) -> None:
        """Build and install the wheel as the quickstart does, and leave no way to the checkout."""
        checkout = self.directory / "moot"
        checkout.symlink_to(ROOT)
        self.paste(snippet(ROOT / "docs" / "quickstart.md", "pip wheel"))
        checkout.unlink()
        assert self.paste("python -c 'import moot; print(moot.__file__)'").startswith(str(self.directory / ".venv"))


class CloneShell(Shell):
    """A shell in a stand-in for a fresh clone: it links to the sources, and its `.venv` delegates to this interpreter."""

    def __init__(self, home: Path, **variables: str) -> None:
        super().__init__(home, MAKEFLAGS="--dry-run", **variables)  # `make setup` would download packages
        venv = self.directory / ".venv" / "bin"
        venv.mkdir(parents=True)
        (venv / "activate").write_text(f"export PATH={shlex.quote(str(venv))}:$PATH\n")
        for name, arguments in {"python": "", "moot": "-P -m cluster"}.items():
            (venv / name).write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} {arguments} "$@"\n')
            (venv / name).chmod(0o755)
        for name in LINKED:
            (self.directory / name).symlink_to(ROOT / name)
        self.cluster = self.reserve_ports(".moot")
