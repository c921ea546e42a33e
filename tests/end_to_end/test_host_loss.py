"""Tests that three hosts of two processes each survive the loss of each host in turn, under load.

It starts fourteen node processes, which is too expensive for a gating run.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
from pathlib import Path
from typing import Any, cast

import psutil
import pytest

from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import LiveCluster, until
from cluster.client import Settings, connect
from cluster.foundation.command_errors import Exit
from tests.end_to_end.hosts import ENVIRONMENT, NETWORK, Hosts, why_not

HOSTS = {"a": 1, "b": 2, "c": 3}
KEYS = [f"ledger-{number}" for number in range(16)]

pytestmark = [
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.extended,
]


class Machines:
    """A secure cluster with one supervisor per host. It has the part of `LiveCluster` that `Load` uses.

    nodes, gateways: the shared client address of each host.
    """

    def __init__(self, hosts: Hosts, folder: Path) -> None:
        self.nodes = self.gateways = [f"{NETWORK}.{number}:7400" for number in HOSTS.values()]
        self._hosts = hosts
        self._folder = folder
        self._environment = {**ENVIRONMENT, "HOME": str(folder)}
        self._supervisors: dict[str, subprocess.Popen[str]] = {}

    def running(self) -> list[str]:
        return self.nodes

    def client(self, *addresses: str, principal: str = "", settings: Settings | None = None, near: str = "") -> connect:
        """Connect as the only user, whatever the principal."""
        context = self._folder / "user.toml"
        return connect(*addresses, context=context, settings=settings, in_order=True, open_timeout_ms=10_000, near=near)

    async def moot(self, line: str, code: int = Exit.DONE) -> Any:
        command = ["moot", "--node-data", "a", *line.split(), "--json"]
        return json.loads(await asyncio.to_thread(self._hosts.run, "a", command, self._folder, self._environment, code))

    async def start(self, name: str, flags: str = "") -> None:
        """Start a host, and wait until both of its nodes serve."""
        log = self._folder / f"{name}.log"
        log.touch()
        before = log.read_text().count("serves on")
        line = f"moot node start --processes 2 --node-id {name} --data-dir {name} --host {NETWORK}.{HOSTS[name]} {flags}"
        self._hosts.set_link(name, up=True)
        self._supervisors[name] = self._hosts.start(name, line.split(), self._folder, self._environment)

        async def serves() -> bool:
            return log.read_text().count("serves on") >= before + 2

        await until(serves, f"host {name} serves")

    def lose(self, name: str) -> None:
        """Kill a host's processes, if it has any. As in a power failure, its peers receive no TCP resets."""
        self._hosts.set_link(name, up=False)
        if supervisor := self._supervisors.pop(name, None):
            for node in psutil.Process(supervisor.pid).children():
                node.kill()
            supervisor.kill()

    async def healthy(self) -> Any:
        return await self.moot("status --wait-healthy --timeout 75")


async def create(machines: Machines) -> None:
    """Create the cluster with one invitation per host, and wait until it has one shard per process."""
    await machines.start("a", "--init")
    for name in "bc":
        invited = await machines.moot("node invite")
        await machines.start(name, f"--join {invited['join'][0]} --invitation {invited['invitation']}")
    await machines.moot(f"space deploy {SPACE} {LEDGER}")
    await machines.moot("authority add friends --cluster")
    await machines.moot("token create ann@friends --ttl 1h --context user.toml")

    async def has_grown() -> bool:
        return bool((await machines.healthy())["shards_total"] == 1 + 6)

    await until(has_grown, "there is one shard per process")


async def reboot_under_maintenance(machines: Machines, load: Load) -> None:
    assert (await machines.moot("node maintenance --host b"))["shards_led"] == []
    assert (await machines.moot("node maintenance --host c", Exit.REFUSED))["error"]["reason"] == "UNDER_MAINTENANCE"
    machines.lose("b")
    await load.flows(4)
    await machines.start("b")
    assert (await machines.healthy())["maintenance"]["host"] == "b"
    assert (await machines.moot("node maintenance --host b --end"))["maintenance"] is None


async def drain_and_follow_a_leader(machines: Machines) -> None:
    drained = await machines.moot("node drain --host c")
    assert (drained["nodes"], drained["shards_led"]) == (["c", "c.2"], [])
    async with machines.client(machines.nodes[2], near=f"{SPACE}/{KEYS[0]}") as client:

        async def has_left() -> bool:
            await client.read(SPACE, KEYS[0])
            return client.address not in ("", machines.nodes[2])

        await until(has_left, "the client moves to the leader")
    assert (await machines.moot("node drain --host c --undo"))["standing"] == "active"


async def survive(machines: Machines) -> None:
    await create(machines)
    async with Load(cast(LiveCluster, machines), KEYS, in_flight=1) as load:
        for name in HOSTS:
            machines.lose(name)
            await load.flows(4)
            await machines.start(name)
            domains = (await machines.healthy())["failure_domains"]
            assert {each["name"]: each["may_be_lost"] for each in domains} == dict.fromkeys(HOSTS, True)
        await reboot_under_maintenance(machines, load)
        await drain_and_follow_a_leader(machines)
        await load.settle()
        assert await load.verify() > 0


def test_three_hosts_survive_the_loss_of_each_in_turn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("chaos.live.load.PACE_S", 1.0)
    monkeypatch.setenv("no_proxy", ",".join(f"{NETWORK}.{number}" for number in HOSTS.values()))
    with Hosts({**HOSTS, "laptop": 9}) as hosts, hosts.inside("laptop"):
        machines = Machines(hosts, tmp_path)
        try:
            asyncio.run(survive(machines))
        finally:
            for name in HOSTS:
                machines.lose(name)
