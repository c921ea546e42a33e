"""The names of the objects in an archive, relative to the cluster's prefix.

    log/DAY/NODE-BOOT-NUMBER                  committed entries that a node shipped as leader (`cluster.shard.archive.logs`)
    base/SHARD-TIMELINE/POINT-WRITER/N        a shard's checkpoints, complete up to index POINT (`cluster.shard.archive.bases`)
    base/SHARD-TIMELINE/POINT-WRITER/end      the manifest, stored last. A base without it is ignored
    code/HASH                                 a deployed bundle
    cold/DAY/NODE-BOOT-NUMBER-DIGEST          checkpoints of cold documents (`cluster.shard.archive.packs`)
    nodes/NODE                                the id of the node's data directory, stored before its other objects
    nodes/_archive                            the archive id (`cluster.shard.archive.identity`)
    history/DOCUMENT/START-UNTIL-DAY-WRITER   commands that nodes have deleted from disk (`cluster.shard.archive.history`)
    file/HASH/PIECE-DAY                       a piece of a large file (`cluster.shard.archive.files`)
    erased/SHARD-TIMELINE-ENTRY-OFFSET        marks a command that erased a document (`cluster.shard.archive.erasure_markers`)
    hint/KIND-...                             a fact from the log that retention needs (`cluster.shard.archive.hints`)
    restores/N                                a marker that the cluster was restored for the Nth time
    probe/NODE                                an empty object that tests deletion and versioning, and is deleted at once
    probe/_exclusive                          an empty object that nodes try to overwrite, to test conditional writes
    key                                       a key check. A node that cannot read it has the wrong key and writes nothing

WRITER stands for NODE-BOOT-NUMBER.

Invariant: a name is never rewritten with different bytes. The names of a node's log objects, bases and packs are unique to it,
because its boot count is durable before it uploads anything. Any node may write a bundle or a file, because those names contain
the content hash. If nodes race to create the archive id, the first write wins.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import NamedTuple

from cluster.ids import LogIndex, NodeId, ShardId

LOGS = "log/"
BASES = "base/"
CODE = "code/"
PACKS = "cold/"
HISTORY = "history/"
FILES = "file/"
NODES = "nodes/"
IDENTITY = f"{NODES}_archive"
"""Not a valid node name. It is under `nodes/` because older releases accept any object there, but report unknown ones
elsewhere.
"""
RESTORES = "restores/"
PROBES = "probe/"
EXCLUSIVE = f"{PROBES}_exclusive"
ERASED = "erased/"
HINTS = "hint/"
KEY = "key"
DAY_MS = 24 * 3600 * 1000
_LOG = re.compile(r"log/(\d{4}-\d\d-\d\d)/([^/]+)-(\d{8,})-(\d{10,})")
_PACK = re.compile(r"cold/\d{4}-\d\d-\d\d/[^/]+?-\d{8,}-\d{10,}(?:-([0-9a-f]{32}))?")
_TIMELINE = re.compile(r"base/(\d{5,})-(\d{4,})/")
_BASE = re.compile(_TIMELINE.pattern + r"(\d{12,})-([^/]+)-(\d{8,})-(\d{6,})/")


class LogName(NamedTuple):
    """The parsed name of a log object, which is an object in the archive that holds committed log entries.

    day: the UTC date, according to the clocks of the shards' voters.
    boot: the boot count of the node that wrote the object.
    number: a consecutive sequence number within that boot.
    """

    day: str
    node: NodeId
    boot: int
    number: int


def day_of(at_ms: float) -> str:
    """Return the UTC date of a timestamp, formatted as in object names."""
    return datetime.fromtimestamp(at_ms / 1000, UTC).date().isoformat()


def log_name(at_ms: int, node: NodeId, boot: int, number: int) -> str:
    """Return the name of a log object. `at_ms` is the current time in Unix milliseconds."""
    return f"{LOGS}{day_of(at_ms)}/{node}-{boot:08d}-{number:010d}"


def parse_log_name(name: str) -> LogName | None:
    """Parse the name of a log object, or return None if it is not valid."""
    found = _LOG.fullmatch(name)
    return None if found is None else LogName(found[1], NodeId(found[2]), int(found[3]), int(found[4]))


class BaseName(NamedTuple):
    """The parsed name of a base backup.

    timeline: the timeline (`cluster.shard.archive.logs`).
    point: the log index up to which every checkpoint is complete.
    node, boot: the writing node and its boot count.
    number: a sequence number that increases with each base that the node starts.
    """

    shard: ShardId
    timeline: int
    point: LogIndex
    node: NodeId
    boot: int
    number: int

    @property
    def folder(self) -> str:
        """The name prefix of all objects of the base."""
        writer = f"{self.node}-{self.boot:08d}-{self.number:06d}"
        return f"{BASES}{self.shard:05d}-{self.timeline:04d}/{self.point:012d}-{writer}/"

    def records(self, number: int) -> str:
        """Return the name of a checkpoint object. Numbers start at 0."""
        return f"{self.folder}{number:06d}"

    @property
    def end(self) -> str:
        return f"{self.folder}end"


def parse_base_name(name: str) -> BaseName | None:
    """Return the base to which an object belongs, or None if it belongs to none."""
    found = _BASE.match(name)
    if found is None:
        return None
    shard, timeline, point, node, boot, number = found.groups()
    return BaseName(ShardId(int(shard)), int(timeline), LogIndex(int(point)), NodeId(node), int(boot), int(number))


def parse_timeline_folder(name: str) -> tuple[ShardId, int] | None:
    """Return the shard and timeline of a directory of bases, or None if the name is not one."""
    found = _TIMELINE.fullmatch(name)
    return None if found is None else (ShardId(int(found[1])), int(found[2]))


def pack_name(at_ms: int, node: NodeId, boot: int, number: int, digest: str) -> str:
    """Return the name of a pack. It includes the content digest, because a diverged history can repeat all other fields."""
    return f"{PACKS}{day_of(at_ms)}/{node}-{boot:08d}-{number:010d}-{digest}"


def digest_in(pack: str) -> str | None:
    """Return the digest in a pack's name, or None for a name from a release before 0.4."""
    found = _PACK.fullmatch(pack)
    return None if found is None else found[1]


def is_pack_name(name: str) -> bool:
    """Whether `name` is a valid name for a pack."""
    return _PACK.fullmatch(name) is not None


def node_name(node: NodeId) -> str:
    """Return the name of the object that records a node's data directory id."""
    return f"{NODES}{node}"


def code_name(code_hash: bytes) -> str:
    """Return the object name of a bundle."""
    return f"{CODE}{code_hash.hex()}"


def restore_name(number: int) -> str:
    """Return the name of the marker for a restore. Numbers start at 1."""
    return f"{RESTORES}{number:06d}"
