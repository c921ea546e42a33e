"""`Blob`: a file in a document's state, referenced by hash, size and media type.

The bytes are stored once per document, by hash. A large file is stored outside the document (`cluster.shard.files`), and the
state holds only its size.

    picture: Blob | None = field.public(None)         # views show {"hash", "size", "media_type"}, never the bytes
    self.picture = Blob(data, "image/png")            # or a parameter: {"data": base64, "media_type"} in JSON

A client uploads a large file first, and then sends the reference that the upload returned: {"hash", "size", "media_type",
"upload"}. Only the document's leader can verify that reference, so it is accepted only in payloads that the leader checks
(`naming_uploads`).

A WebAssembly function receives only references. Its response may repeat those that it received in the same call
(`METER.lent_blobs`).

Views also show the plain form. Only BlobType creates that form, and it has its own class, `Reference`, so code that searches a
view for blobs cannot mistake an author's or a client's object for one.

Invariant: every Blob has the SHA-256 and the length of its bytes, so its creator either had the bytes or uploaded them. A Blob
is immutable and does not track which documents reference it: execution/blobs.py decides which bytes to keep.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from cluster.documents.meter import METER, charge_items, charge_visited
from cluster.documents.state.node import Node
from cluster.documents.state.types import Schema, StateType, expected
from cluster.documents.state.values.media_types import (
    DEFAULT_MEDIA_TYPE,
    MEDIA_TYPE_CHARACTERS_MAX,
    is_storable,
    normalize_media_type,
)
from cluster.documents.state.values.scalars import BytesType
from cluster.documents.stored_formats.rules import NORMALIZED_MEDIA_TYPES
from cluster.errors import TooLarge

BLOB_BYTES_MAX: Final = 256 * 1024
"""The maximum size of an inline blob. Its bytes pass through every replica's log, and must not delay later messages."""
FILE_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest file size that a space can allow. Most spaces allow much less."""
UPLOAD_DIGITS: Final = 32
HASH_DIGITS: Final = 64
BLOB_FORMAT: Final = "blob"
"""The `format` of a blob in JSON Schema."""

_BYTES: Final = BytesType("bytes")
_HASH: Final = re.compile(rf"[0-9a-f]{{{HASH_DIGITS}}}\Z", re.ASCII)
_UPLOAD: Final = re.compile(rf"[0-9a-f]{{{UPLOAD_DIGITS}}}\Z", re.ASCII)
_REFERENCE_SIZE: Final = 5 + sum(len(name) for name in ("hash", "size", "media_type")) + HASH_DIGITS + 5 + 9
_STORED_SIZE: Final = HASH_DIGITS + 10


def check_media_type(text: object) -> str:
    """Raise TypeError or ValueError unless `text` is a lower-case media type, such as image/png."""
    if type(text) is not str:
        raise expected("a media type as text", text)
    if not is_storable(text):
        raise ValueError(
            f"a media type must be lower case, such as image/png, and have at most {MEDIA_TYPE_CHARACTERS_MAX} characters"
        )
    return text


def _accepted_media_type(text: object) -> str:
    """Like `check_media_type`, but normalize other spellings, except for code that predates bundle format 4."""
    if METER.semantics >= NORMALIZED_MEDIA_TYPES and type(text) is str and not is_storable(text):
        charge_visited(len(text))
        return normalize_media_type(text)
    return check_media_type(text)


def is_blob_hash(text: str) -> bool:
    """Return whether `text` has the syntax of a blob hash."""
    return _HASH.match(text) is not None


class BlobReference:
    """The part of a blob that viewers see. Immutable; compared by value.

    hash: the SHA-256 of the bytes, in hexadecimal.
    size: the number of bytes.
    """

    __slots__ = ("hash", "media_type", "size")

    hash: str
    size: int
    media_type: str

    def __init__(self, hash: str, size: int, media_type: str) -> None:
        _put(self, hash, size, media_type)

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError("a blob is immutable: create a new one")

    def __delattr__(self, name: str) -> None:
        raise AttributeError("a blob is immutable: create a new one")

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
    """The contents of a file, with a media type: `Blob(data, "image/png")`. The media type defaults to
    `application/octet-stream`. The attributes are `data`, `hash` (SHA-256, in hexadecimal), `size` (in bytes) and `media_type`.

    The constructor accepts at most 256 KiB of data. A client creates a larger blob by uploading the file.

    A document can use a blob like any other value, and a client can send a blob as a message parameter. The constructor raises
    TypeError for an argument of the wrong type, and ValueError if the data is too large or the media type is invalid.
    """

    __slots__ = ("_data", "_upload")

    _data: bytes | None
    _upload: str

    def __init__(self, data: bytes, media_type: str = DEFAULT_MEDIA_TYPE) -> None:
        if type(data) is not bytes:
            raise expected("bytes", data)
        if len(data) > BLOB_BYTES_MAX:
            raise ValueError(f"a blob must be at most {BLOB_BYTES_MAX} bytes, not {len(data)}")
        media_type = _accepted_media_type(media_type)
        charge_items(len(data))
        _put(self, hashlib.sha256(data).hexdigest(), len(data), media_type)
        _set_data(self, data)

    @property
    def data(self) -> bytes:
        """The file's bytes. Raises ValueError for an uploaded file of more than 256 KiB, because handlers cannot read the
        contents of such files.
        """
        if self._data is None:
            raise ValueError(
                f"cannot read a file of {self.size} bytes in a handler: only its hash, size and media type are available"
            )
        return self._data


_set_data = vars(Blob)["_data"].__set__
_set_upload = vars(Blob)["_upload"].__set__


def uploaded_blob(hash: str, size: int, media_type: str, upload: str) -> Blob:
    """Return a blob that references an uploaded file, for use in a message. Raises ValueError for an invalid media type."""
    return _file(hash, size, _accepted_media_type(media_type), upload)


def blob_from_download(data: bytes, media_type: str) -> Blob:
    """Return a blob for a file that a client has downloaded, regardless of its size."""
    if len(data) <= BLOB_BYTES_MAX:
        return Blob(data, media_type)
    made = _file(hashlib.sha256(data).hexdigest(), len(data), media_type)
    _set_data(made, data)
    return made


def is_file(blob: BlobReference) -> bool:
    """Return whether the bytes are stored outside the document rather than in its state."""
    return blob.size > BLOB_BYTES_MAX


def _file(hash: str, size: int, media_type: str, upload: str = "") -> Blob:
    """Return a blob whose bytes are stored outside the document. `upload` is the token that proves the client has them."""
    made = object.__new__(Blob)
    _put(made, hash, size, media_type)
    _set_data(made, None)
    _set_upload(made, upload)
    return made


def provide(blob: Blob, data: bytes) -> None:
    """Attach the bytes that the document stores under the blob's hash. Raises ValueError if their length is wrong."""
    if len(data) != blob.size:
        raise ValueError(f"blob {blob.hash} has {len(data)} bytes, not {blob.size}")
    _set_data(blob, data)


