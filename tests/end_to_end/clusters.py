"""Helpers for tests with clusters of real processes: a cluster for several tests, and `moot` commands for a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

from chaos.live.processes import WITHIN_S, LiveCluster, NotReached, until
from cluster import health
from cluster.tools.local.local_cluster import LocalNode
from tests.cli.terminal import Finished, called

T = TypeVar("T")


def kept_running(live: LiveCluster, documents: Mapping[str, Path]) -> Iterator[LiveCluster]:
    """The body of a fixture: start a cluster, deploy document types, and kill the cluster after the last test."""

    async def start() -> None:
        await live.__aenter__()
        for name, path in documents.items():
            await live.deploy(name, path)

    async def stop() -> None:
        await live.__aexit__(None, None, None)

    asyncio.run(start())
    try:
        yield live
    finally:
        asyncio.run(stop())


async def run_moot(live: LiveCluster, *arguments: str, at: LocalNode | None = None) -> Finished:
    """Run `moot ARGUMENTS --json` with the addresses of all running nodes, or of one node. It runs in this process."""
    addresses = ",".join(node.address for node in ([at] if at is not None else live.running()))
    return await asyncio.to_thread(called, *arguments, "--json", cwd=live.local.folder, MOOT_ADDRESS=addresses)


async def moot_tells(live: LiveCluster, *arguments: str, that: Callable[[Any], object]) -> Finished:
    """Repeat a command until something holds for its JSON. The node that answers may be behind, and another one silent."""

    async def check() -> Finished:
        done = await run_moot(live, *arguments)
        assert "error" not in done.json, done.out
        assert that(done.json), done.out
        return done

    return await soon(check)


async def soon(check: Callable[[], Awaitable[T]]) -> T:
    """Repeat a function until its assertions hold, and return its result. It is for what one node has acknowledged, and the
    others learn a moment later. Fails with the last assertion when the time is up.
    """
    failed: list[AssertionError] = []

    async def probe() -> list[T]:
        try:
            return [await check()]
        except AssertionError as error:
            failed[:] = [error]
            return []

    try:
        return (await until(probe, check.__name__))[0]
    except NotReached as late:
        if failed:
            raise failed[0] from late
        raise


async def until_ready(node: LocalNode, timeout_s: float = WITHIN_S) -> None:
    """Wait until a node or router returns 200 for `/-/ready`."""

    async def is_ready() -> bool:
        return not await asyncio.to_thread(health.check, node.address)

    await until(is_ready, f"{node.node_id} is ready", timeout_s)


async def moot_prints(live: LiveCluster, *arguments: str) -> Finished:
    """Run a command as `run_moot` does, but add no --json."""
    addresses = ",".join(node.address for node in live.running())
    return await asyncio.to_thread(called, *arguments, cwd=live.local.folder, MOOT_ADDRESS=addresses)
