"""Deletes archive objects that are not needed to restore any point in the last `archive_days`.

The policy is in `cluster.shard.archive.retention`. The leader of the system shard applies it daily, one object at a time, in a
daemon thread. Concurrent runs on two nodes are safe.

Bases are deleted before the log entries that follow them, and a base's end marker before its checkpoints. A concurrent reader
therefore never finds a partial base that appears complete.

Invariants:
- A run deletes an object only after it has read the bases that replace it, including their packs and bundles.
- Nothing is deleted unless every shard's leader has just confirmed that the archive can restore the shard's current timeline.
- Nothing is deleted from an archive that contains a shard or a timeline unknown to the cluster.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable, Generator, Iterable, Iterator
from contextlib import suppress
from typing import Final

from cluster.errors import ArchiveDamaged, ClusterError, Unavailable
from cluster.foundation.logs import log_event
from cluster.ids import NodeId, ShardId
from cluster.node.admin.node_calls import Row
from cluster.node.archive.base_checks import BaseVerifier
from cluster.node.archive.object_store import ObjectStore
from cluster.node.core.archiving.deletions import DeletionHealth
from cluster.node.core.archiving.identity.known_timelines import KnownHistory
from cluster.node.membership.join_server import wall_ms
from cluster.node.restore.catalog.catalog import Archive
from cluster.shard.archive.bases import BaseEnd, decode_end, decode_files
from cluster.shard.archive.erasure_markers import parse_erased_name
from cluster.shard.archive.files import parse_file_name
from cluster.shard.archive.hints import FileReuseHint, IsolationHint, parse_hint
from cluster.shard.archive.history import parse_history_name
from cluster.shard.archive.logs import LogPart, decode_parts
from cluster.shard.archive.names import (
    BASES,
    ERASED,
    FILES,
    HINTS,
    HISTORY,
    LOGS,
    PACKS,
    BaseName,
    day_of,
    parse_base_name,
    parse_log_name,
)
from cluster.shard.archive.objects import ObjectGone
from cluster.shard.archive.retention import RetainedObjects, needed_for, outlived_markers

EVERY_S: Final = 24 * 3600.0
LOOK_EVERY_S: Final = 3600.0
"""How often a node checks whether it should run retention."""
RETRY_S: Final = 300.0
"""How soon to try again if a run could not start."""
PAUSE_S: Final = 0.01
"""The pause between objects, because the thread shares a CPU core with the node."""
READ_BYTES: Final = (64 * 1024, 32 * 1024 * 1024)
"""How much of a log object to read for its index: first enough for a few thousand shards, and then the whole object."""
_log = logging.getLogger(__name__)

Report = Callable[[Exception], None]


async def delete_outdated(
    store: ObjectStore,
    cluster: str,
    days: int,
    leads: Callable[[], bool],
    known: Callable[[], Awaitable[KnownHistory]],
    health: DeletionHealth,
) -> None:
    """Run retention daily until cancelled.

    store: this cluster's directory in the archive.
    leads: returns whether this node is responsible for retention.
    known: asks the cluster for its shards and timelines.
    health: receives the result of each run.
    """
    stopped = threading.Event()
    thread = None
    try:
        while True:
            pause_s = LOOK_EVERY_S
            if not leads():
                health.retention_trouble = ""
            elif thread is None or not thread.is_alive():
                try:
                    if not (history := await known()).timelines:
                        raise Unavailable("not every shard's leader has confirmed its part of the archive (see moot status)")
                    arguments = (store, cluster, days, history, stopped, health)
                    thread = threading.Thread(target=_delete, args=arguments, name="retention", daemon=True)
                    thread.start()
                    pause_s = EVERY_S
                except Exception as error:  # retention can wait, so its failure must not stop the node
                    if _describe(error) != health.retention_trouble:
                        _warn(error)
                    health.retention_trouble = _describe(error)
                    pause_s = RETRY_S
            await asyncio.sleep(pause_s)
    finally:
        stopped.set()


async def restorable_shards(
    status_of: Callable[[NodeId], Awaitable[Row]], nodes: Iterable[NodeId]
) -> list[tuple[ShardId, int]]:
    """Return the shards that these nodes confirm as restorable from one and the same archive, each with its timeline.

    status_of: calls AdminService.GetStatus on a node. Nodes that do not respond confirm nothing.
    """
    reports = []
    for node in nodes:
        with suppress(ClusterError):
            reports.append((await status_of(node)).get("archive") or {})
    if len({each["archive_id"] for each in reports if each.get("archive_id")}) > 1:
        return []
    return [(row["shard_id"], row["line"]) for each in reports for row in each.get("restorable", ())]


def _delete(
    store: ObjectStore, cluster: str, days: int, known: KnownHistory, stopped: threading.Event, health: DeletionHealth
) -> None:
    troubles: list[str] = []

    def report(error: Exception) -> None:
        _warn(error)
        troubles.append(_describe(error))

    deleted = 0
    try:
        for name, is_outdated in judge_objects(store, cluster, days, wall_ms(), known, report):
            if is_outdated:
                store.delete(name)
                deleted += 1
            if stopped.wait(PAUSE_S):
                return
        if deleted:
            _log.info(
                "deleted %(deleted)d objects from the archive that are not needed to restore the last %(days)d days",
                log_event("archive_trimmed", deleted=deleted, days=days),
            )
    except Exception as error:
        report(error)
    health.retention_trouble = troubles[-1] if troubles else ""


def _describe(error: Exception) -> str:
    return str(error) if isinstance(error, ClusterError) else repr(error)


def _warn(error: Exception) -> None:
    _log.warning(
        "cannot delete expired objects from the archive: %(why)s; to disable deletion, set archive_days = 0",
        log_event("archive_not_trimmed", why=error),
        exc_info=None if isinstance(error, ClusterError) else error,
    )


def judge_objects(
    store: ObjectStore, cluster: str, days: int, now_ms: int, known: KnownHistory, report: Report = _warn
) -> Iterator[tuple[str, bool]]:
    """Yield the name of each examined object and whether it has expired, in deletion order.

    report: receives each corrupt object because of which expired ones are kept.

    Raises Unavailable, or ArchiveDamaged if a bundle is missing or the archive contains a foreign history.
    """
    folders = [folder for timeline in store.folders(BASES) for folder in store.folders(timeline)]
    bases = [base for base in map(parse_base_name, folders) if base is not None]
    complete, named, unreadable = _read_ends(store, cluster, bases)
    for base, end in complete.items():
        _check_known(known, base.end, base.shard, base.timeline, day_of(end.now_ms))

    hints = list(map(parse_hint, store.names(HINTS)))
    abandoned = [each for each in hints if isinstance(each, IsolationHint)]
    checks = BaseVerifier(Archive(store, cluster))
    needed = yield from _find_needed(checks, days, complete, abandoned, now_ms, known, report)
    if needed is None:
        return

    logs = []
    kept = []
    for name, day in _logs_before(store, needed.day):
        parts = _parts(store, cluster, name, report)
        for part in parts or ():
            _check_known(known, name, part.shard, part.timeline, day)
        if parts is None or needed.has_log(parts):
            kept.append(parts)
            if parts is None or needed.has_log(part for part in parts if part.shard in known.timelines):
                # An abandoned shard's log keeps no files, because no restore in the period replays it.
                needed = needed.with_log_of(day)
        else:
            logs.append(name)
        yield name, False

    for base in bases:
        if not needed.has_base(base):
            yield from [(name, True) for name in reversed(store.names(base.folder))]
    yield from [(name, True) for name in logs]
    if logs and None not in kept and not unreadable:  # otherwise it is unknown where a restore could start
        markers = filter(None, map(parse_erased_name, store.names(ERASED)))
        old_parts = [part for parts in kept for part in parts or ()]
        yield from [(str(each), True) for each in outlived_markers(markers, needed, complete, old_parts)]

    for page in store.pages(HISTORY):
        old = [(name, parse_history_name(name)) for name in page]
        yield from [(name, parsed is not None and not needed.has_history(parsed)) for name, parsed in old]
    for day in store.folders(PACKS):
        if day < PACKS + needed.packs_day:
            for page in store.pages(day):
                yield from [(name, not needed.has_pack(name)) for name in page]
    for name in unreadable:
        report(ArchiveDamaged(f"{name} cannot be read, so all large files are kept, even erased data", object=name))
        needed = needed._replace(files_day="")

    again = [each for each in hints if isinstance(each, FileReuseHint)]
    named.update([each.hash for each in again if each.day >= needed.files_day])
    yield from [(str(each), each.day < needed.files_day) for each in again]
    for page in store.pages(FILES):
        files = [(name, parse_file_name(name)) for name in page]
        yield from [(name, file is not None and not needed.has_file(file, named)) for name, file in files]


def _read_ends(store: ObjectStore, cluster: str, bases: list[BaseName]) -> tuple[dict[BaseName, BaseEnd], set[str], list[str]]:
    """Return the readable manifests, the large files that they list, and the names of the unreadable manifests."""
    complete: dict[BaseName, BaseEnd] = {}
    named: set[str] = set()
    unreadable = []
    for base in bases:
        try:
            body = store.read(base.end)
            complete[base] = decode_end(body, cluster, base)
            named |= decode_files(body, cluster, base)
        except ObjectGone:
            continue  # the base was never completed
        except ArchiveDamaged:
            unreadable.append(base.end)
    return complete, named, unreadable


def _check_known(known: KnownHistory, name: str, shard: ShardId, timeline: int, day: str) -> None:
    """Raise ArchiveDamaged if an object belongs to a foreign history, which could depend on any older object."""
    if not (known.has_shard(shard, day) and known.has_timeline(timeline)):
        raise ArchiveDamaged(
            f"{name} belongs to shard {shard} in timeline {timeline}, which is unknown to this cluster", object=name
        )


def _find_needed(
    checks: BaseVerifier,
    days: int,
    complete: dict[BaseName, BaseEnd],
    abandoned: list[IsolationHint],
    now_ms: int,
    known: KnownHistory,
    report: Report,
) -> Generator[tuple[str, bool], None, RetainedObjects | None]:
    """Return the result of `needed_for`, ignoring bases that are unreadable or come from an abandoned run.

    Yields the objects that it reads, like `judge_objects`.
    """
    usable = dict(complete)
    sound: set[BaseName] = set()

    def apply_policy() -> RetainedObjects | None:
        return needed_for(days, usable, now_ms, known.timelines, known.recovered_ms, known.highest_shard, known.planned)

    while (needed := apply_policy()) is not None:
        unread = [base for base in needed.oldest.values() if base not in sound]
        if not unread:
            break

        for base in unread:
            is_tainted = any(run.taints(base, usable[base]) for run in abandoned)
            if not is_tainted and (yield from _read(checks, base, usable[base], report)):
                sound.add(base)
                continue
            del usable[base]
            if not any((other.shard, other.timeline) == (base.shard, base.timeline) for other in usable):
                return None  # without a usable base, this timeline depends on an older one
    return needed


def _read(checks: BaseVerifier, base: BaseName, end: BaseEnd, report: Report) -> Generator[tuple[str, bool], None, bool]:
    """Read a base, and return whether it can be restored."""
    for name, damage in checks.read(base, end):
        if damage is not None:
            report(damage)
            return False
        yield name, False
    return True


def _logs_before(store: ObjectStore, day: str) -> Iterator[tuple[str, str]]:
    """Yield the name and day of each log object from before `day`."""
    for folder in store.folders(LOGS):
        if folder < LOGS + day:
            for page in store.pages(folder):
                yield from [(name, log.day) for name in page if (log := parse_log_name(name)) is not None]


def _parts(store: ObjectStore, cluster: str, name: str, report: Report) -> list[LogPart] | None:
    """Return the index of a log object, or None if it is unreadable. Such an object is kept, because a shard may need it."""
    for size in READ_BYTES:
        with suppress(ArchiveDamaged):
            try:
                return decode_parts(name, store.start(name, size), cluster)
            except ObjectGone:  # another node has just deleted it
                return None
    report(ArchiveDamaged(f"{name} cannot be read, so it is kept with all later large files, even erased data", object=name))
    return None
