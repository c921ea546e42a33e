"""The gRPC wire protocol over HTTP/2: messages behind their prefix, time-outs, statuses as trailers.

See "gRPC over HTTP2" in gRPC's own documentation.
"""

from __future__ import annotations

import binascii
import functools
import struct
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterable
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from cluster.http2.headers import Header, ResponseHead, check_header, literal
from cluster.http2.status import Metadata, StatusCode

PREFIX: Final = struct.Struct(">BL")
"""Whether the message is compressed, and its length."""
PREFIX_BYTES: Final = 5
ENCODINGS: Final = {b"identity": 0, b"deflate": zlib.MAX_WBITS, b"gzip": zlib.MAX_WBITS | 16}
"""How messages may be compressed, with the window bits that zlib wants to hear."""

POST: Final = b"\x83"
STATUS_OK: Final = b"\x88"
"""`:method: POST` and `:status: 200`, from the static table."""
USER_AGENT: Final = b"moot-python"
CONTENT_TYPE: Final = b"application/grpc"
RESPONSE_HEAD: Final = (
    STATUS_OK + literal(b"content-type", CONTENT_TYPE) + literal(b"grpc-accept-encoding", b",".join(ENCODINGS))
)
TRAILERS_OK: Final = literal(b"grpc-status", b"0")
_SECONDS: Final = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
TIMEOUT_MAX: Final = 10**8
"""A time-out has at most eight digits."""
_CODES: Final = {b"%d" % code: code for code in StatusCode}
_CODE_BY_HTTP_STATUS: Final[dict[int, StatusCode]] = {
    400: StatusCode.INTERNAL,
    401: StatusCode.UNAUTHENTICATED,
    403: StatusCode.PERMISSION_DENIED,
    404: StatusCode.UNIMPLEMENTED,
    429: StatusCode.UNAVAILABLE,
    502: StatusCode.UNAVAILABLE,
    503: StatusCode.UNAVAILABLE,
    504: StatusCode.UNAVAILABLE,
}
_NO_METADATA: Final = frozenset((b"grpc-status", b"grpc-message", b"grpc-accept-encoding", b"content-type"))
"""Headers that mean something to gRPC itself."""
MESSAGE_SAFE: Final = " !\"#$&'()*+,/:;<=>?@[\\]^`{|}~"
"""Every printable character but the percent sign travels as it is."""


class CallFailed(Exception):
    """A call that ends with a status before its handler has a say. bound: the one of the server that was reached."""

    def __init__(self, code: StatusCode, details: str, bound: str = "") -> None:
        super().__init__(details)
        self.code = code
        self.details = details
        self.bound = bound


def timeout_s(value: bytes) -> float:
    """A `grpc-timeout`. Raises CallFailed."""
    seconds = _SECONDS.get(value[-1:])
    if seconds is None or not value[:-1].isdigit() or len(value) > 9:
        raise CallFailed(StatusCode.INTERNAL, "grpc-timeout is a number of at most 8 digits and a unit")
    return int(value[:-1]) * seconds


def metadata_of(headers: Iterable[Header]) -> Metadata:
    """What handlers see of the headers. Raises CallFailed."""
    metadata: list[tuple[str, str | bytes]] = []
    for name, value in headers:
        if name.endswith(b"-bin"):
            try:
                parts = [b64decode(part + b"=" * (-len(part) % 4), validate=True) for part in value.split(b",")]
            except binascii.Error:
                raise CallFailed(StatusCode.INTERNAL, f"{name.decode()} is not base64") from None
            metadata += [(name.decode(), part) for part in parts]
        else:
            metadata.append((name.decode(), value.decode("latin-1")))
    return tuple(metadata)


