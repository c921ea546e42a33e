"""Tests that an operator can upgrade a secure cluster with routers, roll it back, and finish the upgrade, under load."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import pytest

import cluster
from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import WITHIN_S, patient_client, until
from cluster.client import connect
from cluster.errors import PermissionDenied, TooLarge, Unauthenticated
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.local.routers import wait_for_router
from tests.cli.terminal import TIMEOUT_S, environment
from tests.end_to_end.clusters import soon
from tests.upgrade.mixed_cluster import MixedCluster, none_halted, same_record
from tests.upgrade.release import ROOT, Release, packed, released, unpacked

pytestmark = [pytest.mark.slow, pytest.mark.extended]

EARLIER = "0.4.0"
KEY = "first"
PAGE_USERS = {"ben@acme": "n1", "cem@acme": "r1"}
"""The users for whom the delegate requests tokens, and the servers that issue them."""
LARGE = "x" * 1000
"""A presence value that only the current release accepts."""
ROOM = """
from cluster import Document, Presence, Record, anyone, field

class Note(Record):
    text: str

class Room(Document, on_missing="create"):
    gate = anyone
    notes: Presence[Note] = field.public()
"""


class OperatedCluster(MixedCluster):
    """A secure cluster with two routers. The earlier release, which is in `code`, issues all secrets and credentials."""

    def __init__(self, folder: Path, code: Path, patch: pytest.MonkeyPatch) -> None:
        super().__init__(folder, shards=2, secure=True)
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
            subprocess.run, command, cwd=folder, env=environment(), capture_output=True, text=True, timeout=TIMEOUT_S
        )
        assert done.returncode == code, f"{arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def client(self, *nodes: LocalNode, principal: str = "ann@acme", settings: Settings | None = None) -> connect:
        """A client with the token of `principal`, or else with that of ann@acme."""
        proof = {**self._way.proof(""), "token": self.tokens.get(principal, self.tokens["ann@acme"])}
        return patient_client([node.address for node in nodes], proof, settings)

    async def start(self, server: LocalNode) -> None:
        """Start a node or router on its release, and wait until it serves."""
        self.code = None if server.node_id in self.upgraded else self.earlier
        self.local.directory(server).mkdir(exist_ok=True)
        self.link(server)
        if server.is_router:
            await asyncio.to_thread(self.local.start, server, ["--router-credential", str(self.credential)])
            await wait_for_router(self.local, server, WITHIN_S)
        else:
            await asyncio.to_thread(self.local.start, server)
            await self.healthy()

    async def switch(self, load: Load, *names: str) -> None:
        """Restart servers on the other release, one after the other."""
        for name in names:
            server = self.local.find(name)
            if not server.is_router:
                await self.moot("node", "maintenance", name)
            assert await asyncio.to_thread(self.local.stop, server)
            self.upgraded ^= {name}
            await self.start(server)
            if not server.is_router:
                await self.moot("node", "maintenance", name, "--end")
            await load.flows()
            await load.watches_advance()

    async def lead(self, node: LocalNode) -> None:
        """Make a node the leader of all shards."""
        for shard in (await self.ask(node, "ListShards")).shards:
            await self.transfer(shard.shard_id, node.node_id)


@pytest.fixture
def code(tmp_path: Path) -> Path:
    """The folder with the complete code of the earlier release. The packed code lacks modules that its CLI imports."""
    (commit,) = (each.commit for each in packed() if each.version == EARLIER)
    archive = tmp_path / "release.tar"
    try:
        archive.write_bytes(released(commit, omitted=()))
    except (subprocess.CalledProcessError, FileNotFoundError):
        pytest.skip(f"this checkout does not have commit {commit}")
    return unpacked(Release(EARLIER, commit, archive), tmp_path)


async def test_a_secure_cluster_with_routers_is_upgraded_rolled_back_and_upgraded_for_good(
    tmp_path: Path, code: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    live = OperatedCluster(tmp_path / "cluster", code, monkeypatch)
    live.local.secrets_path.write_text(await live.moot("secrets", "create", connected=False))
    async with live:
        await set_up(live, tmp_path)
        async with Load(live, [KEY], clients=2, in_flight=1) as load:
            await live.switch(load, "n1", "r1")
            await live.moot("access", "grant", "shop@acme", "delegate:acme", "--reason", "the web shop")
            await check_mixed(live, load)
            await live.switch(load, "n2")
            await live.moot("node", "finish-upgrade", code=4)
            await check_mixed(live, load)
            await live.switch(load, "n3", "r2")
            await check_cluster(live, cluster.__version__)

            assert not json.loads(await live.moot("shards", "retired", "list", "--json"))["retired_copies"]
            await live.switch(load, "n1", "r1", "n2", "n3", "r2")
            await check_cluster(live, EARLIER)
            await check_page_tokens(live)

            await live.switch(load, "r1", "n1", "n2", "n3")
            await check_earlier_router(live, tmp_path)
            await live.switch(load, "r2")
            await live.moot("node", "finish-upgrade")
            await load.flows()
            await check_page_tokens(live)
            await load.settle()
            print(f"{await load.verify()} writes acknowledged, longest pause {load.longest_pause_ms:.0f} ms")
        await check_cluster(live, cluster.__version__)


async def set_up(live: OperatedCluster, folder: Path) -> None:
    """Issue the credentials, deploy the spaces and start the routers. Later commands use the operator's token."""
    context, room = str(folder / "operator.toml"), folder / "room.py"
    live.operator = ["--node-data", str(live.local.data_path(live.nodes[0]))]
    for authority in ("staff", "acme"):
        await live.moot("authority", "add", authority, "--cluster")
    await live.moot("access", "grant", "olga@staff", "operator", "--reason", "on call")
    await live.moot("token", "create", "olga@staff", "--ttl", "1d", "--context", context)
    live.operator = ["--context", context]
    for user in ("ann@acme", "shop@acme"):
        live.tokens[user] = (await live.moot("token", "create", user, "--ttl", "1d")).strip()
    room.write_text(ROOM)
    await live.moot("space", "deploy", "room", str(room))
    await live.moot("space", "deploy", SPACE, str(LEDGER))
    secrets = str(live.local.secrets_path)
    live.credential.touch(0o600)
    live.credential.write_text(await live.moot("secrets", "router", secrets, "--name", "127.0.0.1", connected=False))
    live.local.scale_routers(2)
    for router in live.local.routers:
        await live.start(router)


