"""Tests for a rolling upgrade and rollback of the WebAssembly engine while clients use and create such documents.

docs/internals/engine.md explains when to run them.
"""

from __future__ import annotations

import asyncio
import importlib.metadata
import itertools
import os
from collections.abc import Sequence
from pathlib import Path

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from chaos.live.processes import LiveCluster, until
from cluster.client import Client
from cluster.tools.local import launcher
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.projects.scaffold import Language, guest_files
from tests.upgrade.mixed_cluster import none_halted, same_record

pytestmark = pytest.mark.slow

SPACE = "tally"
SHARDS = 2
PAUSE_S = 0.02


def link(folder: Path, engine: Path | None) -> None:
    """Let a node find this release before the installed one: Python looks for modules first where a process starts."""
    for package in folder.glob("wasmtime*"):
        package.unlink()
    for package in engine.glob("wasmtime*") if engine else ():
        (folder / package.name).symlink_to(package)


async def restart_each(live: LiveCluster, nodes: Sequence[LocalNode], engine: Path | None) -> None:
    """Restart nodes on a release of the engine, one after the other. engine: its folder; None for the installed one."""
    for node in nodes:
        assert await asyncio.to_thread(live.local.stop, node), "it hands over its shards and ends"
        link(live.local.directory(node), engine)
        live.local.start(node)
        await live.healthy()


async def count(client: Client, sums: dict[str, int]) -> None:
    """Create documents for ever, and add to all of them."""
    for number in itertools.count():
        key = f"t{number}"
        await client.create(SPACE, key)
        sums[key] = 0
        for amount, other in enumerate(list(sums)[-5:], 1):
            sums[other] += amount
            assert (await client.send(SPACE, other, "add", {"amount": amount})).value == sums[other]
        await asyncio.sleep(PAUSE_S)


async def change_and_return(live: LiveCluster, folder: Path, engine: Path) -> None:
    async with live:
        await until(lambda: deployed(live, folder), "a node that has compiled the module")
        sums: dict[str, int] = {}
        changed: set[str] = set()
        async with live.client(principal="ann@acme") as client:
            counting = asyncio.create_task(count(client, sums))
            for nodes, release in ((live.nodes[:1], engine), (live.nodes[1:], engine), (live.nodes, None)):
                await restart_each(live, nodes, release)
                for shard in range(1, SHARDS + 1):
                    await live.transfer(shard, live.nodes[0].node_id)  # of which the others' engine differs at first
                created = len(sums)
                await until(lambda created=created: more_than(created, sums, counting), "new documents")  # type: ignore[misc]
                changed = {*changed, *(node.node_id for node in nodes)} if release else set()
                await until(lambda changed=changed: loaded(live, engine, changed), "the engines")  # type: ignore[misc]
            counting.cancel()
        for key in sums:
            await until(lambda key=key: same_record(live, SPACE, key), f"equal replicas of {key}")  # type: ignore[misc]
        await until(lambda: none_halted(live), "every replica takes part")
        for node in live.nodes:
            assert not (await live.ask(node, "ListDivergences")).divergences


async def deployed(live: LiveCluster, folder: Path) -> bool:
    await live.deploy(SPACE, folder)
    return True


async def loaded(live: LiveCluster, engine: Path, changed: set[str]) -> bool:
    """Whether these nodes run the other release, and no others."""
    return changed == {node.node_id for node in live.nodes if has_mapped(node, engine)}


def has_mapped(node: LocalNode, engine: Path) -> bool:
    return str(engine) in Path(f"/proc/{node.pid}/maps").read_text()


async def more_than(created: int, sums: dict[str, int], counting: asyncio.Task[None]) -> bool:
    assert not counting.done(), counting.exception()
    return len(sums) > created + 5


@pytest.mark.skipif("OTHER_ENGINE" not in os.environ, reason="OTHER_ENGINE names no folder with another release of wasmtime")
def test_a_cluster_changes_its_engine_under_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    engine = Path(os.environ["OTHER_ENGINE"]).resolve()
    (other,) = importlib.metadata.distributions(name="wasmtime", path=[str(engine)])
    assert other.version != importlib.metadata.version("wasmtime")
    monkeypatch.setattr(launcher, "SUPPORTED", False)  # a copy of a process would have the installed release
    folder = tmp_path / SPACE
    for name, content in guest_files(SPACE, Language.C).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    asyncio.run(change_and_return(LiveCluster(tmp_path / "cluster", shards=SHARDS), folder, engine))
