"""The envelope that every archived object shares, and the interfaces to an object store.

    MOOT format:u8 size:u32 header frame... digest:32

The header identifies the writing cluster and describes the frames. Each frame is compressed separately. The digest covers
everything before it, so a corrupt, truncated or foreign object is detected before any of it is used.

The frames of an encrypted object are the encrypted chunks of an inner object (`cluster.node.archive.encryption`). The store
client decrypts them, so readers see only the inner object.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from contextlib import suppress
from hashlib import blake2b
from typing import Final, NamedTuple, Protocol, TypeVar

import msgspec

from cluster.errors import ArchiveDamaged
from cluster.foundation import zstd

MAGIC: Final = b"MOOT"
FORMAT: Final = 2
FORMAT_MIN: Final = 1
"""Each object is written in the oldest format that can express it. Older releases can then read every object that they would
understand, and objects with several writers have the same bytes in every release. Format 2 adds timeline numbers to log objects
and to the `end` objects of bases.
"""
FRAME_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum decompressed size of a frame: a few times the largest entry."""
LEVEL: Final = 1
"""The zstandard level. Logs shrink to a twelfth of their size, and higher levels gain little for much more CPU time."""

_START = struct.Struct(">4sBI")
_BEGINNING = MAGIC + bytes([FORMAT_MIN])
_DIGEST_BYTES = 32
_encode = msgspec.msgpack.Encoder().encode

Index = TypeVar("Index")


class Header(msgspec.Struct, frozen=True, array_like=True):
    """The header of an archived object.

    The header is followed by the object's content, which is divided into sections called frames.

    cluster: the id of the cluster; empty in an encrypted object.
    semantics: the version of the log semantics that the content requires; unset in an encrypted object.
    key: the id of the encryption key; empty if the object is not encrypted.
    sizes: the size of each frame.
    index: the writer's description of the frames. In an encrypted object, this field holds the wrapped encryption key instead.
    """

    cluster: str
    semantics: int
    key: str
    sizes: list[int]
    index: bytes


class ObjectGone(ArchiveDamaged):
    """The object does not exist in the archive. If it was listed earlier, retention has deleted it since."""


class ObjectReader(Protocol):
    """Read access to one cluster's objects in an object store."""

    def names(self, prefix: str) -> Iterable[str]:
        """Return the sorted names of all objects with this prefix."""

    def sizes(self, prefix: str) -> dict[str, int]:
        """Return the stored size of each object under a prefix that ends with a slash."""

    def read(self, name: str) -> bytes:
        """Return an object's bytes. Raises ObjectGone if it does not exist, and Unavailable if the store does not respond."""


class Store(ObjectReader, Protocol):
    """A node's read access to its archive, which adds existence checks and directory listings to `ObjectReader`."""

    def has(self, name: str) -> bool:
        """Whether an object exists, without reading all of it. Raises Unavailable."""

    def folders(self, folder: str) -> list[str]:
        """Return the sorted names of a directory's subdirectories, each ending with a slash. Raises Unavailable."""


class Upload(NamedTuple):
    """A request to store an object in the archive.

    encode: produces the object's bytes. It is slow, so it may run in a thread.
    """

    name: str
    encode: Callable[[], bytes]


class Download(NamedTuple):
    """A request to read from the archive.

    name: the object's name. A name that ends with a hyphen is a prefix, and selects the last intact object that matches.
    decode: converts the object's bytes into the result. It may run in a thread, and may raise ArchiveDamaged.
    cluster: the cluster whose archive to read, or None for the node's own.
    reader: if set, a function that reads several objects and returns the result. `name` then serves only as the ID of the
    request.
    """

    name: str
    decode: Callable[[bytes], object]
    cluster: str | None = None
    reader: Callable[[Store], object] | None = None

    @classmethod
    def listing(cls, folder: str) -> Download:
        """Request the sorted names of the objects under a prefix that ends with a slash."""
        return cls(folder, bytes)

    @classmethod
    def presence(cls, name: str) -> Download:
        """Request only whether an object exists."""
        return cls(f"{name}?", bytes)

    @classmethod
    def query(cls, name: str, reader: Callable[[Store], object]) -> Download:
        """Request the result of a function that reads several objects. `name` only identifies the request."""
        return cls(name, bytes, reader=reader)

    def read(self, objects: Store) -> object:
        """Execute the request against a store. Propagates the errors of `ObjectReader.read` and `decode`."""
        if self.reader is not None:
            return self.reader(objects)
        name = self.name
        if name.endswith("/"):
            return list(objects.names(name))
        if name.endswith("?"):
            return objects.has(name[:-1])
        if name.endswith("-"):
            name, *later = list(objects.names(name)) or [name]
            for copy in reversed(later):
                with suppress(ArchiveDamaged):
                    return self.decode(objects.read(copy))
        return self.decode(objects.read(name))


