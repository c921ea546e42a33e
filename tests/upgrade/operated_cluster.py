"""A secure cluster with routers, which an operator sets up and upgrades with the CLI of each release."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import patient_client, until
from cluster.client import connect
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.local_cluster import LocalNode
from tests.cli.terminal import TIMEOUT_S, environment
from tests.end_to_end.clusters import soon, until_ready
from tests.upgrade.mixed_cluster import MixedCluster, none_halted, same_record
from tests.upgrade.release import ROOT, Release, packed, released, unpacked

OPERATOR = "olga@staff"
KEY = "first"
"""The key of the ledger that the load writes to."""


class OperatedCluster(MixedCluster):
    """A secure cluster with two routers. The earlier release, which is in `code`, issues all secrets and credentials."""

    node_count = 3
    timeout_s: float = TIMEOUT_S
    """How long a command or the start of a node may take."""

    def __init__(self, folder: Path, code: Path, patch: pytest.MonkeyPatch, settings: dict[str, str | int]) -> None:
        super().__init__(folder, self.node_count, shards=2, secure=True, settings=settings)
        self.code = self.earlier = code
        self.patch = patch
        self.upgraded: set[str] = set()
        self.tokens: dict[str, str] = {}
        self.operator = ["--data", str(folder)]
        self.credential = folder.with_name("router.secrets")

    async def moot(self, *arguments: str, code: int = 0, connected: bool = True) -> str:
        """Run a command and return its output. The operator has the current CLI while any server has the current release."""
        command = [sys.executable, "-m", "cluster", *(self.operator if connected else ()), *arguments]
        folder = ROOT if self.upgraded else self.earlier
        done = await asyncio.to_thread(
            subprocess.run, command, cwd=folder, env=environment(), capture_output=True, text=True, timeout=self.timeout_s
        )
        assert done.returncode == code, f"{arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def client(self, *nodes: LocalNode, principal: str = "ann@acme", settings: Settings | None = None) -> connect:
        """A client of these servers, or of all nodes."""
        return patient_client([node.address for node in nodes or self.nodes], self.proof(principal), settings)

    def proof(self, principal: str) -> dict[str, str]:
        """The cluster's CA, and the token of `principal`, or else that of ann@acme."""
        return {**self._way.proof(""), "token": self.tokens.get(principal, self.tokens["ann@acme"])}

    async def write_context(self) -> None:
        """Give the operator a context with the addresses of the current nodes."""
        context = self.credential.with_name("operator.toml")
        context.unlink(missing_ok=True)
        self.operator = ["--node-data", str(self.local.data_path(self.nodes[0]))]
        await self.moot("token", "create", OPERATOR, "--ttl", "1d", "--context", str(context))
        self.operator = ["--context", str(context)]

    async def deploy_source(self, space: str, source: str) -> None:
        file = self.credential.with_name(f"{space}.py")
        file.write_text(source)
        await self.moot("space", "deploy", space, str(file))

    def launch(self, server: LocalNode, flags: Sequence[str] = ()) -> None:
        """Start the process of a node or router on its release."""
        self.code = None if server.node_id in self.upgraded else self.earlier
        self.local.directory(server).mkdir(exist_ok=True)
        self.link(server)
        if server.is_router:
            flags = [*flags, "--router-credential", str(self.credential)]
        self.local.start(server, flags)

    async def start(self, server: LocalNode) -> None:
        """Start a node or router, and wait only until it reports that it is ready."""
        await asyncio.to_thread(self.launch, server)
        await until_ready(server, self.timeout_s)

    async def wait_healthy(self) -> Any:
        """Wait until the status has no errors but high latency, and all indexes are built. Returns the status."""
        return json.loads(await self.moot("status", "--json", "--wait-healthy", "--timeout", str(self.timeout_s - 10)))

    async def switch(self, load: Load, *names: str) -> None:
        """Restart servers on the other release, one after the other, with each node in maintenance."""
        for name in names:
            server = self.local.find(name)
            if not server.is_router:
                await self.moot("node", "maintenance", name)
            assert await asyncio.to_thread(self.local.stop, server)
            self.upgraded ^= {name}
            await self.start(server)
            if not server.is_router:
                await self.healthy(self.timeout_s)
                await self.moot("node", "maintenance", name, "--end")
            await load.flows()
            await load.watches_advance()

    async def switch_plainly(self, load: Load, *names: str) -> None:
        """Restart servers on the other release, one after the other. Only `/-/ready` tells when to go on."""
        for name in names:
            server = self.local.find(name)
            await self.stop(server)
            if name in self.upgraded:  # release 0.8.0 fails an assertion if it stops during a slow handler
                assert self.local.exit_code(server) == 0
            self.upgraded ^= {name}
            await self.start(server)
            await load.watches_advance()

    async def lead(self, node: LocalNode) -> None:
        """Make a node the leader of all shards."""
        for shard in (await self.ask(node, "ListShards")).shards:
            await self.transfer(shard.shard_id, node.node_id)

    async def check(self, release: str) -> None:
        """Check that the cluster is healthy on one release, that its replicas agree, and that no server has logged an error."""

        async def is_healthy() -> None:
            status = await self.wait_healthy()
            assert len(status["routers"]) == 2
            assert {each["about"] for each in status["findings"] if each["severity"] == "error"} <= {"slow"}
            assert all(node["version"].startswith(release) for node in (*status["nodes"], *status["routers"]))

        await soon(is_healthy)
        await until(lambda: same_record(self, SPACE, KEY), "equal replicas")
        assert await none_halted(self)
        for node in self.nodes:
            assert not (await self.ask(node, "ListDivergences")).divergences
        assert not [line for server in self.local.servers for line in self.errors(server)]


@asynccontextmanager
async def operated_cluster(
    version: str,
    folder: Path,
    patch: pytest.MonkeyPatch,
    *users: str,
    kind: type[OperatedCluster] = OperatedCluster,
    **settings: str | int,
) -> AsyncIterator[OperatedCluster]:
    """Run a cluster of an earlier release, with the space of the load and with tokens for ann@acme and `users`."""
    live = kind(folder / "cluster", complete_code(version, folder), patch, settings)
    secrets = live.local.secrets_path
    secrets.write_text(await live.moot("secrets", "create", connected=False))
    async with live:
        live.operator = ["--node-data", str(live.local.data_path(live.nodes[0]))]
        for authority in ("staff", "acme", "service"):
            await live.moot("authority", "add", authority, "--cluster")
        await live.moot("access", "grant", OPERATOR, "operator", "--reason", "on call")
        await live.write_context()
        for user in ("ann@acme", *users):
            live.tokens[user] = (await live.moot("token", "create", user, "--ttl", "1d")).strip()
        await live.moot("space", "deploy", SPACE, str(LEDGER))
        live.credential.touch(0o600)
        live.credential.write_text(await live.moot("secrets", "router", str(secrets), "--name", "127.0.0.1", connected=False))
        live.local.scale_routers(2)
        for router in live.local.routers:
            await live.start(router)
        yield live


def complete_code(version: str, folder: Path) -> Path:
    """Unpack a release from its commit, because the packed code lacks modules that its CLI imports."""
    (commit,) = (each.commit for each in packed() if each.version == version)
    archive = folder / "release.tar"
    try:
        archive.write_bytes(released(commit, omitted=()))
    except (subprocess.CalledProcessError, FileNotFoundError):
        pytest.skip(f"this checkout does not have commit {commit}")
    return unpacked(Release(version, commit, archive), folder)
