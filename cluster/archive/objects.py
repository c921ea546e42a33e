"""The form of every object in an archive:

    MOOT format:u8 size:u32 header frame... digest:32

The header says which cluster wrote the object and what is in its frames. Frames are compressed one by one. The digest covers
everything before it, so a damaged, shortened or foreign object is found before anything of it is used.

The frames of an encrypted object are pieces of another one (`cluster.security.archive_keys`). Whoever reads a store gets that.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from hashlib import blake2b
from typing import Final, NamedTuple, Protocol, TypeVar

import msgspec

from cluster import zstd
from cluster.errors import ArchiveDamaged

MAGIC: Final = b"MOOT"
FORMAT: Final = 2
FORMAT_MIN: Final = 1
"""Every object has the oldest format that can express it. So older releases read all that they would understand, and objects
that several nodes write have the same bytes in every release. Format 2 adds line numbers to log objects and ends of bases."""
FRAME_BYTES_MAX: Final = 64 * 1024 * 1024
"""What a frame has at most when it is decompressed: a few times the largest entry."""
LEVEL: Final = 1
"""Of zstandard. Logs become a twelfth of their size; higher levels gain little for much more CPU time."""

_START = struct.Struct(">4sBI")
_BEGINNING = MAGIC + bytes([FORMAT_MIN])
_DIGEST_BYTES = 32
_encode = msgspec.msgpack.Encoder().encode

Index = TypeVar("Index")


class Header(msgspec.Struct, frozen=True, array_like=True):
    """cluster: the id of the cluster. semantics: the newest rules of apply that the content needs. key: the id of the key that
    the object is encrypted with; empty if it is not. sizes: of the frames. index: what they contain, as their writer says. An
    encrypted object has neither cluster nor semantics, and its wrapped key as index.
    """

    cluster: str
    semantics: int
    key: str
    sizes: list[int]
    index: bytes


class ObjectGone(ArchiveDamaged):
    """There is no such object. If it was listed, it was outdated, and a node has deleted it since then."""


class Objects(Protocol):
    """An archive that is read: the folder of one cluster in a store."""

    def names(self, prefix: str) -> Iterable[str]:
        """The names of all objects that begin with this, sorted."""

    def read(self, name: str) -> bytes:
        """Raises ObjectGone if there is none of this name, Unavailable if the store does not answer."""


class Store(Objects, Protocol):
    """An archive that a node writes to."""

    def has(self, name: str) -> bool:
        """Whether an object exists, without reading all of it. Raises Unavailable."""

    def folders(self, folder: str) -> list[str]:
        """The names of the folders in a folder, sorted. All of them end with a slash. Raises Unavailable."""


class Upload(NamedTuple):
    """An object that is to be stored. encode: makes its bytes, which takes a while, so it may run in a thread."""

    name: str
    encode: Callable[[], bytes]


class Download(NamedTuple):
    """An object that is wanted. name: if it ends with a hyphen, the last object is meant whose name begins so. decode: makes of
    the object's bytes what is wanted of it. It may run in a thread, and raise ArchiveDamaged. cluster: whose archive has it;
    None for that of the node's own cluster. reader: see `query`.
    """

    name: str
    decode: Callable[[bytes], object]
    cluster: str | None = None
    reader: Callable[[Store], object] | None = None

    @classmethod
    def listing(cls, folder: str) -> Download:
        """Wants the sorted names of the objects in a folder, whose name ends with a slash."""
        return cls(folder, bytes)

    @classmethod
    def presence(cls, name: str) -> Download:
        """Wants to know only whether an object exists."""
        return cls(f"{name}?", bytes)

    @classmethod
    def query(cls, name: str, reader: Callable[[Store], object]) -> Download:
        """Wants the result of a function that reads several objects. name: only identifies the request."""
        return cls(name, bytes, reader=reader)

    def read(self, objects: Store) -> object:
        """What is wanted, out of this archive. Raises what `Objects.read` and `decode` raise."""
        if self.reader is not None:
            return self.reader(objects)
        name = self.name
        if name.endswith("/"):
            return list(objects.names(name))
        if name.endswith("?"):
            return objects.has(name[:-1])
        if name.endswith("-"):
            name = max(objects.names(name), default=name)
        return self.decode(objects.read(name))


def seal(
    cluster: str, semantics: int, index: object, frames: list[bytes], *, compressed: bool = True, version: int = FORMAT_MIN
) -> bytes:
    """The bytes of an object. compressed: whether the frames are; who reads it must know that."""
    if compressed:
        compress = zstd.compressor(LEVEL)
        frames = [compress(frame) for frame in frames]
    return assemble(Header(cluster, semantics, "", [len(frame) for frame in frames], _encode(index)), frames, version)


def unseal(name: str, body: bytes, cluster: str, index: type[Index], *, compressed: bool = True) -> tuple[Index, list[bytes]]:
    """What `seal` was given. Raises ArchiveDamaged, which names the object, unless this cluster wrote exactly these bytes."""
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
    """The index that `seal` was given, from the first bytes of an object. Raises ArchiveDamaged, also if these are too few.

    The digest is not checked. That does for finding out whether anybody needs the object: a damaged one is of no use.
    """
    try:
        header, _ = _checked_header(name, start, cluster)
        return msgspec.msgpack.decode(header.index, type=index)
    except (msgspec.DecodeError, struct.error, UnicodeDecodeError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error


def check_place(name: str, place: object, expected: object) -> None:
    """Raises ArchiveDamaged for an object that was copied to another name: it is not the one that belongs there."""
    if place != expected:
        raise ArchiveDamaged(f"{name} has the content of another object", object=name)


def semantics_of(body: bytes) -> int:
    """The newest rules of apply that the content of an object needs. `unseal` has taken it."""
    return _header(body).semantics


def assemble(header: Header, frames: list[bytes], version: int = FORMAT_MIN) -> bytes:
    """The bytes of an object with these frames."""
    encoded = _encode(header)
    body = b"".join([_START.pack(MAGIC, version, len(encoded)), encoded, *frames])
    return body + _digest(body)


def check_digest(name: str, body: bytes) -> None:
    """Raises ArchiveDamaged unless an object is as it was written."""
    if len(body) < _START.size + _DIGEST_BYTES or body[-_DIGEST_BYTES:] != _digest(memoryview(body)[:-_DIGEST_BYTES]):
        raise ArchiveDamaged(f"{name} is damaged: its digest does not fit", object=name)


def encrypted_header(start: bytes) -> tuple[Header, int] | None:
    """The header of an encrypted object, and where the frames begin. None if these are not the first bytes of one."""
    if not start.startswith(_BEGINNING):
        return None
    try:
        header = _header(start)
    except (msgspec.DecodeError, struct.error, UnicodeDecodeError):
        return None
    return (header, _START.size + _START.unpack_from(start)[2]) if header.key else None


def _checked_header(name: str, body: bytes, cluster: str) -> tuple[Header, int]:
    """The header, and where the frames begin. Raises ArchiveDamaged if this release cannot read the object."""
    magic, version, size = _START.unpack_from(body)
    if magic != MAGIC:
        raise ArchiveDamaged(f"{name} is no object of a Moot archive", object=name)
    if not FORMAT_MIN <= version <= FORMAT:
        raise ArchiveDamaged(f"{name} has format {version}; this release reads {FORMAT_MIN} to {FORMAT}", object=name)
    header = _header(body)
    if header.cluster != cluster:
        raise ArchiveDamaged(f"{name} is of cluster {header.cluster}, not of {cluster}", object=name)
    return header, _START.size + size


def _header(body: bytes) -> Header:
    _, _, size = _START.unpack_from(body)
    return msgspec.msgpack.decode(memoryview(body)[_START.size : _START.size + size], type=Header)


def _digest(body: bytes | memoryview) -> bytes:
    return blake2b(body, digest_size=_DIGEST_BYTES).digest()
