"""Measures the upload and download of a file by a Python client in the third region, while the leader is in the first."""

from __future__ import annotations

import os
import time
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from chaos.bench.load import PRINCIPAL
from chaos.bench.measuring import ProgressCallback, RunFailed
from chaos.bench.regions.clusters import NODES, SHARD, Plan, moot_cluster
from chaos.live.authored.relay import Route
from chaos.live.processes import patient_client
from cluster.documents.deploy.bundle import from_source
from cluster.tools.local.ports import HOST

FILE_BYTES: Final = 8 << 20
SPACE: Final = "box"
SOURCE: Final = """
from moot import Blob, Command, Document, anyone, field, on

class Box(Document):
    gate = anyone
    file: Blob | None = field.public(None)

    @on.message
    def attach(self, ctx: Command, file: Blob) -> None:
        self.file = file
"""
LEADER: Final = NODES[0]
NEARBY: Final = NODES[-1]
"""The node in the client's region."""


async def measure_files(folder: Path, say: ProgressCallback, plan: Plan) -> dict[str, Any]:
    """Return the durations through the node in the client's region, and over a direct connection to the leader."""

    async def to_leader(*_: object) -> Route:
        return Route((NEARBY, LEADER), (LEADER, NEARBY))

    async with moot_cluster(folder) as (live, network):
        await live.deploy_bundle(SPACE, from_source(SOURCE).encode())
        await live.transfer(SHARD, LEADER)
        network.spread(plan.topology)
        with closing(await network.listen(0, live.local.find(LEADER).client_port, to_leader)) as server:
            gateways = {"nearby": live.local.find(NEARBY).address, "leader": f"{HOST}:{server.sockets[0].getsockname()[1]}"}
            found = {}
            for name, address in gateways.items():
                say(f"transferring a file through the gateway {name!r}")
                found[name] = await _transfer(address, key=name)
    return {"bytes": FILE_BYTES, "round_trip_ms": plan.topology.round_trip_ms(NEARBY, LEADER), "gateways": found}


async def _transfer(address: str, key: str) -> dict[str, float]:
    """Time an upload, until a message that refers to the file is acknowledged, and a download. Raises RunFailed."""
    data = os.urandom(FILE_BYTES)
    async with patient_client([address], {"principal": PRINCIPAL}) as client:
        await client.create(SPACE, key)
        began_s = time.monotonic()
        blob = await client.upload(SPACE, key, data)
        await client.send(SPACE, key, "attach", {"file": blob})
        uploaded_s = time.monotonic()
        downloaded = await client.blob(SPACE, key, blob.hash)
        downloaded_s = time.monotonic()
    if downloaded.data != data:
        raise RunFailed("the downloaded file differs from the uploaded one")
    return {"upload_ms": round(1000 * (uploaded_s - began_s)), "download_ms": round(1000 * (downloaded_s - uploaded_s))}
