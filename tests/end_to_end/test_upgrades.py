"""Tests for document upgrades while clients write and watch and the leader is killed.

No message is lost or applied twice, no watch ends, and the history can be replayed across the upgrades.
"""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from chaos.live.load import LEDGER, SPACE, Load
from chaos.live.processes import LiveCluster, until
from cluster.documents.deploy.bundle import code_hash, from_path
from cluster.foundation.command_errors import Exit
from cluster.shard.model.entries import CommandKind
from cluster.tools.local.local_cluster import LocalNode
from tests.cli.terminal import called
from tests.end_to_end.clusters import moot_tells, run_moot

BELL = """
from datetime import timedelta
from cluster import Command, Document, anyone, field, on

class Bell(Document, version=1):
    gate = anyone

    @on.construct
    def hang(self, ctx: Command) -> None:
        ctx.after(timedelta(hours=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass
"""
SECOND, THIRD = LEDGER.with_name("ledger_second.py"), LEDGER.with_name("ledger_third.py")


async def on_code(live: LiveCluster, key: str, path: Path) -> None:
    """Wait until the document has the code of a file at its leader.

    A document is upgraded when it is used, but only after a quorum of voters has compiled the code. So each probe reads the
    document first.
    """
    wanted = code_hash(from_path(path).encode())
    async with live.client(*live.running()) as client:

        async def probe() -> bool:
            await client.read(SPACE, key)
            leader = await live.leader_of(SPACE, key)
            return bool((await live.inspect(leader, SPACE, key)).code_hash == wanted)

        await until(probe, f"{key} runs {path.name}")


async def upgrade_fails(live: LiveCluster, key: str) -> None:
    """Wait until the document has tried the newest deployment and failed. Each probe reads the document, as above."""
    async with live.client() as client:

        async def probe() -> bool:
            await client.read(SPACE, key)
            told = await live.ask(await live.leader_of(SPACE, key), "GetSpace", space=SPACE)
            return [failed.document.key for failed in told.failed_upgrades] == [key]

        await until(probe, f"{key} is tried with the newest deployment")


@pytest.mark.extended
def test_documents_are_upgraded_while_clients_write_and_the_leader_is_killed(folder: Path) -> None:
    async def scenario() -> None:
        live = LiveCluster(folder, shards=1)
        async with live:
            await live.deploy(SPACE, LEDGER)
            async with Load(live, ["a"]) as load:
                leader = await live.leader_of(SPACE, "a")
                deployed = await run_moot(live, "space", "deploy", SPACE, str(SECOND))
                assert deployed.code == Exit.DONE, deployed.err
                await live.kill(leader)
                await load.flows()
                await on_code(live, "a", SECOND)
                live.start_all()
                await live.healthy()
                checked = await run_moot(live, "space", "deploy", SPACE, str(THIRD), "--check")
                assert checked.json["documents"][0]["commands"] > 20
                assert {row["what"] for row in checked.json["documents"][0]["differences"]} <= {"view", "state", "effect"}, (
                    "with the new code every message would get the same answer"
                )
                deployed = await run_moot(live, "space", "deploy", SPACE, str(THIRD))
                assert deployed.code == Exit.DONE, deployed.err
                await load.flows()
                await on_code(live, "a", THIRD)
                await load.settle()
                await load.verify()
            await check_history_across_upgrades(live)

    asyncio.run(scenario())


@pytest.mark.extended
def test_nodes_are_killed_while_code_is_deployed(folder: Path) -> None:
    """First the node that takes the deployment, then the leader, while the first node still catches up. No write fails."""

    async def scenario() -> None:
        live = LiveCluster(folder, shards=1)
        async with live:
            await live.deploy(SPACE, LEDGER)
            async with Load(live, ["a", "b", "c"]) as load:
                for path in (SECOND, THIRD):
                    gateway = live.running()[0]
                    victim = gateway if path == SECOND else await live.leader_of(SPACE, "a")
                    wanted = code_hash(from_path(path).encode())
                    other = next(node for node in live.nodes if node is not victim)

                    async def decided(wanted: bytes = wanted, other: LocalNode = other) -> bool:
                        return any(each.code_hash == wanted for each in (await live.ask(other, "ListSpaces")).spaces)

                    deploying = asyncio.create_task(run_moot(live, "space", "deploy", SPACE, str(path)))
                    await until(decided, f"{path.name} is decided", exact=True)
                    await live.kill(victim)
                    live.start_all()
                    deployed = await deploying
                    assert deployed.code == Exit.DONE, deployed.err
                    await load.flows()
                for key in ("a", "b", "c"):
                    await on_code(live, key, THIRD)
                await load.settle()
                await load.verify()

    asyncio.run(scenario())


