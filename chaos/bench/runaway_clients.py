"""Plays the recipes of `chaos.runaways` on a real cluster, through its public interfaces."""

from __future__ import annotations

import asyncio
import hmac
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from chaos.bench.measuring import RunFailed
from chaos.live.processes import LiveCluster
from chaos.runaways.recipes import GUEST_TOKEN, SILENCE_MS, SPACE, UPLOAD_BYTES, Request
from cluster.client import Client
from cluster.client.client import DOCUMENTS_SERVICE
from cluster.client.watch import Watch
from cluster.documents.runtime import ADOPT_CHANNEL, HTTP_CHANNEL
from cluster.errors import ClusterError
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.operations import Kind
from cluster.tools.local.local_cluster import LocalNode
from cluster.tools.local.ports import HOST
from cluster.v1 import documents_pb2 as wire

WEBHOOK_SECRET: Final = "the secret of a benchmark"


def write_webhook_secrets(folder: Path) -> Path:
    """Write the file with which nodes verify the webhook of the subjects, and return its path."""
    path = folder / "webhooks.toml"
    path.write_text(f'[{SPACE}.run]\nscheme = "github"\nsecrets = ["{WEBHOOK_SECRET}"]\ndocuments = "any"\n', encoding="utf-8")
    path.chmod(0o600)
    return path


class LiveClients:
    """The users of the faulty space, who are connected to one node. See `Stage`. upgraded: builds version 2 of the code."""

    def __init__(self, live: LiveCluster, node: LocalNode, client: Client, upgraded: Callable[[], bytes]) -> None:
        self._live = live
        self._node = node
        self._client = client
        self._upgraded = upgraded
        self._watches: dict[tuple[str, str], Watch] = {}
        self._fired: list[asyncio.Task[None]] = []

    async def call(self, requests: list[Request]) -> list[Any]:
        if not requests:
            await asyncio.sleep(SILENCE_MS / 1000)
        return await asyncio.gather(*map(self._perform, requests))

    def fire(self, requests: list[Request]) -> None:
        self._fired += [asyncio.create_task(self._attempt(request)) for request in requests]

    def close(self) -> None:
        """Abandon the requests that are still pending. Raises the error of one that could not be sent."""
        for task in self._fired:
            if not task.cancel():
                task.result()

    async def _attempt(self, request: Request) -> None:
        try:
            await self._perform(request)
        except ClusterError:
            return  # the bug makes most requests fail

    async def _perform(self, request: Request) -> Any:
        kind, key, who, channel, payload = request
        client = self._client.acting_as(who)
        match kind:
            case _ if channel == HTTP_CHANNEL:
                await self._send_http(request)
            case _ if channel == ADOPT_CHANNEL:
                document, token = wire.Document(space=SPACE, key=key), msgspec.json.encode({"token": GUEST_TOKEN})
                adoption = wire.SendRequest(document=document, channel=channel, payload=token)
                await client.call(DOCUMENTS_SERVICE, "Send", adoption, wire.SendResponse)
            case _ if channel == IDENTIFY_CHANNEL:
                await client.identify(SPACE, key)
            case Kind.CONTROL:
                await self._live.deploy_bundle(SPACE, self._upgraded())
            case Kind.CREATE:
                await client.create(SPACE, key)
            case Kind.SEND:
                await client.send(SPACE, key, channel, payload)
            case Kind.ADD:
                await client.document(SPACE, key).add(channel, payload["by"])
            case Kind.ANSWER:
                await client.answer(SPACE, key, payload["ask"], payload["value"])
            case Kind.DELETE:
                await client.delete(SPACE, key)
            case Kind.UPLOAD:
                await client.upload(SPACE, key, bytes(UPLOAD_BYTES))
            case Kind.QUERY:
                await client.aggregate(SPACE, channel)
            case Kind.READ:
                return (await client.read(SPACE, key)).value
            case Kind.WATCH:
                self._watches[who, key] = client.watch(SPACE, key)
                await anext(self._watches[who, key])
            case Kind.UNWATCH:
                self._watches[who, key].close()
            case Kind.ARGUMENTS:
                self._watches[who, key].show(payload)
            case Kind.PRESENT:
                self._watches[who, key].present(payload)
            case _:
                raise RunFailed(f"the benchmark cannot send {kind.name}")
        return None

    async def _send_http(self, request: Request) -> None:
        """Send a request. It is always signed, which only a webhook looks at."""
        id = secrets.token_hex()  # also the body, because a repeated body would not run
        lines = [
            f"{'GET' if request.kind is Kind.READ else 'POST'} /{SPACE}/{request.key}{request.payload['path']} HTTP/1.1",
            f"host: {HOST}:{self._node.http_port}",
            f"moot-principal: {request.who}",
            f"x-hub-signature-256: sha256={hmac.digest(WEBHOOK_SECRET.encode(), id.encode(), 'sha256').hex()}",
            f"x-github-delivery: {id}",
            f"content-length: {len(id)}",
        ]
        reader, writer = await asyncio.open_connection(HOST, self._node.http_port)
        try:
            writer.write("\r\n".join([*lines, "", id]).encode())
            await reader.readline()
        finally:
            writer.close()