async def check_mixed(live: OperatedCluster, load: Load) -> None:
    """Check a cluster in which n1 and r1 are upgraded, and n3 and r2 are not."""
    new, old = live.nodes[0], live.nodes[2]

    async def issue(server: LocalNode, user: str) -> str:
        async with live.client(server, principal="shop@acme") as shop:
            return str((await shop.admin("CreateToken", principal=user, duration_ms=3_600_000, spaces=["room"])).token)

    for user, name in PAGE_USERS.items():
        live.tokens[user] = await until(partial(issue, live.local.find(name), user), f"{name} knows the delegate")
    await check_page_tokens(live)
    await check_presence(live, new, old)
    for leader in (new, old):
        await live.lead(leader)
        await live.kill(leader)
        await load.flows()
        await load.watches_advance()
        await live.start(leader)


async def check_earlier_router(live: OperatedCluster, folder: Path) -> None:
    """While only r2 is not upgraded, neither `finish-upgrade` nor a new space makes the cluster reject it."""

    async def is_listed() -> None:
        routers = json.loads(await live.moot("nodes", "--json"))["routers"]
        assert [each["version"] for each in routers] == [cluster.__version__, EARLIER]

    await soon(is_listed)
    await live.moot("node", "finish-upgrade", code=4)
    await live.moot("space", "deploy", "hall", str(folder / "room.py"))
    async with live.client(live.local.find("r2")) as client:
        await until(lambda: client.read("hall", KEY), "the earlier router serves the new space")


async def check_page_tokens(live: OperatedCluster) -> None:
    """A delegate's token works only for its space, and only at upgraded servers. One from a router works only at routers."""
    for (user, issuer), server in product(PAGE_USERS.items(), live.local.servers):
        if server.node_id in live.upgraded and (server.is_router or not live.local.find(issuer).is_router):
            async with live.client(server, principal=user) as page:
                await page.read("room", KEY)
                with pytest.raises(PermissionDenied):
                    await page.read(SPACE, KEY)
                with pytest.raises(PermissionDenied):
                    await page.admin("CreateToken", principal=user, duration_ms=60_000, spaces=["room"])
        else:
            with pytest.raises(Unauthenticated):
                await live.client(server, principal=user).__aenter__()


async def check_presence(live: OperatedCluster, new: LocalNode, old: LocalNode) -> None:
    """A large presence value needs an upgraded router and an upgraded leader. Without them, the watch continues."""
    routers = live.local.routers
    for number, change in enumerate((partial(live.lead, old), partial(live.stop, routers[0]))):
        await live.lead(new)
        async with live.client(*routers) as client, client.watch("room", f"presence-{number}") as watch:
            watch.present({"text": LARGE})
            await shows(watch, LARGE)
            await change()
            with suppress(TooLarge):  # a router reports that it drops the value, but a new leader does not
                await shows(watch)
            watch.present({"text": LARGE + "x"})
            with pytest.raises(TooLarge):
                await shows(watch, LARGE + "x")
            watch.present({"text": "small"})
            await shows(watch, "small")
    await live.start(routers[0])


async def shows(watch: AsyncIterator[Any], *texts: str) -> None:
    """Wait until the view has exactly these presence values."""
    async with asyncio.timeout(WITHIN_S):
        while tuple(note["text"] for note in (await anext(watch)).view["notes"].values()) != texts:
            pass


async def check_cluster(live: OperatedCluster, release: str) -> None:
    """The cluster is healthy on one release, its replicas agree, and no server has logged an error."""

    async def is_healthy() -> None:
        status = json.loads(await live.moot("status", "--json"))
        assert len(status["routers"]) == 2
        assert status["healthy"]
        assert all(node["version"].startswith(release) for node in (*status["nodes"], *status["routers"]))

    await soon(is_healthy)
    assert "delegate" in await live.moot("access", "list")
    await until(lambda: same_record(live, SPACE, KEY), "equal replicas")
    assert await none_halted(live)
    for node in live.nodes:
        assert not (await live.ask(node, "ListDivergences")).divergences
    assert not [line for server in live.local.servers for line in live.errors(server)]