def seal(
    cluster: str, semantics: int, index: object, frames: list[bytes], *, compressed: bool = True, version: int = FORMAT_MIN
) -> bytes:
    """Encode an object. The object does not record whether its frames are `compressed`, so the reader must know."""
    if compressed:
        compress = zstd.compressor(LEVEL)
        frames = [compress(frame) for frame in frames]
    return assemble(Header(cluster, semantics, "", [len(frame) for frame in frames], _encode(index)), frames, version)


def unseal(name: str, body: bytes, cluster: str, index: type[Index], *, compressed: bool = True) -> tuple[Index, list[bytes]]:
    """Return the index and frames that were passed to `seal`. Raises ArchiveDamaged unless this cluster wrote these bytes."""
    check_digest(name, body)
    try:
        header, at = _checked_header(name, body, cluster)
        frames = []
        for length in header.sizes:
            frame = body[at : at + length]
            frames.append(zstd.decompress(frame, FRAME_BYTES_MAX) if compressed else frame)
            at += length
        return msgspec.msgpack.decode(header.index, type=index), frames
    except (msgspec.DecodeError, zstd.InvalidFrame, UnicodeDecodeError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error


def index_of(name: str, start: bytes, cluster: str, index: type[Index]) -> Index:
    """Decode the index from the first bytes of an object. Raises ArchiveDamaged if they are corrupt or too few.

    The digest is not checked. That suffices to decide whether the object is still needed, because a corrupt one is useless
    anyway.
    """
    try:
        header, _ = _checked_header(name, start, cluster)
        return msgspec.msgpack.decode(header.index, type=index)
    except (msgspec.DecodeError, struct.error, UnicodeDecodeError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error


def check_identity(name: str, identity: object, expected: object) -> None:
    """Raise ArchiveDamaged if an object's content belongs under a different name."""
    if identity != expected:
        raise ArchiveDamaged(f"{name} has the content of another object", object=name)


def semantics_of(body: bytes) -> int:
    """Return the version of the log semantics that an object requires. The object must already have passed `unseal`."""
    return _header(body).semantics


def assemble(header: Header, frames: list[bytes], version: int = FORMAT_MIN) -> bytes:
    """Concatenate a header, frames and their digest into an object."""
    encoded = _encode(header)
    body = b"".join([_START.pack(MAGIC, version, len(encoded)), encoded, *frames])
    return body + _digest(body)


def check_digest(name: str, body: bytes) -> None:
    """Raise ArchiveDamaged unless an object matches its digest."""
    if len(body) < _START.size + _DIGEST_BYTES or body[-_DIGEST_BYTES:] != _digest(memoryview(body)[:-_DIGEST_BYTES]):
        raise ArchiveDamaged(f"{name} is damaged: digest mismatch", object=name)


def encrypted_header(start: bytes) -> tuple[Header, int] | None:
    """Return an encrypted object's header and the offset of its frames, or None if `start` does not begin such an object."""
    if not start.startswith(_BEGINNING):
        return None
    try:
        header = _header(start)
    except (msgspec.DecodeError, struct.error, UnicodeDecodeError):
        return None
    return (header, _START.size + _START.unpack_from(start)[2]) if header.key else None


def _checked_header(name: str, body: bytes, cluster: str) -> tuple[Header, int]:
    """Return the header and the offset of the frames. Raises ArchiveDamaged if this release cannot read the object."""
    magic, version, size = _START.unpack_from(body)
    if magic != MAGIC:
        raise ArchiveDamaged(f"{name} is not a Moot archive object", object=name)
    if not FORMAT_MIN <= version <= FORMAT:
        raise ArchiveDamaged(f"{name} has format {version}; this release reads {FORMAT_MIN} to {FORMAT}", object=name)
    header = _header(body)
    if header.cluster != cluster:
        raise ArchiveDamaged(f"{name} belongs to cluster {header.cluster}, not {cluster}", object=name)
    return header, _START.size + size


def _header(body: bytes) -> Header:
    _, _, size = _START.unpack_from(body)
    return msgspec.msgpack.decode(memoryview(body)[_START.size : _START.size + size], type=Header)


def _digest(body: bytes | memoryview) -> bytes:
    return blake2b(body, digest_size=_DIGEST_BYTES).digest()
