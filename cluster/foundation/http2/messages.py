"""The gRPC wire protocol over HTTP/2: length-prefixed messages, timeouts, and statuses in trailers.

See "gRPC over HTTP2" in the gRPC documentation.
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

from cluster.foundation.http2.compression import Header
from cluster.foundation.http2.headers import ResponseHead, check_header, literal
from cluster.foundation.http2.status import Metadata, StatusCode

PREFIX: Final = struct.Struct(">BL")
"""The message prefix: the compressed flag and the length."""
PREFIX_BYTES: Final = 5
ENCODINGS: Final = {b"identity": 0, b"deflate": zlib.MAX_WBITS, b"gzip": zlib.MAX_WBITS | 16}
"""The supported message encodings, with the `wbits` value that zlib needs for each."""

POST: Final = b"\x83"
STATUS_OK: Final = b"\x88"
"""`:method: POST` and `:status: 200`, as indexes into the HPACK static table."""
USER_AGENT: Final = b"moot-python"
CONTENT_TYPE: Final = b"application/grpc"
RESPONSE_HEAD: Final = (
    STATUS_OK + literal(b"content-type", CONTENT_TYPE) + literal(b"grpc-accept-encoding", b",".join(ENCODINGS))
)
TRAILERS_OK: Final = literal(b"grpc-status", b"0")
_SECONDS: Final = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
TIMEOUT_MAX: Final = 10**8
"""A `grpc-timeout` value has at most eight digits."""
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
"""Headers that gRPC reserves, which are not passed on as metadata."""
MESSAGE_SAFE: Final = " !\"#$&'()*+,/:;<=>?@[\\]^`{|}~"
"""`grpc-message` leaves every printable ASCII character unescaped, except the percent sign."""


class CallFailed(Exception):
    """An error with which the transport ends a gRPC call, independently of its handler.

    bound: the name of the server limit that was exceeded, if any.
    """

    def __init__(self, code: StatusCode, details: str, bound: str = "") -> None:
        super().__init__(details)
        self.code = code
        self.details = details
        self.bound = bound


def timeout_s(value: bytes) -> float:
    """Parse a `grpc-timeout` value into seconds. Raises CallFailed."""
    seconds = _SECONDS.get(value[-1:])
    digits = value[:-1]
    if seconds is None or not digits.isdigit() or len(digits) > 8:
        raise CallFailed(StatusCode.INTERNAL, "grpc-timeout must be at most 8 digits followed by a unit")
    return int(digits) * seconds


def metadata_of(headers: Iterable[Header]) -> Metadata:
    """Convert headers to gRPC metadata, decoding binary values. Raises CallFailed."""
    metadata: list[tuple[str, str | bytes]] = []
    for name, value in headers:
        if name.endswith(b"-bin"):
            try:
                parts = [b64decode(part + b"=" * (-len(part) % 4), validate=True) for part in value.split(b",")]
            except binascii.Error:
                raise CallFailed(StatusCode.INTERNAL, f"{name.decode()} is not valid base64") from None
            metadata += [(name.decode(), part) for part in parts]
        else:
            metadata.append((name.decode(), value.decode("latin-1")))
    return tuple(metadata)


@functools.lru_cache
def timeout_header(timeout_ms: int) -> bytes:
    """Encode a `grpc-timeout` header. It is rounded up to two significant digits, so that most calls have identical headers."""
    unit = 10 ** max(0, len(str(timeout_ms)) - 2)
    rounded = -(-timeout_ms // unit) * unit
    value = b"%dm" % rounded if rounded < TIMEOUT_MAX else b"%dS" % min(rounded // 1000, TIMEOUT_MAX - 1)
    return literal(b"grpc-timeout", value)


def request_headers(path: str, scheme: str, authority: str, metadata: Metadata) -> bytes:
    """Encode the request headers of a call. Raises Malformed if the metadata is not valid as headers."""
    block = POST + literal(b":scheme", scheme.encode()) + literal(b":path", path.encode())
    block += literal(b":authority", authority.encode()) + literal(b"te", b"trailers")
    block += literal(b"content-type", CONTENT_TYPE) + literal(b"user-agent", USER_AGENT)
    for each in metadata:
        name, value = _header(*each)
        check_header(name, value)
        block += literal(name, value)
    return block


class Outcome(NamedTuple):
    """The final status of a gRPC call: its code, message and trailing metadata."""

    code: StatusCode
    details: str = ""
    trailers: Metadata = ()


DONE: Final = Outcome(StatusCode.OK)


def outcome_of(response: ResponseHead, trailers: ResponseHead) -> Outcome:
    """Determine a call's final status. In a trailers-only response, `response` and `trailers` are the same."""
    if trailers.context is None:
        found = dict(trailers.headers)
        if b"grpc-status" not in found:
            return without_status(response)
        trailers.context = _outcome_of(found, trailers.headers)
    outcome: Outcome = trailers.context
    return outcome