def own_data(blob: Blob) -> bytes:
    """Return the bytes of a blob that was not loaded from a dump. Raises ValueError if it has no bytes yet."""
    data: bytes | None = getattr(blob, "_data", None)
    if data is None:
        raise ValueError(f"the bytes of blob {blob.hash} are missing")
    return data


class Reference(dict[str, Any]):
    """The form in which a Blob is stored and shown as JSON: {"hash", "size", "media_type"}.

    blob: the Blob itself, set only in the writes of the running command.
    """

    __slots__ = ("blob",)

    blob: Blob | None


def _reference(blob: Blob, kept: Blob | None) -> Reference:
    made = Reference(hash=blob.hash, size=blob.size, media_type=blob.media_type)
    made.blob = kept
    if METER.lent_blobs is not None:
        METER.lent_blobs[blob.hash, blob.media_type] = blob
    return made


class BlobType(StateType):
    """The state type of `Blob`. It has two JSON forms: views show a Reference, and clients send {"data", "media_type"}."""

    __slots__ = ()

    def admit(self, value: Any, depth: int = 0) -> Blob:
        if type(value) is not Blob:
            raise expected("Blob", value)
        return value

    def to_plain(self, value: Any) -> Reference:
        return _reference(value, value)

    def from_plain(self, plain: Any) -> Blob:
        """Return a blob without its bytes. The caller must `provide` them before they are read."""
        if type(plain) is not dict or plain.keys() != {"hash", "size", "media_type"}:
            raise expected("a blob", plain)
        hash = plain["hash"]
        size = plain["size"]
        if type(hash) is not str or not is_blob_hash(hash) or type(size) is not int or not 0 <= size <= FILE_BYTES_MAX:
            raise ValueError("expected a blob with a valid hash and size")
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
        """Decode a blob that a client sent. Raises TooLarge if it exceeds BLOB_BYTES_MAX."""
        if type(value) is not dict:
            raise expected('an object {"data": base64, "media_type": text}', value)

        if METER.uploads and "upload" in value:
            return self._from_upload(value)
        if METER.lent_blobs is not None and "hash" in value:
            named = self.from_plain(value)
            lent: Blob | None = METER.lent_blobs.get((named.hash, named.media_type))
            if lent is None or lent.size != named.size:
                raise ValueError("a blob must be an unmodified value from the arguments or the state")
            return lent

        if not {"data"} <= value.keys() <= {"data", "media_type"}:
            raise ValueError('a blob must be {"data": base64, "media_type": string}, or the object that its upload returned')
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
            raise ValueError("an uploaded file must be sent as the unmodified object that its upload returned")
        blob = self.from_plain({name: part for name, part in value.items() if name != "upload"})
        if not is_file(blob):
            raise ValueError(f"a file of at most {BLOB_BYTES_MAX} bytes must be sent inline, in `data`")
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


