"""HTTP/2 header blocks: decoding with `hpack`, validation as requests or responses, and encoding without a dynamic table.

Most calls on a connection have the same headers, and therefore byte-identical blocks. A block that does not modify the
decoder's dynamic table keeps its meaning until the table changes, so the parsed result is cached.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any, Final, Generic, TypeVar

import hpack

from cluster.foundation.http2.frames import HEADER_TABLE_DEFAULT, ErrorCode

logging.getLogger("hpack").setLevel(logging.INFO)  # at DEBUG it logs every header, including users' tokens

BLOCKS_REMEMBERED_MAX: Final = 512
BLOCK_REMEMBERED_BYTES_MAX: Final = 1024
"""Twice the size needed for a call with a token. Larger blocks are not cached."""
REMEMBERED_BYTES_MAX: Final = 512 * 1024
"""The memory limit of one connection's cache. Through the dynamic table, one byte of a block can expand to kilobytes."""
HEADER_BYTES: Final = 256
"""The memory overhead of one header, excluding its text. The text is held twice: as bytes and as decoded metadata."""
HEADER_SIZE: Final = 32
"""The overhead of one header in the size of a header list (RFC 9113, section 6.5.2)."""
DECODED_FACTOR: Final = 4
"""A header list up to this multiple of the limit is decoded and fails only its stream. A larger one is a connection error."""

