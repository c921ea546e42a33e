"""The names of the objects in an archive, below the folder of their cluster.

    log/DAY/NODE-BOOT-NUMBER           committed entries that a node shipped as leader (`cluster.archive.logs`)
    base/SHARD-LINE/POINT-WRITER/N     records of a shard that contain all entries up to POINT (`cluster.archive.bases`)
    base/SHARD-LINE/POINT-WRITER/end   stored last: without it there is no base. WRITER is NODE-BOOT-NUMBER
    code/HASH                          a bundle of deployed code
    cold/DAY/NODE-BOOT-NUMBER-DIGEST   records of documents that nobody uses (`cluster.archive.packs`)
    nodes/NODE                         the id of the node's data directory, stored before anything else of it
    nodes/_archive                     the id of the archive (`cluster.archive.identity`)
    history/DOCUMENT/START-UNTIL-DAY-WRITER   commands that nodes have deleted from their disks (`cluster.archive.history`)
    file/HASH/PIECE-DAY                a large file that documents name (`cluster.archive.files`)
    erased/SHARD-LINE-ENTRY-OFFSET     notes that this command erased a document (`cluster.archive.erased`)
    hint/KIND-...                      what retention must know of the log (`cluster.archive.hints`)
    restores/N                         notes that the cluster was restored for the Nth time
    key                                is encrypted if the archive is: who cannot read it has another key, and writes nothing

Invariant: no name is written again with other bytes. A node has the names of its logs, bases and packs for itself, because the
number of its boot is durable before it sends anything. Every node may write a bundle or a file: the
name has the hash of the content. Of the ids that nodes offer for the archive, the store takes the first.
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
"""No node can have this name. Older releases accept any object in that folder, and would report one elsewhere as foreign."""
RESTORES = "restores/"
ERASED = "erased/"
HINTS = "hint/"
KEY = "key"
DAY_MS = 24 * 3600 * 1000
_LOG = re.compile(r"log/(\d{4}-\d\d-\d\d)/([^/]+)-(\d{8,})-(\d{10,})")
_PACK = re.compile(r"cold/\d{4}-\d\d-\d\d/[^/]+?-\d{8,}-\d{10,}(?:-([0-9a-f]{32}))?")
_BASE = re.compile(r"base/(\d{5,})-(\d{4,})/(\d{12,})-([^/]+)-(\d{8,})-(\d{6,})/")


class LogName(NamedTuple):
    """day: in UTC, by the clocks of its shards' voters. boot: how often the node had started. number: rises by one."""

    day: str
    node: NodeId
    boot: int
    number: int


def day_of(at_ms: float) -> str:
    """The day in which a moment is, as names have it."""
    return datetime.fromtimestamp(at_ms / 1000, UTC).date().isoformat()


def log_name(at_ms: int, node: NodeId, boot: int, number: int) -> str:
    """The name of an object with log entries. at_ms: the present time, Unix milliseconds."""
    return f"{LOGS}{day_of(at_ms)}/{node}-{boot:08d}-{number:010d}"


def parse_log_name(name: str) -> LogName | None:
    """None if no node of Moot gave this name."""
    found = _LOG.fullmatch(name)
    return None if found is None else LogName(found[1], NodeId(found[2]), int(found[3]), int(found[4]))


class BaseName(NamedTuple):
    """line: see `cluster.archive.logs`. point: the records contain all entries up to it. node, boot: who wrote the base.
    number: rises by one with each base that the node begins.
    """

    shard: ShardId
    line: int
    point: LogIndex
    node: NodeId
    boot: int
    number: int

    @property
    def folder(self) -> str:
        """What the names of all its objects begin with."""
        writer = f"{self.node}-{self.boot:08d}-{self.number:06d}"
        return f"{BASES}{self.shard:05d}-{self.line:04d}/{self.point:012d}-{writer}/"

    def records(self, number: int) -> str:
        """The object with the next records. The first is number 0."""
        return f"{self.folder}{number:06d}"

    @property
    def end(self) -> str:
        return f"{self.folder}end"


def parse_base_name(name: str) -> BaseName | None:
    """The base that an object belongs to. None if it belongs to none."""
    found = _BASE.match(name)
    if found is None:
        return None
    shard, line, point, node, boot, number = found.groups()
    return BaseName(ShardId(int(shard)), int(line), LogIndex(int(point)), NodeId(node), int(boot), int(number))


def pack_name(at_ms: int, node: NodeId, boot: int, number: int, digest: str) -> str:
    """The name of a pack. digest: of its content, because another history of the cluster can repeat all other parts."""
    return f"{PACKS}{day_of(at_ms)}/{node}-{boot:08d}-{number:010d}-{digest}"


def digest_in(pack: str) -> str | None:
    """The digest in the name of a pack. None for the names that releases before 0.4 gave."""
    found = _PACK.fullmatch(pack)
    return None if found is None else found[1]


def is_pack_name(name: str) -> bool:
    """Whether a node of Moot may have given this name to a pack."""
    return _PACK.fullmatch(name) is not None


def node_name(node: NodeId) -> str:
    """The name of what says whose objects those of a node are."""
    return f"{NODES}{node}"


def code_name(code_hash: bytes) -> str:
    """The name of a bundle of code."""
    return f"{CODE}{code_hash.hex()}"


def restore_name(number: int) -> str:
    """The name of the note about a restore. The first is number 1."""
    return f"{RESTORES}{number:06d}"
