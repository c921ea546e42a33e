"""Deletes from the archive what no moment of the last `archive_days` needs, by the rule of `cluster.archive.retention`.

The node that leads the system shard does it, once a day and one object after the other, from a thread that nobody waits for. If
two nodes do it, neither minds.

Bases go before the entries behind them, and the end of each base before its records. So whoever reads the archive meanwhile
finds no base of which something is missing.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from cluster.archive.bases import BaseEnd, decode_end, decode_files
from cluster.archive.files import parse_file_name
from cluster.archive.hints import Abandoned, NamedAgain, parse_hint
from cluster.archive.history import parse_history_name
from cluster.archive.logs import LogPart, decode_parts
from cluster.archive.names import BASES, FILES, HINTS, HISTORY, LOGS, PACKS, BaseName, parse_base_name, parse_log_name
from cluster.archive.retention import Needed, needed_for
from cluster.errors import ArchiveDamaged, ClusterError
from cluster.logs import log_event
from cluster.node.membership.join_server import wall_ms
from cluster.node.object_store import ObjectStore

EVERY_S: Final = 24 * 3600.0
LOOK_EVERY_S: Final = 3600.0
"""How often a node looks whether it is its turn."""
PAUSE_S: Final = 0.01
"""Between two objects. The thread shares a core with the node."""
READ_BYTES: Final = (64 * 1024, 32 * 1024 * 1024)
"""Read of an object with log entries: enough to see those of some thousand shards; if it is not, everything."""
_log = logging.getLogger(__name__)


async def delete_outdated(
    store: ObjectStore, cluster: str, days: int, leads: Callable[[], bool], recovered_ms: Callable[[], int] = lambda: 0
) -> None:
    """Runs for ever. store: the folder of this cluster. leads: whether it is the turn of this node. recovered_ms: see
    `needed_for`.
    """
    stopped, thread = threading.Event(), None
    try:
        while True:
            begins = leads() and (thread is None or not thread.is_alive())
            if begins:
                arguments = (store, cluster, days, recovered_ms(), stopped)
                thread = threading.Thread(target=_delete, args=arguments, name="retention", daemon=True)
                thread.start()
            await asyncio.sleep(EVERY_S if begins else LOOK_EVERY_S)
    finally:
        stopped.set()


def _delete(store: ObjectStore, cluster: str, days: int, recovered_ms: int, stopped: threading.Event) -> None:
    deleted = 0
    try:
        for name, is_outdated in judged(store, cluster, days, wall_ms(), recovered_ms):
            if is_outdated:
                store.delete(name)
                deleted += 1
            if stopped.wait(PAUSE_S):
                return
        if deleted:
            _log.info(
                "deleted %(deleted)d objects from the archive, which no moment of the last %(days)d days needs",
                log_event("archive_trimmed", deleted=deleted, days=days),
            )
    except Exception as error:
        bug = None if isinstance(error, ClusterError) else error
        _log.warning(
            "the archive keeps outdated objects: %(why)s; archive_days = 0 keeps them all",
            log_event("archive_not_trimmed", why=error),
            exc_info=bug,
        )


def judged(store: ObjectStore, cluster: str, days: int, now_ms: int, recovered_ms: int = 0) -> Iterator[tuple[str, bool]]:
    """Objects that may be outdated, and whether they are, in the order in which they are to be deleted. Raises Unavailable."""
    folders = [folder for line in store.folders(BASES) for folder in store.folders(line)]
    bases = [base for base in map(parse_base_name, folders) if base is not None]
    complete: dict[BaseName, BaseEnd] = {}
    named: set[str] = set()
    for base in bases:
        with suppress(ArchiveDamaged):  # it was never finished
            body = store.read(base.end)
            complete[base] = decode_end(body, cluster, base)
            named |= decode_files(body, cluster, base)
    hints = list(map(parse_hint, store.names(HINTS)))
    abandoned = [each for each in hints if isinstance(each, Abandoned)]
    needed = _needed(store, days, complete, abandoned, now_ms, recovered_ms)
    if needed is None:
        return
    for base in bases:
        if not needed.has_base(base):
            yield from [(name, True) for name in reversed(store.names(base.folder))]
    for day in store.folders(LOGS):
        if day < LOGS + needed.day:
            for page in store.pages(day):
                for name in page:
                    parts = _parts(store, cluster, name)
                    is_needed = parts is not None and needed.has_log(parts)
                    if is_needed and (log := parse_log_name(name)) is not None:
                        needed = needed.with_log_of(log.day)
                    yield name, parts is not None and not is_needed
    for page in store.pages(HISTORY):
        old = [(name, parse_history_name(name)) for name in page]
        yield from [(name, parsed is not None and not needed.has_history(parsed)) for name, parsed in old]
    for day in store.folders(PACKS):
        if day < PACKS + needed.packs_day:
            for page in store.pages(day):
                yield from [(name, not needed.has_pack(name)) for name in page]
    again = [each for each in hints if isinstance(each, NamedAgain)]
    named.update([each.hash for each in again if each.day >= needed.files_day])
    yield from [(str(each), each.day < needed.files_day) for each in again]
    for page in store.pages(FILES):
        files = [(name, parse_file_name(name)) for name in page]
        yield from [(name, file is not None and not needed.has_file(file, named)) for name, file in files]


def _needed(
    store: ObjectStore, days: int, complete: dict[BaseName, BaseEnd], abandoned: list[Abandoned], now_ms: int, recovered_ms: int
) -> Needed | None:
    """See `needed_for`. A base cannot replace older ones if it lacks records or packs, or is from an abandoned run.

    Raises Unavailable.
    """
    usable = dict(complete)
    packs = set(store.names(PACKS)) if any(end.packs for end in complete.values()) else set()
    while (needed := needed_for(days, usable, now_ms, recovered_ms)) is not None:
        broken = [
            base
            for base in needed.oldest.values()
            if any(run.taints(base, usable[base]) for run in abandoned)
            or not packs.issuperset(usable[base].packs)
            or not set(store.names(base.folder)).issuperset(map(base.records, range(usable[base].objects)))
        ]
        if not broken:
            break
        for base in broken:
            del usable[base]
            if not any((other.shard, other.line) == (base.shard, base.line) for other in usable):
                return None  # the past of this line is in an older one
    return needed


def _parts(store: ObjectStore, cluster: str, name: str) -> list[LogPart] | None:
    """None if this release cannot tell. Such an object stays, for whoever verifies the archive to find."""
    for size in READ_BYTES:
        with suppress(ArchiveDamaged):
            return decode_parts(name, store.start(name, size), cluster)
    return None
