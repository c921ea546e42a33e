"""Tests that a standard WebSocket library that sends the frames in docs/websocket.md receives the documented responses."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path
from typing import Any

from websockets.asyncio.client import ClientConnection, connect

from chaos.live.processes import LiveCluster
from cluster.tools.local.examples import example
from tests.router.secure import TRUSTING, serving_securely, token_of

PAGE = (Path(__file__).parents[2] / "docs" / "websocket.md").read_text()
(PATH,) = re.findall(r"^ws://[\d.:]+(/\S+)$", PAGE, flags=re.MULTILINE)
SUBPROTOCOLS = re.findall(r"subprotocol `(\S+)`", PAGE)
FRAMES = re.findall(r"^([CS]): (.+(?:\n    .+)*)", PAGE, flags=re.MULTILINE)
TIMEOUT_S = 60


def comparable(frame: str | bytes) -> list[Any]:
    """Split a frame into its events, because batching may differ, and mask the values that differ between runs."""

    def masked(members: dict[str, Any]) -> dict[str, Any]:
        varying = {"cluster_id", "time_ms", "message"} | ({"code"} if "watch" in members else set())
        if str(members.get("payload")).startswith("ann@acme#"):
            varying.add("payload")
        return {name: type(value) if name in varying else value for name, value in members.items()}

    decoded = json.loads(frame, object_hook=masked)
    return decoded.get("events", [decoded])


async def expect(socket: ClientConnection, frame: str, *, resuming: bool) -> None:
    expected, received = comparable(frame), []
    while len(received) < len(expected):
        received += comparable(await socket.recv())
    if resuming and "view" in received[0].get("delta", {}):  # allowed by the page if the reconnect was slow
        assert received[0]["delta"]["position"] == expected[0]["delta"]["position"]
        received[0] = expected[0]
    assert received == expected


async def test_conversation_on_the_page_runs_against_a_node(folder: Path) -> None:
    conversation = [(sender, frame) for sender, frame in FRAMES if "TOKEN" not in frame]
    first, second = (at for at, (_, frame) in enumerate(conversation) if "open" in json.loads(frame))
    async with LiveCluster(folder, nodes=1, shards=1) as live:
        await live.deploy("counter", example("counter"))
        url = f"ws://{live.addresses[0]}{PATH}"
        for frames, resuming in ((conversation[first:second], False), (conversation[second:], True)):
            async with asyncio.timeout(TIMEOUT_S), connect(url, subprotocols=SUBPROTOCOLS, proxy=None) as socket:
                for sender, frame in frames:
                    await (socket.send(frame) if sender == "C" else expect(socket, frame, resuming=resuming))
                await (socket.wait_closed() if resuming else socket.close(4001))
    assert socket.close_code == 4000


async def test_token_frames_on_the_page_open_and_renew_a_session() -> None:
    opening, renewal = (frame for _, frame in FRAMES if "TOKEN" in frame)
    async with serving_securely() as gateway, asyncio.timeout(TIMEOUT_S):
        url = f"wss://127.0.0.1:{gateway.port}{PATH}"
        async with connect(url, subprotocols=SUBPROTOCOLS, ssl=TRUSTING, proxy=None) as socket:
            await socket.send(opening.replace("TOKEN", token_of("olga@staff", ttl_s=600)))
            opened = json.loads(await socket.recv())["opened"]
            await socket.send(renewal.replace("TOKEN", token_of("olga@staff", ttl_s=1200)))
            renewed = json.loads(await socket.recv())["opened"]
    assert opened["principal"] == renewed["principal"] == "olga@staff"
    assert renewed["token_expires_ms"] > opened["token_expires_ms"]
