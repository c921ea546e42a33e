"""Configures, starts and joins the nodes of a new cluster."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from cluster.client import connect
from cluster.foundation.config import NodeConfig
from cluster.foundation.security.invitation import Invitation
from cluster.foundation.security.tokens import TokenSigner
from cluster.node.admin import secrets as admin
from cluster.node.membership import start_check
from cluster.node.membership.bootstrap import Bootstrap, bootstrap
from cluster.node.membership.credentials import load_credentials
from cluster.node.node import Node
from cluster.node.security import NodeSecurity
from cluster.shard.map import nodes as registry
from cluster.shard.map.nodes import RegisteredNode
from cluster.tools.local.ports import choose_ports
from tests.harness.shared_meter import meter_reserved
from tests.leaks.check import no_leaks

PORTS = (1, 2, 3)
STEADY = {"heartbeat_interval_ms": 150, "election_timeout_ms": 1_000}
"""For several nodes in this process. With less, each pause of it gives their shards other leaders."""


def configured(data: Path, name: str = "n2", ports: tuple[int, ...] = PORTS, **more: Any) -> NodeConfig:
    client, peer, gossip = ports
    return NodeConfig(
        node_id=name,
        data_dir=str(data),
        client_port=client,
        peer_port=peer,
        gossip_port=gossip,
        **{"disk_free_bytes_min": 0, "heartbeat_interval_ms": 20, "election_timeout_ms": 100, **more},
    )


@contextlib.asynccontextmanager
async def a_cluster(folder: Path, **settings: Any) -> AsyncIterator[tuple[Node, str]]:
    """A cluster of one, and where it can be joined."""
    ports = choose_ports(1, 3)[0]
    node = Node(configured(folder / "n1", "n1", ports, **{"init": "on", **settings}))
    await node.start()
    try:
        await comes(lambda: bool(node.core.metadata.current.nodes) and bool(known(node, "n1").directory))
        with (
            patch.object(start_check, "CHECK_S", 20.0),  # it answers, also if this process stands still for a moment
            meter_reserved(),
        ):
            async with no_leaks(node):
                yield node, f"127.0.0.1:{ports[1]}"
    finally:
        await node.stop()


def known(node: Node, name: str) -> RegisteredNode:
    return registry.get(node.core.metadata.current.nodes, name)


async def comes(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not holds():  # noqa: ASYNC110 - what is waited for tells nobody
            await asyncio.sleep(0.01)


async def boot(config: NodeConfig) -> Bootstrap:
    """Start as far as `bootstrap` goes, and close the store again."""
    async with asyncio.timeout(20):
        found = await bootstrap(config)
    found.engine.close()
    return found


FAR_MS = 1 << 50


async def invite(node: Node, expires_ms: int = FAR_MS, made_with: bytes = b"") -> str:
    """made_with: the authority of other secrets, which the cluster had before."""
    assert node._security is not None
    authority = node._security.admin.authority_fingerprint
    invitation = Invitation.create(made_with or authority)
    await node.network.system_document.send("access", {"do": "invite", "secret": invitation.digest, "expires_ms": expires_ms})
    return Invitation(authority, invitation.secret).text


def secrets_of(node: Node) -> NodeSecurity:
    assert node._security is not None
    return node._security


def client_of(node, token, secrets, **options):
    return connect(
        f"127.0.0.1:{node.config.client_port}", token=token, ca=secrets.authority.certificate_pem.decode(), **options
    )


def operator_of(node, **options):
    secrets = load_credentials(Path(node.config.data_dir)).secrets
    token = TokenSigner(secrets.token_key, node.storage.cluster_id.hex()).create("n1@node", 600, int(time.time()))
    return client_of(node, token, secrets, **options)


def context_of(node: Node) -> Any:
    return SimpleNamespace(
        core=node.core, security=secrets_of(node).admin, system_document=node.network.system_document, nodes=list
    )


async def rotate(node: Node, *, stolen: bool) -> int:
    return await admin.replace_secrets(context_of(node), 1_000, {"stolen": stolen, "reason": ""})


def no_room(*_: object, **__: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


def prepared(folder: Path, name: str = "n2", **settings: object) -> Node:
    return Node(configured(folder, name, choose_ports(1, 3)[0], **settings))
