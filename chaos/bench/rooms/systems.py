"""Names the compared systems, and starts each on loopback with its default settings."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Final

from chaos.bench import interpreter
from chaos.bench.h2load import ToolMissing
from chaos.bench.measuring import RunFailed
from chaos.bench.peers.programs import Programs, version_of
from chaos.bench.peers.systems import serve_workerd
from chaos.live.processes import PRINCIPAL, patient_client, until
from cluster.foundation.config import ENVIRONMENT_PREFIX, SHARDS_MAX
from cluster.ids import SYSTEM_SHARD
from cluster.tools.local.local_cluster import NODES_MAX
from cluster.tools.local.ports import HOST

HERE: Final = Path(__file__).parent
SPACE: Final = "rooms"
WORKERD: Final = "workerd"
COMMAND_TIMEOUT_S: Final = 180


@dataclass(frozen=True, slots=True)
class Server:
    """A running server process."""

    name: str
    address: str
    pid: int


@dataclass(frozen=True, slots=True)
class Workerd:
    """One workerd process with SQLite-backed Durable Objects."""

    protocol: ClassVar[str] = WORKERD

    async def version(self, _folder: Path, programs: Programs) -> str:
        """Return the version, after installing workerd if necessary. Raises ToolMissing."""
        try:
            return f"workerd {version_of(await programs.from_npm(WORKERD))}"
        except (ToolMissing, OSError, subprocess.SubprocessError) as error:
            raise ToolMissing(f"workerd is not available: {error}; --systems moot1 runs without it") from None

    @asynccontextmanager
    async def start(self, folder: Path, programs: Programs) -> AsyncIterator[list[Server]]:
        """Run the server in an empty directory. Raises ServerFailed or NotReached."""
        async with serve_workerd(folder, await programs.from_npm(WORKERD), HERE / "workerd.capnp") as (port, pid):
            yield [Server(WORKERD, f"{HOST}:{port}", pid)]


@dataclass(frozen=True, slots=True)
class Moot:
    """A local cluster. It is started through the command line, which is stable across builds.

    shards: None for the default of `moot up`.
    python: the interpreter of another build, or None for this build.
    document: the document type to deploy.
    """

    protocol: ClassVar[str] = "moot"
    nodes: int
    shards: int | None = None
    python: Path | None = None
    document: Path = HERE / "room.py"

    async def version(self, folder: Path, _programs: Programs) -> str:
        """Return the version, and for another build also its interpreter. Raises ToolMissing."""
        try:
            version = self._run(folder, "--version").strip()
            return f"{version} on {_describe(self.python)}" if self.python else version
        except (RunFailed, subprocess.SubprocessError) as error:
            raise ToolMissing(f"{self.python or sys.executable} cannot run Moot: {error}") from None

    @asynccontextmanager
    async def start(self, folder: Path, _programs: Programs) -> AsyncIterator[list[Server]]:
        """Run the cluster in an empty directory. Raises RunFailed."""
        data = f"--data={folder / 'cluster'}"
        shards = [f"--shards={self.shards}"] if self.shards else []
        try:
            started = json.loads(self._run(folder, "up", data, f"--nodes={self.nodes}", *shards, "--detach", "--json"))
            self._run(folder, "space", "deploy", data, SPACE, str(self.document))
            yield [Server(node["node_id"], node["address"], node["pid"]) for node in started["nodes"]]
        finally:
            with suppress(RunFailed):  # no cluster was created, or a node had to be killed
                self._run(folder, "down", data)

    def _run(self, folder: Path, *arguments: str) -> str:
        """Run a `moot` command, and return its output. It blocks and ignores Ctrl-C, so `down` never races with `up`."""
        environment = {name: text for name, text in os.environ.items() if not name.startswith(ENVIRONMENT_PREFIX)}
        if self.python:
            environment.pop("PYTHONPATH", None)  # it could make the other interpreter import this build
        try:
            done = subprocess.run(
                [self.python or sys.executable, "-m", "moot", *arguments],
                cwd=folder,
                env=environment,
                capture_output=True,
                text=True,
                timeout=COMMAND_TIMEOUT_S,
                start_new_session=True,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise RunFailed(str(error)) from None
        if done.returncode:
            raise RunFailed(f"`moot {arguments[0]}` failed: {(done.stderr + done.stdout).strip()[-600:]}")
        return done.stdout


def _describe(python: Path) -> str:
    return subprocess.check_output([python, "-I", interpreter.__file__], text=True, timeout=COMMAND_TIMEOUT_S).strip()


System = Moot | Workerd


def parse_system(name: str, builds: Mapping[str, Path]) -> System:
    """Parse `workerd` or `mootNODES[/SHARDS][:BUILD]`. `builds` has the interpreter of each build. Raises ValueError."""
    if name == WORKERD:
        return Workerd()
    if not (match := re.fullmatch(r"moot([0-9]+)(?:/([0-9]+))?(?::(.+))?", name)):
        raise ValueError(f"{name!r} is neither workerd nor of the form moot3, moot3/12 or moot3:BUILD")
    nodes, shards, build = match.groups()
    if not 1 <= int(nodes) <= NODES_MAX:
        raise ValueError(f"{name} must have 1 to {NODES_MAX} nodes")
    if shards and not 1 <= int(shards) <= SHARDS_MAX:
        raise ValueError(f"{name} must have 1 to {SHARDS_MAX} shards")
    if build and build not in builds:
        raise ValueError(f"{name} needs --build {build}=PYTHON")
    return Moot(int(nodes), int(shards) if shards else None, builds.get(build))


async def balance_leaders(nodes: Sequence[Server]) -> None:
    """Transfer leaderships until the Moot nodes lead about equally many shards. Raises NotReached.

    A new cluster would do so itself after 30 s, in the middle of the measurements.
    """

    async def ask(node: Server, method: str, **fields: Any) -> Any:
        async with patient_client([node.address], {"principal": PRINCIPAL}) as client:
            return await client.admin(method, **fields)

    async def balanced() -> bool:
        shards = [shard for shard in (await ask(nodes[0], "ListShards")).shards if shard.shard_id != SYSTEM_SHARD]
        led = {node: [shard for shard in shards if shard.leader == node.name] for node in nodes}
        least, *_, most = sorted(nodes, key=lambda node: len(led[node]))
        if len(led[most]) - len(led[least]) <= 1:
            return all(shard.leader for shard in shards)
        await ask(most, "TransferLeader", shard_id=led[most][0].shard_id, to_node=least.name)
        return False

    await until(balanced, "balanced leaders", COMMAND_TIMEOUT_S)


async def leader_addresses(servers: Sequence[Server], keys: Sequence[str], members: int) -> list[str]:
    """Balance the leaders, and return addresses that take each member to its room's leader if they are used in turn."""
    if len(servers) == 1:
        return [servers[0].address]
    await balance_leaders(servers)
    leaders = await leaders_of(keys, servers)
    return [leaders[key] or servers[0].address for key in keys for _ in range(members)]


async def leaders_of(keys: Sequence[str], nodes: Sequence[Server]) -> dict[str, str]:
    """Return the address of the Moot node that leads each room, or "" during an election. Raises ClusterError."""
    addresses = {node.name: node.address for node in nodes}
    async with patient_client(list(addresses.values()), {"principal": PRINCIPAL}) as client:
        places: dict[str, Any] = {key: await client.admin("Where", document={"space": SPACE, "key": key}) for key in keys}
    return {key: addresses.get(place.shard.leader, "") for key, place in places.items()}
