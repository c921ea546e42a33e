"""What nodes tell each other about large files (`cluster.core.files`)."""

from __future__ import annotations

from msgspec import Struct

from cluster.ids import ShardId


class Hold(Struct, frozen=True, array_like=True):
    """A promise: the bytes of this file stay, although no document names them yet, until a command that is later than
    `until_ms` was applied. Shard time, in Unix milliseconds. So whoever has the promise has seen by then whether a document
    names them.

    upload: a secret that the client got, and sends with the name of the file. who: the principal that has uploaded it.
    """

    upload: str
    space: str
    key: str
    who: str
    hash: str
    size: int
    until_ms: int


class HoldRequest(Struct, frozen=True, array_like=True, tag=60):
    """The leader of a shard wants a voter to have an uploaded file. The leader has its bytes."""

    shard: ShardId
    hold: Hold


class HoldQuery(Struct, frozen=True, array_like=True, tag=61):
    """A new leader got the name of an upload for this document, and does not know it."""

    space: str
    key: str
    upload: str


class HoldReply(Struct, frozen=True, array_like=True, tag=62):
    """Sent after the sync. hold: the sender has promised that, and has all bytes. None: it has no such upload."""

    space: str
    key: str
    upload: str
    hold: Hold | None


class PartRequest(Struct, frozen=True, array_like=True, tag=63):
    """The sender lacks a file, and wants this part of it."""

    hash: str
    number: int


class PartReply(Struct, frozen=True, array_like=True, tag=64):
    """size: of the whole file; 0 if the sender lacks it too. archived: whether the archive has it."""

    hash: str
    number: int
    size: int
    data: bytes
    archived: bool = False


class FilesQuery(Struct, frozen=True, array_like=True, tag=65):
    """The leader of a shard asks a node that learns whether it has all files that the shard's documents name."""

    shard: ShardId


class FilesReply(Struct, frozen=True, array_like=True, tag=66):
    """Sent after the sync: it has them all."""

    shard: ShardId


class FileArchived(Struct, frozen=True, array_like=True, tag=67):
    """The archive has this file. So whoever leads next need not ship it again."""

    hash: str


class HoldOverdue(Struct, frozen=True, array_like=True, tag=68):
    """A follower tells its leader that a promise has run out. It ends only with an entry that is later than `until_ms`."""

    shard: ShardId
    until_ms: int


FileItem = HoldRequest | HoldQuery | HoldReply | HoldOverdue | PartRequest | FilesQuery | FilesReply | FileArchived
