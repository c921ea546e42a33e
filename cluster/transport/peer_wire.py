"""The bytes between two nodes: framing, and the handshake that opens a connection.

    frame     = length (u32) crc32 (u32) payload        little-endian, length = bytes of payload, 1..limit
                COMPRESSED is added to the length of a compressed payload, which only peers of version 2 get
    dialler   : Hello, then frames for as long as the connection lives
    acceptor  : Hello or Refused, then nothing

A node that joins, or whose address changed, opens with an Introduction instead (`introduction`). In a secure cluster all this
is inside TLS (`tcp_tls`), and nothing is learned from a Hello before its sender has proved to be that node (`proof`).

Frames go one way only, from the node that dialled. So two nodes that dial each other at once need no tie-break, a retry never
waits for the other side, a fault proxy can treat the directions separately, and each side gets its own ECONNREFUSED when the
other's process is gone.

Invariant: no bytes from a socket raise an exception outside this module. A violation is returned as a `Refusal`.
"""

from __future__ import annotations

import struct
import zlib
from typing import Final

import msgspec

from cluster.core.lanes import Lane
from cluster.decoding import UNDECODABLE
from cluster.errors import InvalidName
from cluster.ids import NodeId, check_node
from cluster.transport.compression import decompress
from cluster.transport.peer import Refusal

MAGIC: Final = b"MOOTPEER"
PROTOCOL_VERSION_MIN: Final = 1
PROTOCOL_VERSION_MAX: Final = 4
"""The newest protocol version that this node speaks. Each version includes the earlier ones, so test for a feature with `>=`.

Version 2 (release 0.2) adds compressed frames, and the channels `join` and `access` of the system document.
Version 3 (release 0.3) adds bundle format 3, and the commands that need `LIMITS_PROTOCOL_VERSION`.
Version 4 (release 0.4) adds no messages. It identifies the nodes that can run code deployed by that release.
"""
HELLO_BYTES_MAX: Final = 4096
"""The largest frame that a peer may send before its Hello was accepted."""

HEADER: Final = struct.Struct("<II")
COMPRESSED: Final = 1 << 31


def frame_header(frame: bytes, flag: int = 0) -> bytes:
    """The eight bytes that go before `frame`. flag: COMPRESSED or 0."""
    return HEADER.pack(len(frame) | flag, zlib.crc32(frame))


class FrameDecoder:
    """Splits a byte stream into frames, and checks each. takes_compressed: set when the peer has said Hello.

    `failure` is set at the first violation and stays; frames before it are still returned, none after it.
    """

    __slots__ = ("_chunks", "_needed", "_waiting", "failure", "frame_bytes_max", "takes_compressed")

    def __init__(self, frame_bytes_max: int) -> None:
        self.frame_bytes_max = frame_bytes_max
        self.takes_compressed = False
        self.failure: Refusal | None = None
        self._chunks: list[bytes] = []
        self._waiting = 0
        self._needed = HEADER.size

    def feed(self, data: bytes) -> list[bytes]:
        """Add bytes from the socket. Returns the frames that are complete now.

        Work is linear in the bytes received: an incomplete frame is joined once, when its last chunk is there.
        """
        if self.failure is not None:
            return []
        if self._waiting:
            self._chunks.append(data)
            self._waiting += len(data)
            if self._waiting < self._needed:
                return []
            data = b"".join(self._chunks)
            self._chunks.clear()
            self._waiting = 0
        return self._cut(data)

    def _cut(self, data: bytes) -> list[bytes]:
        frames: list[bytes] = []
        end = len(data)
        offset = 0
        needed = HEADER.size
        while end - offset >= HEADER.size:
            length, checksum = HEADER.unpack_from(data, offset)
            compressed = length >= COMPRESSED and self.takes_compressed
            if compressed:
                length -= COMPRESSED
            if not 1 <= length <= self.frame_bytes_max:
                self.failure = Refusal.FRAME_TOO_LARGE if length else Refusal.MALFORMED
                return frames
            start = offset + HEADER.size
            if end - start < length:
                needed = HEADER.size + length
                break
            frame = data[start : start + length]
            if zlib.crc32(frame) != checksum:
                self.failure = Refusal.CHECKSUM_MISMATCH
                return frames
            if compressed:
                original = decompress(frame)
                if original is None:
                    self.failure = Refusal.MALFORMED
                    return frames
                frame = original
            frames.append(frame)
            offset = start + length
        if offset < end:
            self._chunks.append(data[offset:] if offset else data)
            self._waiting = end - offset
        self._needed = needed
        return frames


