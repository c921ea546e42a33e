"""Retention hints: facts from the log, which is too large for retention to read. A restore needs no hints.

All of a hint's information is in its name, so every node writes the same bytes.
"""

from __future__ import annotations

import re
from functools import partial
from typing import Final, NamedTuple

from cluster.ids import LogIndex, ShardId
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.names import HINTS, BaseName
from cluster.shard.archive.objects import Upload, seal

_ABANDONED: Final = re.compile(r"hint/abandoned-(\d{5,})-(\d{4,})-(\d{12,})-(\d{12,})")
_NAMED: Final = re.compile(r"hint/named-([0-9a-f]{64})-(\d{4}-\d\d-\d\d)")


class IsolationHint(NamedTuple):
    """A marker in the archive that records an unsafe isolation for the archive's retention (docs/internals/halts.md).

    An isolation is unsafe if some replica may already have run the isolated command.

    first: the entry that contains the isolated command.
    timeline, until: the timeline and index of the later entry that isolates the command.
    """

    shard: ShardId
    timeline: int
    first: LogIndex
    until: LogIndex

    def __str__(self) -> str:
        return f"{HINTS}abandoned-{self.shard:05d}-{self.timeline:04d}-{self.first:012d}-{self.until:012d}"

    def taints(self, name: BaseName, end: BaseEnd) -> bool:
        """Whether a base may contain effects of the command."""
        return (
            name.shard == self.shard and end.through >= self.first and (name.timeline, name.point) < (self.timeline, self.until)
        )


class FileReuseHint(NamedTuple):
    """A marker in the archive that records that, on `day`, a command referenced a large file that was already archived.

    Retention reads the marker when it decides whether the file is still needed.
    """

    hash: str
    day: str

    def __str__(self) -> str:
        return f"{HINTS}named-{self.hash}-{self.day}"


Hint = IsolationHint | FileReuseHint


def parse_hint(name: str) -> Hint | None:
    """Parse the name of a hint, or return None if it is not valid."""
    if found := _ABANDONED.fullmatch(name):
        return IsolationHint(ShardId(int(found[1])), int(found[2]), LogIndex(int(found[3])), LogIndex(int(found[4])))
    if found := _NAMED.fullmatch(name):
        return FileReuseHint(found[1], found[2])
    return None


def upload_of(cluster: str, hint: Hint) -> Upload:
    """Return the upload that stores a hint."""
    return Upload(str(hint), partial(seal, cluster, 0, None, []))
