"""The messages that nodes exchange about large files (`cluster.node.core.files`)."""

from __future__ import annotations

from msgspec import Struct

from cluster.ids import LogIndex, ShardId


class Hold(Struct, frozen=True, array_like=True):
    """A node's promise to retain an uploaded file that no document references yet.

    The promise lasts until the node has applied an entry whose timestamp is later than `until_ms`. By then, the node knows
    whether a document references the file.

    upload: a secret token that the client received for the upload. The client presents the token whenever it refers to the
    file.
    who: the principal that uploaded the file.
    until_ms: the promise's deadline in the shard's time, in Unix milliseconds.
    """

    upload: str
    space: str
    key: str
    who: str
    hash: str
    size: int
    until_ms: int


class HoldRequest(Struct, frozen=True, array_like=True, tag=60):
    """A leader's request that a voter fetch and retain an uploaded file, which the leader already stores."""

    shard: ShardId
    hold: Hold


class HoldQuery(Struct, frozen=True, array_like=True, tag=61):
    """A new leader's query to a voter about an upload token that a client presented and that the leader does not know."""

    space: str
    key: str
    upload: str


class HoldReply(Struct, frozen=True, array_like=True, tag=62):
    """A voter's response about whether it stores an uploaded file. The response is sent only once the file is durable.

    hold: the voter's promise to retain the file, of which it has a complete copy. None if the voter has no such upload.
    """

    space: str
    key: str
    upload: str
    hold: Hold | None


class PartRequest(Struct, frozen=True, array_like=True, tag=63):
    """A request for one chunk of a large file that the sender is missing."""

    hash: str
    number: int


class PartReply(Struct, frozen=True, array_like=True, tag=64):
    """One chunk of a large file, in response to a `PartRequest`.

    size: the size of the whole file, or 0 if the sender does not have it either.
    archived: whether the file is in the archive.
    """

    hash: str
    number: int
    size: int
    data: bytes
    archived: bool = False


class FilesQuery(Struct, frozen=True, array_like=True, tag=65):
    """A query whether a replica can take over: whether its node has all files that the shard's documents reference.

    building: the spaces whose indexes the sender is building, and which the receiver must therefore have.
    """

    shard: ShardId
    building: tuple[str, ...] = ()


class FilesReply(Struct, frozen=True, array_like=True, tag=66):
    """A node's confirmation that it has all files that a shard's documents reference. It is sent once the files are durable.

    healthy_at: the last entry that its replica has applied, or 0 if a fault or a missing index prevents it from leading.
    """

    shard: ShardId
    healthy_at: LogIndex | None = None


class FileArchived(Struct, frozen=True, array_like=True, tag=67):
    """A notice that a file is in the archive, so that later leaders do not need to upload it again."""

    hash: str


class HoldOverdue(Struct, frozen=True, array_like=True, tag=68):
    """A follower's notice to its leader that a promise to retain an upload is past its deadline.

    The promise ends only when the follower applies an entry whose timestamp is later than `until_ms`.
    """

    shard: ShardId
    until_ms: int


FileItem = HoldRequest | HoldQuery | HoldReply | HoldOverdue | PartRequest | FilesQuery | FilesReply | FileArchived