UPLOAD_MEMBERS: Final = ("hash", "size", "media_type", "upload")
"""The members of a reference to an upload, in the order that `uploads_in` requires."""
_UPLOAD_MARK: Final = b'"upload"'
_AS_SENT: Final = re.compile(
    rb'\{"hash":"([0-9a-f]{%d})","size":([0-9]+),"media_type":"([^"]*)","upload":"([0-9a-f]{%d})"\}'
    % (HASH_DIGITS, UPLOAD_DIGITS)
)


@contextmanager
def naming_uploads() -> Iterator[None]:
    """Accept references to uploaded files within the block. Use it only for payloads in which the leader verifies them."""
    before = METER.uploads
    METER.uploads = True
    try:
        yield
    finally:
        METER.uploads = before


def uploads_in(payload: bytes) -> list[tuple[str, int, str]]:
    """Return the hash, size and upload token of each uploaded file in a canonical payload."""
    if _UPLOAD_MARK not in payload:
        return []
    return [(hash.decode(), int(size), upload.decode()) for hash, size, _, upload in _AS_SENT.findall(payload)]


def as_sent(blob: Blob) -> dict[str, Any]:
    """Return the JSON form of a blob as a parameter. Raises ValueError for a large file without an upload token."""
    if is_file(blob):
        if not blob._upload:
            raise ValueError(f"file {blob.hash} cannot be sent to another document")
        return {"hash": blob.hash, "size": blob.size, "media_type": blob.media_type, "upload": blob._upload}
    return {"data": base64.b64encode(blob.data).decode("ascii"), "media_type": blob.media_type}


def too_large() -> TooLarge:
    """Return the error for a blob that exceeds BLOB_BYTES_MAX."""
    return TooLarge(f"a blob has at most {BLOB_BYTES_MAX} bytes", limit="blob_bytes_max")


Content = bytes | int
"""The stored content of a blob: its bytes, or only the size if the bytes are stored outside the document."""


def content_of(blob: Blob) -> Content:
    """Return the content to store for a blob that a command introduced."""
    return blob.size if is_file(blob) else own_data(blob)


class BlobStore(Node):
    """The bytes of a document's blobs, by hash.

    The transaction journal does not log these bytes, because the logged references to the blobs already contain their hashes.
    """

    __slots__ = ("items",)

    def __init__(self, items: dict[str, Content]) -> None:
        self._lifetime = None
        self._parent = None
        self._slot = None
        self.items = items


class BlobStoreType(StateType):
    """The state type of the hidden field that holds the BlobStore. Its JSON form, for operators, maps hashes to sizes."""

    __slots__ = ()

    leaf = False
    exact = False

    def empty(self) -> BlobStore:
        """Return an empty store."""
        return BlobStore({})

    def to_plain(self, value: Any) -> dict[str, Content]:
        return dict(sorted(value.items.items()))

    def from_plain(self, plain: Any) -> BlobStore:
        if type(plain) is not dict:
            raise expected(self.name, plain)
        for hash, data in plain.items():
            if type(hash) is not str or not is_blob_hash(hash) or type(data) not in (bytes, int):
                raise ValueError("expected a map from blob hashes to contents")
        return BlobStore(plain)

    def plain_to_json(self, plain: Any) -> dict[str, int]:
        return {hash: data if type(data) is int else len(data) for hash, data in plain.items()}

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "object", "additionalProperties": {"type": "integer"}}

    def size(self, value: Any) -> int:
        return 5 + stored_size(value.items.values())


def stored_size(contents: Iterable[Content]) -> int:
    """Return the contribution of stored blobs to the size of the state."""
    return sum((0 if isinstance(content, int) else len(content)) + _STORED_SIZE for content in contents)