class Hello(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The sender, and the node that it means to reach.

    version_min, version_max: protocol versions that the sender speaks; the highest common one is used.
    boot_generation: rises with every start of the process; tells a restarted peer from a reconnecting one.
    dial: rises with every dial of the sending process; of two connections for one lane the later dial counts.
    process: tells apart processes with copies of one data directory. The one that began earlier has the lower value. Empty from
        release 0.1, which ignores it.
    """

    version_min: int
    version_max: int
    cluster_id: str
    node: str
    target: str
    boot_generation: int
    lane: int
    dial: int
    process: str = ""


class Refused(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The acceptor's answer instead of a Hello; it closes the connection after it."""

    refusal: str


class Introduction(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A node asks to join, or tells its current addresses.

    cluster_id: as hexadecimal digits; empty for a node that joins. directory: the id of its data directory, likewise.
    wall_ms: its clock when this was sent.

    In a secure cluster also: key, the fingerprint of the node's own key as hexadecimal digits; invitation, the secret of the
    one that it uses. client_address: `host:port` for clients, if that is not `host` and `client_port`.

    starting: the node only asks whether it may start, because it is registered and no other process has its name.
    secrets: the number of the cluster's secrets that it has. If they were replaced since, it gets the newest.

    Release 0.1 ignores these fields.
    """

    version_min: int
    version_max: int
    release: str
    cluster_id: str
    node: str
    directory: str
    host: str
    peer_port: int
    gossip_port: int
    client_port: int
    host_label: str
    zone: str
    wall_ms: int
    key: str = ""
    invitation: str = ""
    client_address: str = ""
    starting: bool = False
    secrets: int = 0


class AuthorityRequest(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Somebody with an invitation asks for the certificate of the cluster's authority. It says nothing about the sender."""


class Authority(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The answer. certificate: PEM."""

    certificate: str


Opening = Hello | Refused | Introduction | AuthorityRequest | Authority
_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Opening] = msgspec.msgpack.Decoder(Opening)


def encode_opening(message: Opening) -> bytes:
    """A handshake message as a complete frame, header included."""
    payload = MAGIC + _encoder.encode(message)
    assert len(payload) <= HELLO_BYTES_MAX, "node and cluster names are bounded far below this"
    return frame_header(payload) + payload


def decode_opening(frame: bytes) -> Opening | Refusal:
    """Read a handshake message; garbage gives Refusal.MALFORMED."""
    if not frame.startswith(MAGIC):
        return Refusal.MALFORMED
    try:
        return _decoder.decode(memoryview(frame)[len(MAGIC) :])
    except UNDECODABLE:
        return Refusal.MALFORMED


def is_tls(data: bytes) -> bool:
    """Whether the first bytes of a connection are TLS. As the length of a frame they would be too large for an opening."""
    return data[:1] == b"\x16" and data[1:2] in (b"", b"\x03") and data[2:3] != b"\0"


def check_hello(hello: Hello, *, cluster_id: str, own_node: NodeId, version_min: int = PROTOCOL_VERSION_MIN) -> Refusal | None:
    """Why a Hello is refused; None if it is not. Versions come first, because other fields may mean something else in
    another one. version_min: the lowest that is accepted.
    """
    if hello.version_max < version_min or hello.version_min > PROTOCOL_VERSION_MAX:
        return Refusal.VERSION_MISMATCH
    if hello.cluster_id != cluster_id:
        return Refusal.WRONG_CLUSTER
    if hello.target != own_node or hello.node == own_node:
        return Refusal.WRONG_NODE
    if hello.boot_generation < 0 or not 0 <= hello.lane < len(Lane):
        return Refusal.MALFORMED
    try:
        check_node(hello.node)
    except InvalidName:
        return Refusal.MALFORMED
    return None
