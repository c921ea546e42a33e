"""An album with large files in a simulated cluster, and a client that uploads them in chunks."""

from __future__ import annotations

import base64
import hashlib
import itertools
import textwrap
from typing import Any

import msgspec

from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import Client, SimulatedNode, World

SOURCE = textwrap.dedent(
    """
    from cluster import Blob, Command, Document, Principal, field, on, read

    class Album(Document, on_missing="create"):
        films: dict[str, Blob] = field.public()
        closed: bool = field.public(False)

        @read.gate
        def admits(self, who: Principal) -> bool:
            return not self.closed or who.agent == "alice"

        @on.message
        def hang(self, ctx: Command, name: str, film: Blob) -> None:
            self.films[name] = film

        @on.message
        def take_down(self, ctx: Command, name: str) -> None:
            self.films.pop(name, None)

        @on.delete
        def may_go(self, ctx: Command) -> bool:
            return True

        @on.message
        def close(self, ctx: Command) -> None:
            self.closed = True
    """
)
ALBUM = {"space": "album"}
_numbers = itertools.count(1)


def opened(**settings: Any) -> tuple[World, Client]:
    """A cluster with albums, and a client at its first node."""
    return authored("album", SOURCE, **settings)


def film(seed: int, size: int = 3 * PART_BYTES // 2) -> bytes:
    """Bytes that no other film has."""
    return hashlib.shake_128(b"%d" % seed).digest(size)


def begin(client: Client, key: str, size: int, **more: Any) -> tuple[str, Reply]:
    """Ask whether a file may come. Returns the name of its upload."""
    upload = f"{next(_numbers):032x}"
    return upload, client.insist(Kind.UPLOAD, key, upload, b"", credit=size, index=-1, **ALBUM, **more)


def bring(client: Client, key: str, upload: str, data: bytes, **more: Any) -> dict[str, Any]:
    """Upload the parts, and wait until the file is safe. Returns its name for messages."""
    for at in [*range(0, len(data), PART_BYTES), len(data)]:
        part = data[at : at + PART_BYTES]
        reply = client.insist(Kind.UPLOAD, key, upload, part, credit=len(data), index=at, **ALBUM, **more)
        assert reply.failure is None, reply.failure
    return {**msgspec.json.decode(reply.payload), "media_type": "video/mp4", "upload": upload}


def uploaded(client: Client, key: str, data: bytes, **more: Any) -> dict[str, Any]:
    """The name of a new file."""
    upload, reply = begin(client, key, len(data), **more)
    assert reply.failure is None, reply.failure
    return bring(client, key, upload, data, **more)


def hang(client: Client, key: str, name: str, sent: dict[str, Any]) -> Reply:
    """Put a film into an album."""
    return client.insist(Kind.SEND, key, "hang", {"name": name, "film": sent}, **ALBUM)


def read(client: Client, key: str, hash: str, size: int) -> bytes:
    """The bytes of a file, as a client of this node gets them."""
    data = b""
    for part in range(1, -(-size // PART_BYTES) + 1):
        data += base64.b64decode(client.result(Kind.READ, key, f"{hash}/{part}", b"", **ALBUM)["data"])
    return data


def has(node: SimulatedNode, hash: str) -> bool:
    """Whether a node has all bytes of a file."""
    return node.core.files.store.find(hash) is not None
