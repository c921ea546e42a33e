"""Tests for documents over HTTP on real nodes: any node serves any request, even while a leader is killed."""

from __future__ import annotations

import asyncio
import http.client
import json
import socket
from collections.abc import Iterator, Mapping
from itertools import cycle
from urllib.parse import urlencode

from chaos.live.processes import WITHIN_S, LiveCluster, until
from cluster.errors import ClusterError, Unavailable
from cluster.tools.local.local_cluster import LocalNode
from tests.end_to_end.clusters import soon

BOOK = "/visitors/lobby"
KEYS = 24
RETRIED = frozenset((429, 503, 504))
"""Status codes after which a client repeats a request. This is safe with the same Idempotency-Key."""


def call(
    node: LocalNode, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] | None = None
) -> tuple[int, dict[str, str], bytes]:
    """Send one request. Returns the status, the headers and the body."""
    connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=WITHIN_S)
    try:
        connection.request(method, path, body or None, {"moot-principal": "ann@acme", **(headers or {})})
        answer = connection.getresponse()
        return answer.status, {name.lower(): value for name, value in answer.getheaders()}, answer.read()
    finally:
        connection.close()


async def sign(nodes: Iterator[LocalNode], key: str) -> None:
    """Sign the book, and repeat the request at the next node until one confirms it."""
    headers = {"content-type": "application/x-www-form-urlencoded", "idempotency-key": key}

    async def signed() -> bool:
        try:
            status, _, said = await asyncio.to_thread(
                call, next(nodes), "POST", f"{BOOK}/sign", urlencode({"text": key}).encode(), headers
            )
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(str(error)) from error  # the node was killed; `until` tries again
        assert status == 303 or status in RETRIED, (status, said)
        return status == 303

    await until(signed, f"{key} is signed")


async def sign_once(node: LocalNode, text: str) -> None:
    """Sign the book without a key, so that only the gateway may retry."""
    headers = {"content-type": "application/x-www-form-urlencoded"}
    status, _, said = await asyncio.to_thread(call, node, "POST", f"{BOOK}/sign", urlencode({"text": text}).encode(), headers)
    assert status == 303, said


async def get(node: LocalNode, path: str) -> tuple[int, dict[str, str], bytes]:
    """The first answer after which a client does not ask again."""

    async def check() -> tuple[int, dict[str, str], bytes]:
        answer = await asyncio.to_thread(call, node, "GET", path)
        assert answer[0] not in RETRIED, answer
        return answer

    return await soon(check)


async def entries(node: LocalNode) -> list[str]:
    status, _, body = await get(node, f"{BOOK}/feed")
    if status != 200:
        raise ClusterError(f"{status}: {body!r}")
    return [entry["text"] for entry in json.loads(body)]


def in_turn(live: LiveCluster) -> Iterator[LocalNode]:
    """All nodes in turn, including dead ones, without end."""
    while True:
        yield from live.nodes


async def test_a_request_runs_once_with_or_without_an_idempotency_key_although_the_leader_is_killed(live: LiveCluster) -> None:
    nodes = in_turn(live)
    for number in range(KEYS // 3):
        await sign(nodes, f"before {number}")
    leader = await live.leader_of("visitors", "lobby")
    under_way = asyncio.gather(*[sign(nodes, f"meanwhile {number}") for number in range(KEYS // 3)])
    survivors = cycle([node for node in live.nodes if node is not leader])
    keyless = [f"keyless {number}" for number in range(KEYS)]
    sending = [asyncio.create_task(sign_once(next(survivors), text)) for text in keyless]
    await sending[0]
    await live.kill(leader)
    await asyncio.gather(under_way, *sending)
    for number in range(KEYS // 3):
        await sign(nodes, f"after {number}")
    wanted = [f"{when} {number}" for when in ("before", "meanwhile", "after") for number in range(KEYS // 3)]
    for key in wanted:  # repeat all requests, like a client that did not get the answers
        await sign(nodes, key)
    for node in live.running():
        found = await until(lambda node=node: entries(node), "the feed")  # type: ignore[misc]
        assert sorted(found) == sorted(wanted + keyless), "each entry is there once, on every node"


async def test_any_node_serves_pages_and_files_and_survives_garbage(live: LiveCluster) -> None:
    tags = set()
    for node in live.nodes:
        with socket.create_connection(("127.0.0.1", node.http_port), timeout=WITHIN_S) as garbage:
            garbage.sendall(b"\x16\x03\x01\x02\x00\x01\x00\r\n\r\n\xff" * 100)
            assert await asyncio.to_thread(garbage.recv, 12) == b"HTTP/1.1 400"
        status, headers, page = await get(node, f"{BOOK}/")
        assert (status, headers["content-type"]) == (200, "text/html; charset=utf-8")
        assert b"You are <b>ann@acme</b>" in page
        status, headers, _ = await get(node, f"{BOOK}/static/page.css")
        assert (status, headers["content-type"]) == (200, "text/css; charset=utf-8")
        tags.add(headers["etag"])
        status, _, said = await get(node, "/visitors/lobby/none")
        assert (status, json.loads(said)["error"]["reason"]) == (404, "NOT_FOUND")
    assert len(tags) == 1