async def check_history_across_upgrades(live: LiveCluster) -> None:
    def in_memory(told: dict[str, Any]) -> dict[int, int]:
        return {row["version"]: row["documents_in_memory"] for row in told["versions"]}

    shown = await moot_tells(live, "space", "show", SPACE, that=lambda told: in_memory(told) == {1: 0, 2: 0, 3: 1})
    assert shown.json["failed_upgrades"] == []
    async with live.client() as client:
        entries = (await client.read(SPACE, "a")).value
    assert len(entries["steps"]) == 2, "each hook ran once"
    assert entries["steps"] == sorted(entries["steps"])
    exported = live.local.folder / "a.json"
    assert (await run_moot(live, "doc", "log", f"{SPACE}/a", "--export", str(exported))).code == Exit.DONE
    kinds = [row["kind"] for row in json.loads(exported.read_text())["commands"]]
    assert kinds.count(CommandKind.UPGRADE.name.lower()) == 2
    replayed = await asyncio.to_thread(called, "doc", "replay", str(exported), "--json", cwd=live.local.folder)
    assert (replayed.json["equal"], replayed.json["chain"]) == (True, "verified")
    await live.converged(SPACE, "a", 1)
    inspected = await asyncio.gather(*(live.inspect(node, SPACE, "a") for node in live.nodes))
    assert len({answer.record_hash for answer in inspected}) == 1


@pytest.mark.extended
def test_a_version_without_a_needed_hook_is_refused_and_failed_upgrades_are_listed(folder: Path) -> None:
    async def scenario() -> None:
        live = LiveCluster(folder, shards=1)
        async with live:
            await live.deploy(SPACE, LEDGER)
            async with live.client() as client:
                await client.create(SPACE, "a")
                source = LEDGER.read_text().replace("version=1", "version=2")
                path = folder / "ledger.py"
                path.write_text(source.replace("entries: list[int]", "entries: list[str]").replace("(number)", "(str(number))"))
                refused = await run_moot(live, "space", "deploy", SPACE, str(path))
                assert refused.code == Exit.REFUSED
                assert "field entries: the type changed from int to str" in refused.json["error"]["message"]
                assert "ledger.py:15" in refused.json["error"]["message"]

                hook = "    @on.upgrade(since=1)\n    def go(self, ctx: Command) -> None:\n        assert self.entries[99]\n\n"
                path.write_text(source.replace("    @on.construct\n", hook + "    @on.construct\n"))
                assert (await run_moot(live, "space", "deploy", SPACE, str(path))).code == Exit.DONE
                await upgrade_fails(live, "a")
                for number in (1, 2, 3):
                    assert (await client.send(SPACE, "a", "append", {"number": number})).value == number + 1
                shown = (await moot_tells(live, "space", "show", SPACE, that=lambda told: told["failed_upgrades"])).json
                assert [row["document"] for row in shown["failed_upgrades"]] == [f"{SPACE}/a"]
                errors = (await moot_tells(live, "space", "errors", SPACE, that=lambda told: told["errors"])).json["errors"]
                assert [row["channel"] for row in errors] == ["-upgrade"], "the failed upgrade is not repeated at every use"
                assert "assert self.entries[99]" in errors[0]["traceback"]

                back = await run_moot(live, "space", "rollback", SPACE)
                assert (back.code, back.json["returns"]) == (Exit.DONE, True)
                assert (await client.send(SPACE, "a", "append", {"number": 4})).value == 5
                again = await run_moot(live, "space", "deploy", SPACE, str(THIRD))
                assert again.code == Exit.DONE
                assert (await client.send(SPACE, "a", "append", {"number": 5})).value == 6
                await on_code(live, "a", THIRD)

                path.write_text(BELL)
                assert (await run_moot(live, "space", "deploy", "bell", str(path))).code == Exit.DONE
                await client.create("bell", "tower")
                path.write_text(BELL.replace("version=1", "version=2").replace("ring", "strike"))
                waits = await run_moot(live, "space", "deploy", "bell", str(path))
                assert waits.code == Exit.REFUSED
                assert "handler ring was removed" in waits.json["error"]["message"]

    asyncio.run(scenario())
