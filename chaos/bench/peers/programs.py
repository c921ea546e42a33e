"""Locates the executables of the compared systems, and installs missing ones into a single directory.

workerd and Restate always come from npm, at the versions in package-lock.json. Other servers are used from the PATH if present.
Otherwise etcd and Redis come from conda-forge, at the versions in conda.lock, and NATS from the machine's Debian release.
Nothing outside the directory is modified.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

from chaos.bench.h2load import ToolMissing
from chaos.bench.measuring import ProgressCallback

HERE: Final = Path(__file__).parent
INSTALL_TIMEOUT_S: Final = 900


def default_folder() -> Path:
    """Return the default installation directory."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "moot" / "peers"


class Programs:
    """A locator for third-party executables, which installs missing ones under `folder`. `say` reports each installation.

    locks: the directory with the lock files.
    """

    def __init__(self, folder: Path, say: ProgressCallback, locks: Path = HERE) -> None:
        self._locks = locks
        self._folder = folder
        self._say = say

    @property
    def npm_folder(self) -> Path:
        """The directory that contains `node_modules`."""
        return self._folder / "npm"

    @property
    def _path(self) -> str:
        """The search path for executables. The system's PATH takes precedence."""
        return os.pathsep.join(
            (os.environ.get("PATH", os.defpath), f"{self._folder}/conda/bin", f"{self._folder}/debian/usr/sbin")
        )

    async def npm_packages(self) -> Path:
        """Return `node_modules`, with the locked packages. Raises ToolMissing."""
        await self._install("package-lock.json", self._npm)
        return self.npm_folder / "node_modules"

    async def from_npm(self, name: str) -> str:
        """Return the path of an executable from a platform-specific npm package. Raises ToolMissing."""
        found = next((await self.npm_packages()).glob(f"@*/{name}-*/bin/{name}"), None)
        if found is None:
            raise ToolMissing(f"npm has no {name} for this kind of machine")
        return str(found)

    async def native(self, name: str) -> str:
        """Return the path of an executable, installing it if it is not on the PATH. Raises ToolMissing."""
        if (found := shutil.which(name, path=self._path)) is None:
            if name == "nats-server":
                await self._debian(name)
            elif name != "node":
                await self._install("conda.lock", self._conda)
            found = shutil.which(name, path=self._path)
        if found is None:
            raise ToolMissing(f"{name} is not installed")
        return found

    async def _install(self, lock: str, install: Callable[[], Awaitable[None]]) -> None:
        """Install the packages of a lock file, unless they are already installed."""
        wanted, done = (self._locks / lock).read_bytes(), self._folder / lock
        if not done.exists() or done.read_bytes() != wanted:
            await install()
            done.write_bytes(wanted)

    async def _npm(self) -> None:
        self.npm_folder.mkdir(parents=True, exist_ok=True)
        for name in ("package.json", "package-lock.json"):
            shutil.copyfile(self._locks / name, self.npm_folder / name)
        await self._run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], self.npm_folder)

    async def _conda(self) -> None:
        command = ["micromamba", "create", "--yes", "--prefix", str(self._folder / "conda"), "--override-channels"]
        await self._run([*command, "--channel", "conda-forge", "--file", str(self._locks / "conda.lock")], self._folder)

    async def _debian(self, package: str) -> None:
        await self._run(["apt-get", "download", package], self._folder)
        for archive in self._folder.glob(f"{package}_*.deb"):
            await self._run(["dpkg", "--extract", archive.name, "debian"], self._folder)

    async def _run(self, command: Sequence[str], folder: Path) -> None:
        """Run an installer. Raises ToolMissing with the last line that it wrote."""
        os.makedirs(folder, exist_ok=True)
        self._say(f"installing into {folder}: {' '.join(command[:3])}")
        try:
            process = await asyncio.create_subprocess_exec(*command, cwd=folder, stdout=PIPE, stderr=STDOUT)
        except FileNotFoundError:
            raise ToolMissing(f"{command[0]}, which would install it, is missing") from None
        try:
            async with asyncio.timeout(INSTALL_TIMEOUT_S):
                output, _ = await process.communicate()
        except TimeoutError:
            raise ToolMissing(f"{command[0]} did not install it within {INSTALL_TIMEOUT_S} s") from None
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        if process.returncode:
            lines = output.decode(errors="replace").strip().splitlines() or [f"exit code {process.returncode}"]
            why = next((line for line in lines if re.match(r"(npm )?error|E:", line)), lines[-1])
            raise ToolMissing(f"{command[0]} did not install it: {why}")


def version_of(program: str) -> str:
    """Return the version that a program reports."""
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=True, timeout=10).stdout
    found = re.search(r"\d+[.-]\d+[\w.-]*", said)
    return found[0] if found else "unknown"
