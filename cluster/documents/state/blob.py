"""`Blob`: a file in the state. A value refers to it by hash, size and media type. The bytes are stored once per document,
by hash. Those of a larger file are beside the documents (`cluster.shard.files`), and the state has its size in their place.

    picture: Blob | None = field.public(None)         # views show {"hash", "size", "media_type"}, never the bytes
    self.picture = Blob(data, "image/png")            # or a parameter: {"data": base64, "media_type"} in JSON

A client uploads a larger file first, and then sends the name that it got: {"hash", "size", "media_type", "upload"}. Only the
leader of the document knows whether that name is good, so only payloads that it checks may have one (`naming_uploads`).

Views show the plain form too. Only BlobType makes it, and it has a class of its own, `Reference`. So code that looks for
blobs in a view cannot mistake an object of an author or a client for one.

Invariant: a Blob that exists has the SHA-256 and the number of its bytes, so its maker had the bytes, or has uploaded them. It
is immutable. It does not know which documents refer to it: execution/blobs.py decides which bytes are kept.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from cluster.documents.meter import METER, charge_items
from cluster.documents.state.node import Node
from cluster.documents.state.scalars import BytesType
from cluster.documents.state.types import Schema, StateType, expected
from cluster.errors import TooLarge

BLOB_BYTES_MAX: Final = 256 * 1024
"""Bytes of the largest blob. A message carries all of them through the log of every replica, so it must not hold up the
messages behind it.
"""
FILE_BYTES_MAX: Final = 256 * 1024 * 1024
"""Bytes of the largest file that a space can permit. Usually it permits much less."""
UPLOAD_DIGITS: Final = 32
MEDIA_TYPE_CHARACTERS_MAX: Final = 127
DEFAULT_MEDIA_TYPE: Final = "application/octet-stream"
HASH_DIGITS: Final = 64
PICTURES: Final = frozenset({"image/png", "image/jpeg", "image/gif", "image/webp", "image/avif"})
"""Media types that a browser shows and cannot execute. Every other type is offered for saving."""
PLAYED: Final = frozenset(
    (
        *[f"audio/{kind}" for kind in ("aac", "flac", "mp4", "mpeg", "ogg", "wav", "webm")],
        "video/mp4",
        "video/ogg",
        "video/webm",
    )
)
"""Media types of sound and films, which a browser plays only under their own name."""
BLOB_FORMAT: Final = "blob"
"""The `format` of a blob in JSON Schema."""

_BYTES: Final = BytesType("bytes")
_TOKEN = r"[a-z0-9][a-z0-9!#$&^_.+-]*"
_MEDIA_TYPE: Final = re.compile(rf"{_TOKEN}/{_TOKEN}(; ?{_TOKEN}=[A-Za-z0-9!#$&^_.+-]+)*\Z", re.ASCII)
_HASH: Final = re.compile(rf"[0-9a-f]{{{HASH_DIGITS}}}\Z", re.ASCII)
_UPLOAD: Final = re.compile(rf"[0-9a-f]{{{UPLOAD_DIGITS}}}\Z", re.ASCII)
_REFERENCE_SIZE: Final = 5 + sum(len(name) for name in ("hash", "size", "media_type")) + HASH_DIGITS + 5 + 9
_STORED_SIZE: Final = HASH_DIGITS + 10


def check_media_type(text: object) -> str:
    """Raise TypeError or ValueError unless it is a media type in lower case, such as image/png."""
    if type(text) is not str:
        raise expected("a media type as text", text)
    if len(text) > MEDIA_TYPE_CHARACTERS_MAX or not _MEDIA_TYPE.match(text):
        raise ValueError(f"a media type is like image/png, in lower case, of at most {MEDIA_TYPE_CHARACTERS_MAX} characters")
    return text


def is_blob_hash(text: str) -> bool:
    """Whether it is spelled as the hash of a blob is."""
    return _HASH.match(text) is not None


class BlobReference:
    """The part of a blob that viewers see. Immutable; compared by value.

    hash: SHA-256 of the bytes, in hexadecimal.
    size: in bytes.
    """

    __slots__ = ("hash", "media_type", "size")

    hash: str
    size: int
    media_type: str

    def __init__(self, hash: str, size: int, media_type: str) -> None:
        _put(self, hash, size, media_type)

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError("a blob cannot change: make another")

    def __delattr__(self, name: str) -> None:
        raise AttributeError("a blob cannot change: make another")

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, BlobReference):
            return NotImplemented
        return self.hash == other.hash and self.media_type == other.media_type

    def __hash__(self) -> int:
        return hash((self.hash, self.media_type))

    def __repr__(self) -> str:
        return f"<{self.media_type}, {self.size} bytes, {self.hash[:12]}>"


_set_hash, _set_size, _set_media_type = (vars(BlobReference)[name].__set__ for name in ("hash", "size", "media_type"))


def _put(reference: BlobReference, hash: str, size: int, media_type: str) -> None:
    _set_hash(reference, hash)
    _set_size(reference, size)
    _set_media_type(reference, media_type)


class Blob(BlobReference):
    """A file: `Blob(data, "image/png")`, at most 256 KiB. Without a type it is `application/octet-stream`. Besides `data` it
    has `hash` (SHA-256, hexadecimal), `size` in bytes, and `media_type`.

    In a document it may stand wherever a value may; the client sends one as a parameter. Raises TypeError, or ValueError for
    more bytes than a blob may have or a media type that is none.
    """

    __slots__ = ("_data", "_upload")

    _data: bytes | None
    _upload: str

    def __init__(self, data: bytes, media_type: str = DEFAULT_MEDIA_TYPE) -> None:
        if type(data) is not bytes:
            raise expected("bytes", data)
        if len(data) > BLOB_BYTES_MAX:
            raise ValueError(f"a blob has at most {BLOB_BYTES_MAX} bytes, not {len(data)}")
        check_media_type(media_type)
        charge_items(len(data))
        _put(self, hashlib.sha256(data).hexdigest(), len(data), media_type)
        _set_data(self, data)

    @property
    def data(self) -> bytes:
        """The bytes. Raises ValueError for an uploaded file of more than 256 KiB, whose bytes no handler reads."""
        if self._data is None:
            raise ValueError(
                f"a file of {self.size} bytes is beside the document: a handler sees its hash, size and media type"
            )
        return self._data


_set_data = vars(Blob)["_data"].__set__
_set_upload = vars(Blob)["_upload"].__set__


def uploaded_blob(hash: str, size: int, media_type: str, upload: str) -> Blob:
    """A file that a client has uploaded, to be sent. Raises ValueError for a media type that is none."""
    return _file(hash, size, check_media_type(media_type), upload)


def downloaded(data: bytes, media_type: str) -> Blob:
    """A file as a client has read it, however large it is."""
    if len(data) <= BLOB_BYTES_MAX:
        return Blob(data, media_type)
    made = _file(hashlib.sha256(data).hexdigest(), len(data), media_type)
    _set_data(made, data)
    return made


def is_file(blob: BlobReference) -> bool:
    """Whether the bytes are beside the document, and not in its state."""
    return blob.size > BLOB_BYTES_MAX


def _file(hash: str, size: int, media_type: str, upload: str = "") -> Blob:
    """A file whose bytes are beside the document. upload: what proves that the client has them."""
    made = object.__new__(Blob)
    _put(made, hash, size, media_type)
    _set_data(made, None)
    _set_upload(made, upload)
    return made


def provide(blob: Blob, data: bytes) -> None:
    """Give a blob the bytes that the document has under its hash. Raises ValueError when their number is wrong."""
    if len(data) != blob.size:
        raise ValueError(f"blob {blob.hash} has {len(data)} bytes, not {blob.size}")
    _set_data(blob, data)


def own_data(blob: Blob) -> bytes:
    """The bytes of a blob in the state that was not read from a dump. Raises ValueError for one that has no bytes yet."""
    data: bytes | None = getattr(blob, "_data", None)
    if data is None:
        raise ValueError(f"the bytes of blob {blob.hash} are missing")
    return data


class Reference(dict[str, Any]):
    """The plain and JSON form of a Blob: {"hash", "size", "media_type"}.

    blob: the value, in the writes of the running command.
    """

    __slots__ = ("blob",)

    blob: Blob | None


def _reference(blob: Blob, kept: Blob | None) -> Reference:
    made = Reference(hash=blob.hash, size=blob.size, media_type=blob.media_type)
    made.blob = kept
    return made


class BlobType(StateType):
    """Blobs have two forms in JSON. Views show a Reference; clients send {"data": base64, "media_type": text}."""

    __slots__ = ()

    def admit(self, value: Any, depth: int = 0) -> Blob:
        if type(value) is not Blob:
            raise expected("Blob", value)
        return value

    def to_plain(self, value: Any) -> Reference:
        return _reference(value, value)

    def from_plain(self, plain: Any) -> Blob:
        """A blob without its bytes: `provide` them before anybody looks."""
        if type(plain) is not dict or plain.keys() != {"hash", "size", "media_type"}:
            raise expected("a blob", plain)
        hash, size = plain["hash"], plain["size"]
        if type(hash) is not str or not is_blob_hash(hash) or type(size) is not int or not 0 <= size <= FILE_BYTES_MAX:
            raise ValueError("expected the hash and the size of a blob")
        media_type = check_media_type(plain["media_type"])
        if size > BLOB_BYTES_MAX:
            return _file(hash, size, media_type)
        blob = object.__new__(Blob)
        _put(blob, hash, size, media_type)
        return blob

    def plain_to_json(self, plain: Any) -> Reference:
        made = Reference(plain)
        made.blob = None
        return made

    def to_json(self, value: Any) -> Reference:
        return _reference(value, None)

    def from_json(self, value: Any, depth: int = 0) -> Blob:
        """Raises TooLarge for more bytes than a blob may have."""
        if type(value) is not dict:
            raise expected('an object {"data": base64, "media_type": text}', value)
        if METER.uploads and "upload" in value:
            return self._from_upload(value)
        if not {"data"} <= value.keys() <= {"data", "media_type"}:
            raise ValueError('a blob is sent as {"data": base64, "media_type": text}, or as what its upload has answered')
        text = value["data"]
        if type(text) is str and len(text) > 4 * (BLOB_BYTES_MAX + 2) // 3 + 4:
            raise too_large()
        data = _BYTES.from_json(text)
        if len(data) > BLOB_BYTES_MAX:
            raise too_large()
        return Blob(data, check_media_type(value.get("media_type", DEFAULT_MEDIA_TYPE)))

    def _from_upload(self, value: dict[str, Any]) -> Blob:
        upload = value["upload"]
        if type(upload) is not str or not _UPLOAD.match(upload):
            raise ValueError("an uploaded file is sent as its upload has answered")
        blob = self.from_plain({name: part for name, part in value.items() if name != "upload"})
        if not is_file(blob):
            raise ValueError(f"a file of at most {BLOB_BYTES_MAX} bytes is sent with its data")
        return _file(blob.hash, blob.size, blob.media_type, upload)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {
            "type": "object",
            "format": BLOB_FORMAT,
            "properties": {
                "hash": {"type": "string", "pattern": f"^[0-9a-f]{{{HASH_DIGITS}}}$", "readOnly": True},
                "size": {"type": "integer", "minimum": 0, "maximum": FILE_BYTES_MAX, "readOnly": True},
                "media_type": {"type": "string", "default": DEFAULT_MEDIA_TYPE},
                "data": {"type": "string", "contentEncoding": "base64", "writeOnly": True},
            },
            "additionalProperties": False,
        }

    def size(self, value: Any) -> int:
        return _REFERENCE_SIZE + len(value.media_type) + 5


BLOB: Final = BlobType("Blob")


_UPLOAD_MARK: Final = b'"upload"'
_AS_SENT: Final = re.compile(
    rb'\{"hash":"([0-9a-f]{%d})","size":([0-9]+),"media_type":"([^"]*)","upload":"([0-9a-f]{%d})"\}'
    % (HASH_DIGITS, UPLOAD_DIGITS)
)


@contextmanager
def naming_uploads() -> Iterator[None]:
    """While values are read that may name uploaded files, because the leader looks for those in the payload."""
    before, METER.uploads = METER.uploads, True
    try:
        yield
    finally:
        METER.uploads = before


def uploads_in(payload: bytes) -> list[tuple[str, int, str]]:
    """The uploaded files in a canonical payload: hash, size and upload of each."""
    if _UPLOAD_MARK not in payload:
        return []
    return [(hash.decode(), int(size), upload.decode()) for hash, size, _, upload in _AS_SENT.findall(payload)]


def as_sent(blob: Blob) -> dict[str, Any]:
    """The JSON form in which a blob is a parameter. Raises ValueError for a file that comes from no upload."""
    if is_file(blob):
        if not blob._upload:
            raise ValueError(f"file {blob.hash} stays with its document")
        return {"hash": blob.hash, "size": blob.size, "media_type": blob.media_type, "upload": blob._upload}
    return {"data": base64.b64encode(blob.data).decode("ascii"), "media_type": blob.media_type}


def too_large() -> TooLarge:
    """The refusal of what has more bytes than a blob may have."""
    return TooLarge(f"a blob has at most {BLOB_BYTES_MAX} bytes", limit="blob_bytes_max")


Content = bytes | int
"""What the state has of a blob: its bytes, or the size of a file whose bytes are beside the document."""


def content_of(blob: Blob) -> Content:
    """What the state keeps of a blob that a command brought."""
    return blob.size if is_file(blob) else own_data(blob)


class BlobStore(Node):
    """The bytes of a document's blobs by hash. The journal's log does not contain them: the references in it are enough."""

    __slots__ = ("items",)

    def __init__(self, items: dict[str, Content]) -> None:
        self._lifetime = None
        self._parent = None
        self._slot = None
        self.items = items


class BlobStoreType(StateType):
    """The type of the hidden field. In JSON the sizes by hash, for operators."""

    __slots__ = ()

    leaf = False
    exact = False

    def empty(self) -> BlobStore:
        """A store without bytes."""
        return BlobStore({})

    def to_plain(self, value: Any) -> dict[str, Content]:
        return dict(sorted(value.items.items()))

    def from_plain(self, plain: Any) -> BlobStore:
        if type(plain) is not dict:
            raise expected(self.name, plain)
        for hash, data in plain.items():
            if type(hash) is not str or not is_blob_hash(hash) or type(data) not in (bytes, int):
                raise ValueError("expected bytes by their hash")
        return BlobStore(plain)

    def plain_to_json(self, plain: Any) -> dict[str, int]:
        return {hash: data if type(data) is int else len(data) for hash, data in plain.items()}

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "object", "additionalProperties": {"type": "integer"}}

    def size(self, value: Any) -> int:
        return 5 + stored_size(value.items.values())


def stored_size(contents: Iterable[Content]) -> int:
    """The share of stored blobs in the size of the state."""
    return sum((0 if isinstance(content, int) else len(content)) + _STORED_SIZE for content in contents)
