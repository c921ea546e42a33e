"""Loads code on this machine, and fetches the code of a space."""

from __future__ import annotations

from typing import Any

from cluster.cli.cluster_calls import Cluster
from cluster.client import Client
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.tools.transfer.calls import insist


def load(bundle: Bundle) -> DocumentProgram:
    """Load a bundle on this machine. Raises InvalidBundle, TooLarge or UnsupportedPython."""
    return BundleLoader().load(bundle.encode())


def deployed_bundle(cluster: Cluster, space: str) -> bytes:
    """Return the code that a space runs, waiting while the node fetches or compiles it. Raises UnknownSpace."""

    async def fetch(client: Client) -> bytes:
        described: Any = await insist(client.admin, "GetSpace", space=space)
        code: Any = await client.admin("GetBundle", code_hash=described.space.code_hash)
        return bytes(code.bundle)

    return cluster.call(fetch)
