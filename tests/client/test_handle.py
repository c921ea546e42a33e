"""Tests that the base class of generated clients encodes values as the protocol requires."""

from __future__ import annotations

from typing import Any

from cluster.client import connect
from cluster.client.handle import Handle
from tests.client.cluster_of_gateways import gateways


class Desk(Handle[dict[str, Any]]):
    """As it is generated for a document whose ask takes bytes."""

    view_type = dict[str, Any]

    async def answer_got(self, ask: str, *, data: bytes) -> None:
        await self._answer(ask, "got", data)


async def test_an_answer_of_bytes_is_sent_in_base64() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal="alice@acme") as client:
        await Desk(client.document("desk", "a")).answer_got("1", data=b"hi")
        assert cluster.backend.seen[-1].payload == b'{"ask":"1","value":"aGk="}'
