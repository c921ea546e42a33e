"""A cluster of real nodes, each of which runs either an earlier release or the current code."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from chaos.live.load import Load
from chaos.live.processes import LiveCluster
from cluster.documents.deploy.bundle import from_path
from cluster.tools.local import launcher
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.status.status import overview_data
from tests.cli.terminal import TIMEOUT_S, environment
from tests.stored_bundles import stored
from tests.upgrade.record import samples_of

CALL_WAS_GONE = "grpc._cython.cygrpc: ExecuteBatchError raised in core by servicer method"
"""The server of grpcio logs this if a call breaks just before it sends the status. Only earlier releases run that server."""


class MixedCluster(LiveCluster):
    """Nodes of two releases. code: the folder with the code of the next node that starts; None for today's."""

    code: Path | None = None
    patch: pytest.MonkeyPatch

    def link(self, node: LocalNode) -> None:
        """Have the node run `code` when it starts: Python looks for modules first in the folder where a process starts."""
        link = self.local.directory(node) / "cluster"
        link.unlink(missing_ok=True)
        self.patch.setattr(launcher, "SUPPORTED", self.code is None)  # a copy of a process would have today's code
        if self.code is not None:
            link.symlink_to(self.code / "cluster")

    def start_all(self) -> None:
        for node in self.nodes:
            self.link(node)
            self.local.start(node)

    async def deploy_as(self, version: str, name: str, path: Path, *, pinned: bool = True) -> None:
        """Deploy a document type in the bundle format of a release."""
        format = samples_of(version)["versions"]["bundle"]
        await self.deploy_bundle(name, stored(from_path(path), format, pinned=pinned).encode())

    def errors(self, node: LocalNode) -> list[str]:
        """The errors that the node has logged, on whatever release it ran."""
        lines = self.local.log_path(node).read_text().splitlines()
        return [line for line in lines if " ERROR " in line and CALL_WAS_GONE not in line]

    async def restart_each(self, nodes: Sequence[LocalNode], code: Path | None, load: Load) -> None:
        """Restart nodes on other code, one after the other."""
        self.code = code
        for node in nodes:
            assert await asyncio.to_thread(self.local.stop, node), "it hands over its shards and ends"
            self.link(node)
            self.local.start(node)
            await self.healthy()
            await load.flows()


def run_release(code: Path, *arguments: object) -> None:
    """Run a command that must succeed with the CLI of the release in `code`."""
    command = [sys.executable, "-m", "cluster", *map(str, arguments)]
    subprocess.run(command, cwd=code, env=environment(), stdin=subprocess.DEVNULL, check=True, timeout=TIMEOUT_S)


async def releases_of(live: LiveCluster) -> list[str]:
    """The releases that `moot nodes` shows when only the first node is named."""
    return [row["version"] for row in (await overview_data([live.place(live.nodes[0])]))["nodes"]]


async def none_halted(live: LiveCluster) -> bool:
    return not any([(await live.ask(node, "ListHalted")).halted for node in live.nodes])


async def same_record(live: LiveCluster, space: str, key: str) -> bool:
    """Whether all replicas are at one position now. There they must have the same record, whatever code made it."""
    found = await asyncio.gather(*(live.inspect(node, space, key) for node in await live.holders(space, key)))
    if len({each.position.index for each in found}) > 1:
        return False
    assert len({each.record_hash for each in found}) == 1
    return True
