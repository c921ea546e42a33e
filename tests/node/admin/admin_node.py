"""A node that serves administrative calls."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any, cast

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from cluster.documents.runtime import Code
from cluster.errors import HandlerRefused
from cluster.foundation.access import on_behalf_of
from cluster.foundation.security.tokens import TokenSigner
from cluster.gossip.messages import State
from cluster.node.admin import access
from cluster.node.admin.context import AdminContext, Row, Security
from cluster.node.system_document import SystemDocumentClient
from cluster.shard.model.code.deployments import Space
from tests.node.admin.full_requests import full_request
from tests.shard.system.access_cluster import Cluster

KEY = Ed25519PrivateKey.generate()
FINGERPRINT = bytes(range(32))


class Node:
    """A node whose system document is there at once."""

    def __init__(self, who: str = "n1@node", *, secure: bool = True) -> None:
        self.who = who
        self.cluster = Cluster(secure=secure)
        self.cluster.now_ms = int(time.time() * 1000)
        self.spaces: tuple[Space, ...] = ()
        nodes = [
            SimpleNamespace(
                node=name,
                state=state,
                address=SimpleNamespace(host=f"10.0.0.{name[1]}", peer_port=7401),
                client_address=f"10.0.0.{name[1]}:7400",
            )
            for name, state in (("n0", State.ALIVE), ("n1", State.ALIVE), ("n2", State.DEAD))
        ]
        signer = TokenSigner(KEY, "c1")
        self.context = cast(
            AdminContext,
            SimpleNamespace(
                cluster_id="c1",
                core=SimpleNamespace(
                    node="n1",
                    metadata=self,
                    code=SimpleNamespace(bundles=SimpleNamespace(get=lambda code: b"code")),
                    now_ms=0.0,
                    connected=set(),
                    archiver=None,
                    context=SimpleNamespace(
                        cluster_time=SimpleNamespace(read=lambda now_ms: self.cluster.now_ms, ahead_ms=0.0)
                    ),
                ),
                nodes=lambda: nodes,
                system_document=self,
                security=Security(signer, FINGERPRINT, "PEM") if secure else None,
            ),
        )

    @property
    def current(self) -> Any:
        return msgspec.structs.replace(self.cluster.instance.metadata, spaces=self.spaces)

    decide = SystemDocumentClient.decide

    async def send(self, channel: str, payload: dict[str, Any]) -> dict[str, Any]:
        outcome = self.cluster.run(channel, on_behalf_of(self.who), **payload)
        answer: dict[str, Any] = msgspec.json.decode(outcome.answer)
        if outcome.code is not Code.OK:
            raise HandlerRefused(answer["message"], name=answer["name"])
        return answer

    async def catch_up(self) -> None:
        pass

    async def wait_for_version(self, version: int) -> None:
        assert self.cluster.instance.metadata.version == version

    async def add_authority(self, request: Row, *, consents: bool = False) -> Row:
        prepared = await access.prepare_authority(self.context, request)
        return await prepared.run(prepared.plan.digest if consents else request["consent"])

    async def add(self, name: str = "staff") -> Row:
        return await self.add_authority(full_request("AddAuthority", name=name, reason="people"))

    async def token(self, who: str, duration_ms: int = 60_000, *spaces: str) -> Row:
        request = {"principal": who, "duration_ms": duration_ms, "spaces": list(spaces)}
        return await access.create_token(self.context, request)