def _outcome_of(found: dict[bytes, bytes], headers: Iterable[Header]) -> Outcome:
    code = _CODES.get(found[b"grpc-status"], StatusCode.UNKNOWN)
    try:
        metadata = metadata_of(each for each in headers if each[0] not in _NO_METADATA)
    except CallFailed as failed:
        return Outcome(failed.code, failed.details)
    if code is StatusCode.OK and not metadata:
        return DONE
    return Outcome(code, unquote(found.get(b"grpc-message", b"").decode("latin-1"), errors="replace"), metadata)


def is_grpc(response: ResponseHead) -> bool:
    """Whether a response's body consists of gRPC messages, unlike the error page of a proxy."""
    return response.status == 200 and dict(response.headers).get(b"content-type", CONTENT_TYPE).startswith(CONTENT_TYPE)


def without_status(response: ResponseHead) -> Outcome:
    """Derive a status from a response without `grpc-status`. See "HTTP to gRPC status code mapping" in the gRPC docs."""
    if response.status != 200:
        code = _CODE_BY_HTTP_STATUS.get(response.status, StatusCode.UNKNOWN)
        cause = ", so a proxy limits the size of requests" if response.status == 413 else ""
        return Outcome(code, f"the response is plain HTTP, not gRPC: status {response.status}{cause}")
    kind = dict(response.headers).get(b"content-type", b"")
    if not kind.startswith(CONTENT_TYPE):
        return Outcome(StatusCode.UNKNOWN, f"the response is plain HTTP, not gRPC: {kind[:100].decode('latin-1')!r}")
    return Outcome(StatusCode.UNKNOWN, "the call ended without a status")


def trailers(code: int, details: str, metadata: Iterable[tuple[str, str | bytes]]) -> bytes:
    """Encode the trailers that end a call."""
    block = literal(b"grpc-status", b"%d" % code)
    if details:
        block += literal(b"grpc-message", quote(details, safe=MESSAGE_SAFE).encode())
    return block + b"".join(literal(*_header(*each)) for each in metadata)


def _header(name: str, value: str | bytes) -> Header:
    plain = value.encode() if isinstance(value, str) else value
    return name.encode(), b64encode(plain).rstrip(b"=") if name.endswith("-bin") else plain


def frame_message(message: bytes) -> bytes:
    """Add the gRPC length prefix to a message."""
    return PREFIX.pack(0, len(message)) + message


def frame_parts(first: bytes, *rest: bytes) -> tuple[bytes, ...]:
    """Like `frame_message`, for a message in several parts."""
    return PREFIX.pack(0, len(first) + sum(map(len, rest))) + first, *rest


class CompressedMessage(bytes):
    """A gRPC message that is still compressed.

    A frame of compressed messages can expand a thousandfold, but the connection's limits count only the compressed bytes. Each
    message is therefore decompressed only when it is read.
    """

    __slots__ = ()


class MessageReader:
    """An incremental parser that extracts length-prefixed gRPC messages from the chunks of a body.

    window_bits: the zlib `wbits` of the call's encoding, or 0 if it is uncompressed.
    """

    __slots__ = ("_held", "_message_bytes_max", "_needed", "_window_bits", "size")

    def __init__(self, message_bytes_max: int, window_bits: int) -> None:
        self._message_bytes_max = message_bytes_max
        self._window_bits = window_bits
        self._held = bytearray()  # a list of small chunks would have too much memory overhead
        self._needed = PREFIX_BYTES
        self.size = 0
        """The buffered bytes of an incomplete message."""

    @property
    def lacks(self) -> int:
        """How many bytes are needed to complete the current message."""
        return self._needed - self.size if self.size else 0

    def feed(self, data: bytes) -> list[bytes]:
        """Add a chunk and return the completed messages, which may be `CompressedMessage`. Raises CallFailed."""
        if self.size or len(data) < self._needed:
            self._held += data
            self.size += len(data)
            if self.size < self._needed:
                return []
            data = bytes(self._held)

        messages: list[bytes] = []
        at = 0
        size = len(data)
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
                raise CallFailed(StatusCode.INTERNAL, "a message is compressed, but no compression was negotiated")
            message = data[at + PREFIX_BYTES : end]
            messages.append(CompressedMessage(message) if data[at] else message)
            at = end

        self._held = bytearray(data[at:])
        self.size = size - at
        return messages

    def plain(self, message: CompressedMessage) -> bytes:
        """Decompress a message. Raises CallFailed."""
        decompressor = zlib.decompressobj(self._window_bits)
        try:
            plain = decompressor.decompress(message, self._message_bytes_max + 1)
        except zlib.error:
            raise CallFailed(StatusCode.INTERNAL, "cannot decompress a message") from None
        if len(plain) > self._message_bytes_max:
            raise self._too_large()
        if not decompressor.eof:
            raise CallFailed(StatusCode.INTERNAL, "a compressed message is truncated")
        return plain

    def _too_large(self) -> CallFailed:
        return CallFailed(
            StatusCode.RESOURCE_EXHAUSTED,
            f"a message must be at most {self._message_bytes_max} bytes",
            "message_bytes_max",
        )
