"""Measures failure detection time: how soon the other nodes declare a killed node dead. The same method can be applied to serf.

serf is HashiCorp's memberlist-based gossip agent (Debian package serf), run with its LAN defaults. Each round kills one of
three members with SIGKILL at a random moment, polls the other two every POLL_S for their dead members, and restarts the member.
The results include the cost of polling: an RPC to a gateway, or a run of the `serf` command.
"""

from __future__ import annotations

import asyncio
import json
import random
import subprocess
import time
from pathlib import Path
from typing import Any, Final, Protocol

from chaos.bench.h2load import require
from chaos.bench.measuring import ProgressCallback, machine, pauses
from chaos.live.processes import LiveCluster, until
from cluster.errors import ClusterError
from cluster.tools.local.ports import choose_ports
from cluster.v1 import admin_pb2

POLL_S: Final = 0.03
DEAD_WITHIN_S: Final = 60.0
PHASE_S_MAX: Final = 1.0
SETTLED_S: Final = 1.0
ASK_TIMEOUT_S: Final = 5.0


class Contender(Protocol):
    """The interface to a three-member cluster, Moot or serf, in the failure detection benchmark.

    `seen` returns the members that `observer` considers alive, or dead if `alive` is false.
    """

    name: str

    async def kill(self, member: int) -> None: ...
    async def start(self, member: int) -> None: ...
    async def seen(self, observer: int, *, alive: bool) -> set[int]: ...


async def bench_gossip(folder: Path, say: ProgressCallback, *, rounds: int, serf: bool, seed: int | None) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `seed` determines which members are killed, and when.

    Raises NotReached or ToolMissing.
    """
    found: dict[str, Any] = {
        "rounds": rounds,
        "members": 3,
        "poll_ms": 1000 * POLL_S,
        **machine(),
    }
    async with LiveCluster(folder / "moot", 3, shards=1) as live:
        found["moot"] = await _measure(MootMembers(live), say, rounds, random.Random(seed))
    if serf:
        async with SerfMembers(folder / "serf") as other:
            found["serf"] = await _measure(other, say, rounds, random.Random(seed))
            found["serf"]["version"] = other.version
        found["ratio_p50"] = round(found["moot"]["p50_ms"] / found["serf"]["p50_ms"], 3)
    return found


async def _measure(contender: Contender, say: ProgressCallback, rounds: int, source: random.Random) -> dict[str, Any]:
    times_ms = []
    for number in range(1, rounds + 1):
        await until(lambda: _all_alive(contender), f"all of {contender.name} alive", DEAD_WITHIN_S)
        await asyncio.sleep(SETTLED_S + source.uniform(0, PHASE_S_MAX))
        victim = source.randrange(3)
        others = [member for member in range(3) if member != victim]
        began_s = time.monotonic()
        await contender.kill(victim)

        async def known(others: list[int] = others, victim: int = victim) -> bool:
            return all([victim in await contender.seen(observer, alive=False) for observer in others])

        await until(known, f"{contender.name} holds the victim dead", DEAD_WITHIN_S, exact=True)
        times_ms.append(1000 * (time.monotonic() - began_s))
        say(f"{contender.name}: {number} of {rounds}: {times_ms[-1]:.0f} ms")
        await contender.start(victim)
    return pauses("times_ms", times_ms)


async def _all_alive(contender: Contender) -> bool:
    return all([await contender.seen(observer, alive=True) >= {0, 1, 2} for observer in range(3)])


class MootMembers:
    """The failure detection benchmark's adapter for a Moot cluster of three nodes."""

    name = "moot"

    def __init__(self, live: LiveCluster) -> None:
        self._live = live

    async def kill(self, member: int) -> None:
        await self._live.kill(self._live.nodes[member])

    async def start(self, member: int) -> None:
        self._live.local.start(self._live.nodes[member])

    async def seen(self, observer: int, *, alive: bool) -> set[int]:
        state = admin_pb2.NODE_STATE_ALIVE if alive else admin_pb2.NODE_STATE_DEAD
        numbers = {node.node_id: number for number, node in enumerate(self._live.nodes)}
        try:
            listed = await self._live.ask(self._live.nodes[observer], "ListNodes")
        except ClusterError:
            return set()
        return {numbers[node.node_id] for node in listed.nodes if node.state == state}


class SerfMembers:
    """The failure detection benchmark's adapter for three serf agents, which it starts and stops."""

    name = "serf"

    def __init__(self, folder: Path) -> None:
        self._program = require("serf", "serf")
        self._folder = folder
        self._bind, self._rpc = choose_ports(2, 3)
        self._agents: list[subprocess.Popen[bytes] | None] = [None, None, None]
        self.version = ""

    async def __aenter__(self) -> SerfMembers:
        self._folder.mkdir()
        printed = (await asyncio.to_thread(self._run, "version")).stdout
        self.version = printed.splitlines()[0] if printed else "unknown"
        for member in range(3):
            await self.start(member)
        return self

    async def __aexit__(self, *error: Any) -> None:
        for member in range(3):
            await self.kill(member)

    async def kill(self, member: int) -> None:
        agent = self._agents[member]
        if agent is not None:
            agent.kill()
            await asyncio.to_thread(agent.wait)

    async def start(self, member: int) -> None:
        joins = [f"-retry-join=127.0.0.1:{port}" for number, port in enumerate(self._bind) if number != member]
        addresses = [f"-bind=127.0.0.1:{self._bind[member]}", f"-rpc-addr=127.0.0.1:{self._rpc[member]}"]
        arguments = [f"-node=s{member}", *addresses, *joins, "-retry-interval=1s"]
        self._agents[member] = await asyncio.to_thread(self._start, self._folder / f"s{member}.log", arguments)

    def _start(self, log_path: Path, arguments: list[str]) -> subprocess.Popen[bytes]:
        with log_path.open("ab") as log:
            return subprocess.Popen([self._program, "agent", *arguments], stdout=log, stderr=log)

    def _run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self._program, *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=ASK_TIMEOUT_S)

    async def seen(self, observer: int, *, alive: bool) -> set[int]:
        status = "alive" if alive else "failed"
        done = await asyncio.to_thread(self._run, "members", f"-rpc-addr=127.0.0.1:{self._rpc[observer]}", "-format=json")
        if done.returncode:
            return set()
        return {int(each["name"][1:]) for each in json.loads(done.stdout)["members"] if each["status"] == status}
