"""Tests for a gateway's conformance to RFC 6455, with the Autobahn suite.

The suite expects an echo server, so an echo replaces the session. The handshake, framing, validation and closing are real.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from websockets.frames import Opcode

from cluster.router.http import websocket_sessions
from cluster.router.limits import Limits
from tests.foreign import autobahn
from tests.router.serving import serving

pytestmark = pytest.mark.extended

CASES_BY_SECTION = {1: 16, 2: 11, 3: 7, 4: 10, 5: 20, 6: 145, 7: 37, 10: 1}
"""The other sections measure speed or test compression, which the gateway does not offer."""
DEVIATIONS = {
    # Binary messages are rejected, as section 7.4.1 of the RFC allows.
    *(f"1.2.{number}" for number in range(1, 9)),
    # A Pong follows the replies to the messages of the same read, as section 5.5.2 allows.
    *(f"5.{number}" for number in (6, 7, 8, 19, 20)),
    # The `websockets` library treats a Close frame between fragments as a protocol error.
    "7.1.5",
}
PASSING = ("OK", "NON-STRICT", "INFORMATIONAL")


class EchoConnection(websocket_sessions.WebSocketConnection):
    """A connection whose only messages are echoes. The suite would mistake an error message for an incorrect echo."""

    def _take(self, text: bytes) -> None:
        super()._write(Opcode.TEXT, text)

    def _write(self, opcode: Opcode, payload: bytes) -> None:
        if opcode is not Opcode.TEXT:
            super()._write(opcode, payload)


def has_passed(result: dict[str, object]) -> bool:
    # After invalid framing, the socket stays open for `CLOSING_S`, so that the error arrives. The suite hangs up sooner.
    has_lingered = result["behaviorClose"] == "FAILED BY CLIENT" and result["remoteCloseCode"] in (1002, 1007)
    return result["behavior"] in PASSING and (result["behaviorClose"] in PASSING or has_lingered)


@pytest.mark.parametrize("section", CASES_BY_SECTION)
async def test_autobahn_finds_only_the_known_deviations(section: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    await asyncio.to_thread(autobahn.install)
    monkeypatch.setattr(websocket_sessions, "WebSocketConnection", EchoConnection)
    async with serving(limits=Limits(open_timeout_ms=600_000)) as caller:
        url = f"ws://127.0.0.1:{caller.port}{websocket_sessions.PATH}"
        results = await asyncio.to_thread(autobahn.run_section, section, url, websocket_sessions.SUBPROTOCOL, tmp_path)
    assert len(results) == CASES_BY_SECTION[section]
    failed = {case for case, result in results.items() if not has_passed(result)}
    assert failed <= DEVIATIONS, f"see {tmp_path / 'index.html'}"
