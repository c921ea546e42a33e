"""A document with files, and requests that upload and download them."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from cluster.examples import album
from cluster.foundation.session.operations import Kind, Operation
from tests.router.http_serving import Answered, Browser

ALBUM = Path(album.__file__).read_text()


def send(browser: Browser, channel: str, payload: object, who: str = "alice@acme") -> None:
    node = browser.backend.node
    replies: list[Any] = []
    operation = Operation(1, Kind.SEND.value, "album", "wall", who, channel, json.dumps(payload).encode(), os.urandom(16))
    node.submit(node.open_stream(replies.extend), [operation], [])
    node.run()
    assert replies[0].failure is None, replies[0].failure


async def got(browser: Browser, hash: str, who: str = "alice@acme", **headers: str) -> Answered:
    browser.who = who
    return await browser.get(f"/album/wall/-blob/{hash}", {name.replace("_", "-"): value for name, value in headers.items()})