@functools.lru_cache
def timeout_header(timeout_ms: int) -> bytes:
    """`grpc-timeout` as a header. Rounded up to two digits, so that most calls have the same headers, byte for byte."""
    unit = 10 ** max(0, len(str(timeout_ms)) - 2)
    rounded = -(-timeout_ms // unit) * unit
    value = b"%dm" % rounded if rounded < TIMEOUT_MAX else b"%dS" % min(rounded // 1000, TIMEOUT_MAX - 1)
    return literal(b"grpc-timeout", value)


def request_headers(path: str, scheme: str, authority: str, metadata: Metadata) -> bytes:
    """The header block that begins a call. Raises Malformed for metadata that no header can carry."""
    block = POST + literal(b":scheme", scheme.encode()) + literal(b":path", path.encode())
    block += literal(b":authority", authority.encode()) + literal(b"te", b"trailers")
    block += literal(b"content-type", CONTENT_TYPE) + literal(b"user-agent", USER_AGENT)
    for each in metadata:
        name, value = _header(*each)
        check_header(name, value)
        block += literal(name, value)
    return block


class Outcome(NamedTuple):
    """How a call has ended: its status, the text of that, and the metadata behind it."""

    code: StatusCode
    details: str = ""
    trailers: Metadata = ()


DONE: Final = Outcome(StatusCode.OK)


def outcome_of(response: ResponseHead, trailers: ResponseHead) -> Outcome:
    """How a call has ended. response: its first headers; for one without an answer they are the trailers, too."""
    if trailers.context is None:
        found = dict(trailers.headers)
        if b"grpc-status" not in found:
            return _without_status(response)
        trailers.context = _told(found, trailers.headers)
    outcome: Outcome = trailers.context
    return outcome


def _told(found: dict[bytes, bytes], headers: Iterable[Header]) -> Outcome:
    code = _CODES.get(found[b"grpc-status"], StatusCode.UNKNOWN)
    try:
        metadata = metadata_of(each for each in headers if each[0] not in _NO_METADATA)
    except CallFailed as failed:
        return Outcome(failed.code, failed.details)
    if code is StatusCode.OK and not metadata:
        return DONE
    return Outcome(code, unquote(found.get(b"grpc-message", b"").decode("latin-1"), errors="replace"), metadata)


def _without_status(response: ResponseHead) -> Outcome:
    """See "HTTP to gRPC status code mapping" in gRPC's own documentation."""
    if response.status != 200:
        code = _CODE_BY_HTTP_STATUS.get(response.status, StatusCode.UNKNOWN)
        return Outcome(code, f"an HTTP server answered, not a gRPC server: status {response.status}")
    kind = dict(response.headers).get(b"content-type", b"")
    if not kind.startswith(CONTENT_TYPE):
        return Outcome(StatusCode.UNKNOWN, f"an HTTP server answered, not a gRPC server: {kind[:100].decode('latin-1')!r}")
    return Outcome(StatusCode.UNKNOWN, "the call ended without a status")


def trailers(code: int, details: str, metadata: Iterable[tuple[str, str | bytes]]) -> bytes:
    """The header block that ends a call."""
    block = literal(b"grpc-status", b"%d" % code)
    if details:
        block += literal(b"grpc-message", quote(details, safe=MESSAGE_SAFE).encode())
    return block + b"".join(literal(*_header(*each)) for each in metadata)


def _header(name: str, value: str | bytes) -> Header:
    plain = value.encode() if isinstance(value, str) else value
    return name.encode(), b64encode(plain).rstrip(b"=") if name.endswith("-bin") else plain


def framed(message: bytes) -> bytes:
    """A message as it goes into the body of a response."""
    return PREFIX.pack(0, len(message)) + message


class Packed(bytes):
    """A message that is still compressed. A frame of them can be a thousand times as large when it is unpacked, and all bounds
    count what has come. So each is unpacked only when it is its turn.
    """

    __slots__ = ()


class MessageReader:
    """Takes the messages out of a body, however it was cut. window_bits: of its compression, 0 for none."""

    __slots__ = ("_held", "_message_bytes_max", "_needed", "_window_bits", "size")

    def __init__(self, message_bytes_max: int, window_bits: int) -> None:
        self._message_bytes_max = message_bytes_max
        self._window_bits = window_bits
        self._held = bytearray()  # many small pieces would take more memory than their text
        self._needed = PREFIX_BYTES
        self.size = 0
        """Bytes of a message that is not whole yet."""

    @property
    def lacks(self) -> int:
        """How many bytes the message that has begun still lacks."""
        return self._needed - self.size if self.size else 0

    def feed(self, data: bytes) -> list[bytes]:
        """The messages that are whole now, perhaps `Packed`. Raises CallFailed."""
        if self.size or len(data) < self._needed:
            self._held += data
            self.size += len(data)
            if self.size < self._needed:
                return []
            data = bytes(self._held)
        found: list[bytes] = []
        at, size = 0, len(data)
        self._needed = PREFIX_BYTES
        while size - at >= PREFIX_BYTES:
            length: int = PREFIX.unpack_from(data, at)[1]
            if length > self._message_bytes_max:
                raise self._too_large()
            end = at + PREFIX_BYTES + length
            if end > size:
                self._needed = PREFIX_BYTES + length
                break
            if data[at] and (data[at] != 1 or not self._window_bits):
                raise CallFailed(StatusCode.INTERNAL, "a message is compressed, though no compression was agreed on")
            message = data[at + PREFIX_BYTES : end]
            found.append(Packed(message) if data[at] else message)
            at = end
        self._held = bytearray(data[at:])
        self.size = size - at
        return found

    def plain(self, message: Packed) -> bytes:
        """The message as it was before compression. Raises CallFailed."""
        decompressor = zlib.decompressobj(self._window_bits)
        try:
            plain = decompressor.decompress(message, self._message_bytes_max + 1)
        except zlib.error:
            raise CallFailed(StatusCode.INTERNAL, "a message cannot be decompressed") from None
        if len(plain) > self._message_bytes_max:
            raise self._too_large()
        if not decompressor.eof:
            raise CallFailed(StatusCode.INTERNAL, "a compressed message is cut off")
        return plain

    def _too_large(self) -> CallFailed:
        return CallFailed(
            StatusCode.RESOURCE_EXHAUSTED,
            f"a message has at most {self._message_bytes_max} bytes, this one is larger",
            "message_bytes_max",
        )