OF_REQUESTS: Final = frozenset((b":method", b":path", b":scheme", b":authority"))
OF_RESPONSES: Final = frozenset((b":status",))
"""The pseudo-headers (section 8.3)."""
FORBIDDEN: Final = frozenset((b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"))
"""Connection-specific headers of HTTP/1.1, which HTTP/2 forbids (section 8.2.2)."""
_NAME_CHARACTERS: Final = frozenset(b"!#$%&'*+-.^_`|~0123456789abcdefghijklmnopqrstuvwxyz")

Header = tuple[bytes, bytes]


class Malformed(Exception):
    """A malformed HTTP/2 request or response (RFC 9113, section 8.1.1). Its stream is reset."""


class HeadersTooLarge(Malformed):
    """The header list of an HTTP/2 message exceeds the size limit."""


class Undecodable(Exception):
    """An HPACK decoding failure. It is a connection error, because the dynamic table is no longer in sync with the peer."""

    def __init__(self, code: ErrorCode, reason: str) -> None:
        super().__init__(reason)
        self.code = code


class Head:
    """The decoded headers of an HTTP/2 message. Messages with identical blocks share an instance, so it must not be modified.

    content_length: the declared body size, or None.
    context: a cache for whatever the application derives from these headers.
    """

    __slots__ = ("content_length", "context", "headers")

    def __init__(self, headers: tuple[Header, ...]) -> None:
        self.headers = headers
        self.content_length = _content_length(headers)
        self.context: Any = None


class RequestHead(Head):
    """The decoded headers and pseudo-headers of an HTTP/2 request."""

    __slots__ = ("authority", "method", "path", "scheme")

    def __init__(self, method: bytes, path: bytes, scheme: bytes, authority: bytes, headers: tuple[Header, ...]) -> None:
        super().__init__(headers)
        self.method = method
        self.path = path
        self.scheme = scheme
        self.authority = authority


class ResponseHead(Head):
    """The decoded headers or trailers of an HTTP/2 response. For trailers, `status` is 0."""

    __slots__ = ("status",)

    def __init__(self, status: int, headers: tuple[Header, ...]) -> None:
        super().__init__(headers)
        self.status = status


HeadT = TypeVar("HeadT", bound=Head)


class HeaderDecoder(Generic[HeadT]):
    """A caching HPACK decoder for one connection. Header blocks must be passed to it in the order received.

    list_bytes_max: the limit on the decoded size of one message's headers.
    understand: the parser, `request_head` or `response_head`.
    """

    __slots__ = ("_decoder", "_known", "_known_bytes", "_list_bytes_max", "_table", "_understand")

    def __init__(self, list_bytes_max: int, understand: Callable[[list[Header]], HeadT]) -> None:
        self._understand = understand
        self._list_bytes_max = list_bytes_max
        self._decoder = hpack.Decoder(max_header_list_size=DECODED_FACTOR * list_bytes_max)
        self._decoder.max_allowed_table_size = HEADER_TABLE_DEFAULT
        self._table = self._decoder.header_table
        self._known: dict[bytes, HeadT] = {}
        self._known_bytes = 0

    def head(self, block: bytes) -> HeadT:
        """Decode and validate a block. Raises Malformed, HeadersTooLarge or Undecodable."""
        known = self._known.get(block)
        if known is not None:
            return known
        headers, is_same_table = self._decode(block)
        text_bytes = sum(len(name) + len(value) for name, value in headers)
        if text_bytes + HEADER_SIZE * len(headers) > self._list_bytes_max:
            raise HeadersTooLarge(f"the header list must be at most {self._list_bytes_max} bytes")
        head = self._understand(headers)
        if is_same_table and len(block) <= BLOCK_REMEMBERED_BYTES_MAX:
            self._remember(block, head, len(block) + 2 * text_bytes + HEADER_BYTES * len(headers))
        return head

    def _remember(self, block: bytes, head: HeadT, size: int) -> None:
        if len(self._known) >= BLOCKS_REMEMBERED_MAX or self._known_bytes + size > REMEMBERED_BYTES_MAX:
            self._forget()
        self._known[block] = head
        self._known_bytes += size

    def _forget(self) -> None:
        self._known.clear()
        self._known_bytes = 0

    def decode(self, block: bytes) -> list[Header]:
        """Decode a block without validating it. Raises Undecodable."""
        return self._decode(block)[0]

    def _decode(self, block: bytes) -> tuple[list[Header], bool]:
        """Return the headers, and whether the dynamic table is unchanged. A change invalidates the cache."""
        entries = self._table.dynamic_entries
        before = (entries[0] if entries else None, len(entries), self._table.maxsize)
        try:
            headers = [(bytes(name), bytes(value)) for name, value in self._decoder.decode(block, raw=True)]
        except hpack.OversizedHeaderListError as error:
            raise Undecodable(ErrorCode.ENHANCE_YOUR_CALM, str(error)) from None
        except (hpack.HPACKError, IndexError, ValueError) as error:
            raise Undecodable(ErrorCode.COMPRESSION_ERROR, f"cannot decode the header block: {error}") from None
        newest = entries[0] if entries else None
        if newest is before[0] and (len(entries), self._table.maxsize) == before[1:]:
            return headers, True
        self._forget()  # the same bytes may now decode differently
        return headers, False


def request_head(headers: list[Header]) -> RequestHead:
    """Validate and parse request headers. Raises Malformed."""
    pseudo, regular = _split_pseudo_headers(headers, OF_REQUESTS)
    method = pseudo.get(b":method")
    path = pseudo.get(b":path")
    if not method or not path or b":scheme" not in pseudo:
        raise Malformed("a request must have :method, :scheme and :path")
    if not path.startswith(b"/") and path != b"*":
        raise Malformed(":path must start with a slash")
    return RequestHead(method, path, pseudo[b":scheme"], pseudo.get(b":authority", b""), tuple(regular))


def response_head(headers: list[Header]) -> ResponseHead:
    """Validate and parse response headers or trailers. Raises Malformed."""
    pseudo, regular = _split_pseudo_headers(headers, OF_RESPONSES)
    status = pseudo.get(b":status", b"0")
    if len(status) > 3 or not status.isdigit():
        raise Malformed(":status must be a three-digit number")
    return ResponseHead(int(status), tuple(regular))


def _split_pseudo_headers(headers: list[Header], known: frozenset[bytes]) -> tuple[dict[bytes, bytes], list[Header]]:
    """Separate the pseudo-headers, which must be in `known`, from the regular headers. Raises Malformed."""
    pseudo: dict[bytes, bytes] = {}
    regular: list[Header] = []
    for name, value in headers:
        if name.startswith(b":"):
            if regular or name in pseudo or name not in known:
                raise Malformed(f"the pseudo-header {name!r} is unknown, repeated, or follows a regular header")
            pseudo[name] = value
        else:
            check_header(name, value)
            regular.append((name, value))
    return pseudo, regular


def check_header(name: bytes, value: bytes) -> None:
    """Raise Malformed if a field is not allowed in HTTP/2 (section 8.2)."""
    if not name or not _NAME_CHARACTERS.issuperset(name):
        raise Malformed(f"{name!r} is not a valid header name: names must be lower-case tokens")
    if name in FORBIDDEN or (name == b"te" and value != b"trailers"):
        raise Malformed(f"the header {name!r} is not allowed in HTTP/2")
    if b"\n" in value or b"\r" in value or b"\0" in value:
        raise Malformed(f"the value of {name!r} contains a control character")


def _content_length(headers: tuple[Header, ...]) -> int | None:
    values = {value for name, value in headers if name == b"content-length"}
    if not values:
        return None
    value = values.pop()
    if values or not value.isdigit() or len(value) > 18:
        raise Malformed("content-length must be a single number")
    return int(value)


def literal(name: bytes, value: bytes) -> bytes:
    """Encode a header as a literal without indexing (RFC 7541, section 6.2.2)."""
    return b"\x00" + _integer(len(name)) + name + _integer(len(value)) + value


def _integer(value: int) -> bytes:
    """Encode an integer with a 7-bit prefix (RFC 7541, section 5.1)."""
    if value < 127:
        return bytes((value,))
    encoded = bytearray((127,))
    value -= 127
    while value >= 128:
        encoded.append(value & 127 | 128)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)
