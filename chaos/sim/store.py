"""A simulated object store with injected faults, and the transfers between it and the node cores.

The store can be unavailable, slow or throttled. It can store an object and lose the response, or report a conflict for a name
that does not exist. It never changes or loses an acknowledged object. Nodes use their real client
(`cluster.node.archive.object_store`).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import TYPE_CHECKING

from chaos.plans.faults import SAFETY_MS
from chaos.sim.randomness import Streams
from cluster.errors import ArchiveDamaged, StorageDamaged, Unavailable
from cluster.node.archive.encryption import KEY_BYTES, ArchiveKeys
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.archiving.uploads import Uploads
from cluster.shard.archive.objects import Download
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

ARCHIVES = 0.2
"""Share of seeds in which the cluster has an archive."""
RESTORED = 0.5
"""Share of those that end with a restore into a new cluster."""
OUTLIVED = 0.5
"""Share of those in which the last machine is first recovered from quorum loss."""
LATE = 0.1
"""Share of those in which that machine was down since the faults ended, and catches up from the archive."""


@dataclass(frozen=True, slots=True)
class ArchivePlan:
    """The archive configuration of one run, the faults of its object store, and how the run ends.

    config: the nodes' archive settings.
    request_ms: the average latency of a request.
    troubled: the share of requests that fail.
    away_ms: the store's outages, as (from, until) within the phase in which faults are injected.
    restored: whether a new cluster is restored from the archive at the end.
    outlived: whether, before that restore, the cluster is recovered from quorum loss on one surviving machine.
    late: whether the surviving machine has been down from the end of the faults until that recovery.
    """

    config: ArchiveConfig
    request_ms: float
    troubled: float
    away_ms: tuple[tuple[float, float], ...]
    restored: bool
    outlived: bool
    late: bool = False

    @property
    def recovers(self) -> bool:
        """Whether shards are recovered from quorum loss."""
        return self.restored and self.outlived


def draw_archive(streams: Streams) -> ArchivePlan | None:
    """Draw the archive of a seed, if it has one."""
    source = streams.named("archive")
    if source.random() >= ARCHIVES:
        return None
    usual = ArchiveConfig(
        every_ms=source.choice((30.0, 200.0, 500.0)),
        object_bytes=source.choice((1, 4_000, 4 * 1024 * 1024)),
        backlog_bytes=source.choice((8_000, 60_000, 1024 * 1024 * 1024)),
        base_commands=source.choice((30, 1_000_000)),
        base_every_ms=source.choice((500.0, 3_600_000.0)),
        base_bytes_per_second=source.choice((200_000, 8 * 1024 * 1024)),
    )
    begins = sorted(round(source.uniform(0, SAFETY_MS)) for _ in range(source.choice((0, 1, 1, 3))))
    away = tuple([(at_ms, at_ms + round(source.uniform(50, SAFETY_MS / 2))) for at_ms in begins])
    request_ms, troubled = source.choice((1.0, 20.0, 300.0)), source.choice((0.0, 0.1, 0.4))
    restored, outlived = source.random() < RESTORED, source.random() < OUTLIVED
    cold_ms, config = source.choice((0.0, 0.0, 100.0, 400.0)), usual
    if cold_ms:
        config = replace(usual, cold_after_ms=cold_ms, cold_bytes_min=0, base_every_ms=cold_ms / 2)
    return ArchivePlan(config, request_ms, troubled, away, restored, outlived, late=source.random() < LATE)


class Refused(Exception):
    """A failed request to the simulated object store. It stands in for the errors of the real client library."""


class NameTaken(Refused):
    """The error with which the simulated object store reports that an object name already exists."""


class Bucket:
    """An in-memory object store with injected faults. It implements the methods of the client library that Moot uses.

    objects: the contents of each object, by name.
    keys: the keys with which nodes encrypt objects.
    rejects_until_ms: by name prefix, the time until which uploads are rejected.
    """

    def __init__(self, world: World) -> None:
        self.objects: dict[str, bytes] = {}
        self._world = world
        self._plan = world.scenario.archive
        self._source = world.streams.named("archive/troubles")
        self.keys = ArchiveKeys([bytes(KEY_BYTES)], entropy=world.streams.named("archive/keys").randbytes)
        self.healed = False
        self.rejects_until_ms: dict[str, float] = {}

    def put(self, path: str, body: bytes, mode: str) -> None:
        """Store an object. Raises NameTaken if there is one, and sometimes if there is none."""
        assert mode == "create", "nothing is ever replaced"
        name, now_ms = path.partition("/")[2], self._world.now_ms
        rejects = any(name.startswith(prefix) and now_ms < until_ms for prefix, until_ms in self.rejects_until_ms.items())
        trouble = "away" if rejects else self._trouble()
        if trouble in ("away", "busy"):
            raise Refused(trouble)
        if path in self.objects or trouble == "conflict":
            self._world.marks["archive_names_taken"] += 1
            raise NameTaken(path)
        self.objects[path] = body
        self._world.archived(name, self.keys.decrypt(name, body))
        if trouble:
            self._world.marks["archive_answers_lost"] += 1
            raise Refused("the connection was reset")

    def get(self, path: str) -> SimpleNamespace:
        """Read an object. Raises FileNotFoundError if there is none."""
        if trouble := self._trouble():
            raise Refused(trouble)
        if path not in self.objects:
            raise FileNotFoundError(path)
        return SimpleNamespace(bytes=lambda: self.objects[path])

    def get_range(self, path: str, start: int, length: int) -> bytes:
        """Read a part of an object. Raises FileNotFoundError if there is none."""
        return bytes(self.get(path).bytes()[start : start + length])

    def list(self, folder: str, chunk_size: int) -> Iterable[list[dict[str, str]]]:
        """The names of all objects under a prefix."""
        return [[{"path": path} for path in self.objects if path.startswith(f"{folder}/")]]

    def list_with_delimiter(self, folder: str) -> dict[str, Iterable[str]]:
        """The common prefixes directly under a prefix."""
        start = folder.rstrip("/") + "/"
        below = [path.removeprefix(start).partition("/") for path in self.objects if path.startswith(start)]
        return {"common_prefixes": sorted({start + name for name, slash, _ in below if slash})}

    def delete(self, path: str) -> None:
        """Delete an object."""
        self.objects.pop(path, None)

    def overwrite(self, cluster: str, name: str, body: bytes) -> None:
        """Replace an object with one that is encrypted as a node would encrypt it."""
        self.objects[f"{cluster}/{name}"] = self.keys.encrypt(name, body)

    def _trouble(self) -> str:
        """The fault to inject into a request, or an empty string."""
        if self.healed or self._plan is None:
            return ""
        at_ms = self._world.now_ms - self._world.began_ms
        if self._world.began_ms and any(begins_ms <= at_ms < ends_ms for begins_ms, ends_ms in self._plan.away_ms):
            return "away"
        return self._source.choice(("busy", "conflict", "lost")) if self._source.random() < self._plan.troubled else ""

    def client(self) -> SimulatedStore:
        """Return an object store client that is connected to this bucket."""
        return SimulatedStore(self)


class SimulatedStore(ObjectStore):
    """The real object store client, connected to an in-memory `Bucket` instead of a remote service."""

    def __init__(self, bucket: Bucket) -> None:
        self._url = "sim://"
        self._cluster = ""
        self._keys = bucket.keys
        self._root = self._endpoint = None
        self._library = SimpleNamespace(exceptions=SimpleNamespace(AlreadyExistsError=NameTaken, BaseError=Refused))
        self._remote = self._uploads = bucket


class SimulatedArchiveIo:
    """The simulated archive I/O of all nodes: it performs the uploads and downloads that their node cores request.

    It replaces the thread in `cluster.node.archive.uploads`.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._plan = world.scenario.archive
        self._source = world.streams.named("archive/requests")
        self.bucket = Bucket(world)
        self.store = SimulatedStore(self.bucket)

    def heal(self) -> None:
        """End the store's faults, so that all further requests succeed quickly."""
        self.bucket.healed = True

    def begin(self, node: SimulatedNode) -> None:
        """Start the uploads and downloads that a node core requested in its last turn."""
        assert self._plan is not None
        assert node.core.archiver is not None, "only nodes with an archive ship anything"
        store = self.store_of(node)
        for upload in node.core.archiver.take_uploads():
            self._world.after(self._takes_ms(), "call", self._create, node, node.lives, store, upload.name, upload.encode())
        for download in node.core.archiver.take_downloads():
            self._world.after(self._takes_ms(), "call", self._read, node, node.lives, store, download)
        if self.bucket.healed:
            _offload_nothing(node.core.archiver)

    def store_of(self, node: SimulatedNode) -> ObjectStore:
        """The store to which a node's process archives."""
        return self.store

    def _takes_ms(self) -> float:
        assert self._plan is not None
        return 1.0 if self.bucket.healed else self._source.expovariate(1.0 / self._plan.request_ms)

    def cold(self) -> list[str]:
        """The documents that are still offloaded after healing. Also requests them, so that the checkers can inspect them."""
        found = []
        for node in self._world.running() if self._plan is not None else ():
            for shard, replica in node.core.replicas.items():
                names = [name for name in self._world.documents_of(shard) if replica.serves and _is_cold(replica, name)]
                for name in names:
                    replica.cache.want(name)
                if names:
                    node.ask(lambda core, now_ms, replica=replica: core.replica_changed(replica, now_ms))  # type: ignore[misc]
                found += [f"{'/'.join(name)} is cold" for name in names]
        return found

    def store_at_once(self, archiver: Archiver, now_ms: float, *, takes: bool) -> None:
        """Perform a `LoneNode`'s transfers immediately. takes: whether it belongs to the run's cluster, and so may upload."""
        for upload in archiver.take_uploads() if takes else ():
            _answer(archiver.uploads, upload.name, self.store.create(upload.name, upload.encode()), now_ms)
        for download in archiver.take_downloads():
            archiver.downloads.deliver(download, _content(download, self.store.of("" if takes else "new")), now_ms)
        _offload_nothing(archiver)

    def _create(self, node: SimulatedNode, life: int, store: ObjectStore, name: str, body: bytes) -> None:
        """Perform an upload, even if the node has crashed since. The response to a dead process is lost."""
        outcome: Created | Unavailable
        try:
            outcome = store.create(name, body)
        except Unavailable as error:
            outcome = error
        if life == node.lives:
            node.ask(lambda core, now_ms: _answer(core.archiver.uploads, name, outcome, now_ms))  # type: ignore[union-attr]

    def _read(self, node: SimulatedNode, life: int, store: ObjectStore, download: Download) -> None:
        """Perform a download. The response to a dead process is lost."""
        content = _content(download, store)
        if life == node.lives:
            node.ask(lambda core, now_ms: core.archiver.downloads.deliver(download, content, now_ms))  # type: ignore[union-attr]


def _content(download: Download, store: ObjectStore) -> object:
    """The content or error that a download returns to a node that archives to `store`."""
    try:
        return download.read(store if download.cluster is None else store.of(download.cluster))
    except (Unavailable, ArchiveDamaged) as error:
        return error


def _is_cold(replica: ShardReplica, name: tuple[str, str]) -> bool:
    try:
        return replica.cache.is_cold(*name)
    except StorageDamaged:
        return False  # latent corruption that the node has not read yet


def _offload_nothing(archiver: Archiver) -> None:
    """Disable offloading by raising the minimum checkpoint size."""
    archiver._packer._bytes_min = 1 << 60


def _answer(uploads: Uploads, name: str, outcome: Created | Unavailable, now_ms: float) -> None:
    if isinstance(outcome, Unavailable):
        uploads.on_failed(name, outcome.message, now_ms)
    elif outcome is Created.OTHER:
        uploads.taken_by_another(name)
    else:
        uploads.on_stored(name, now_ms)
