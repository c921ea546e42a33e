"""The archive store that a command reads, and the options for accessing it."""

from __future__ import annotations

import os
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import err
from cluster.errors import Unavailable
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.suggestions import moot
from cluster.node.archive.encryption import ArchiveKeys
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.restore.catalog.catalog import Archive
from cluster.shard.archive.names import RESTORES, restore_name
from cluster.shard.archive.objects import seal
from cluster.tools.rpc.next_steps import Unreached

READERS: Final = 16
"""The number of objects that are read concurrently."""
_CLUSTER: Final = re.compile(r"[0-9a-f]{32}")

MachineCredentials = Annotated[
    bool,
    typer.Option("--machine-credentials", help="Use the cloud machine's credentials instead of environment variables."),
]
KeyFile = Annotated[
    str,
    typer.Option("--key-file", help="Encryption key file, if the nodes set `archive_key_file`.", metavar="FILE"),
]


class _Store(ObjectStore):
    """An object store client that adds a suggested next step to its errors when the store is unavailable."""

    def _unavailable(self, error: Exception, why: str = "") -> Unavailable:
        return Unreached(
            super()._unavailable(error, why).message, "check that the store is reachable and accepts your credentials"
        )


class ArchiveLocation:
    """An object store or directory that holds the archives of one or more clusters.

    store: the location, as given on the command line.
    machine: whether to use the cloud machine's own credentials.
    """

    def __init__(self, store: str, machine: bool, key_file: str) -> None:
        self._store = store
        self._url = store if "://" in store else os.path.abspath(os.path.expanduser(store))
        self._credentials = "machine" if machine else "environment"
        self._key_file = key_file
        self._keys = ArchiveKeys.load(key_file)

    @property
    def node_settings(self) -> dict[str, str]:
        """The settings with which a node uses this store."""
        settings = {"archive": self._url}
        if self._key_file:
            settings["archive_key_file"] = os.path.abspath(os.path.expanduser(self._key_file))
        if self._credentials == "machine":
            settings["archive_credentials"] = self._credentials
        return settings

    @property
    def clusters(self) -> list[str]:
        """The IDs of the clusters that have an archive in the store."""
        return [name for name in self._objects("").clusters() if _CLUSTER.fullmatch(name)]

    def choose_cluster(self, cluster: str) -> str:
        """Return the ID of the selected cluster. `cluster` may be empty if the store has only one. Raises CommandFailed."""
        found = self.clusters
        if cluster in found:
            return cluster
        if not found:
            raise WrongUsage(f"no cluster has an archive in {self._store}", next_step="pass the `archive` setting of the nodes")
        if cluster or len(found) > 1:
            message = f"there is no archive of {cluster}" if cluster else "several clusters have an archive there"
            raise WrongUsage(
                f"{message}; the archives belong to {', '.join(found)}",
                next_step=f"`{moot('backup list', self._store)}` shows how recent each is; then pass --cluster ID",
            )
        return found[0]

    def archive(self, cluster: str, advance: Callable[[], None] = lambda: None) -> Archive:
        """Open the archive of a cluster. `advance` is called after each object is read."""
        return Archive(self._objects(cluster), cluster, partial(_ahead, advance))

    def record_restore(self, cluster: str) -> int:
        """Record a restore in the archive, and return its sequence number."""
        objects = self._objects(cluster)
        number = len(objects.names(RESTORES)) + 1
        try:
            while objects.create(restore_name(number), seal(cluster, 0, os.urandom(16), [])) is Created.OTHER:
                number += 1
        except Unavailable as error:
            err.print(f"cannot record this restore in the archive: {error.message}", style="yellow", soft_wrap=True)
            err.print("restore it only once for the same clients: they could mistake one cluster for the other", style="yellow")
        return number

    def _objects(self, cluster: str) -> ObjectStore:
        return _Store(self._url, cluster, self._credentials, self._keys)


def _ahead(advance: Callable[[], None], function: Callable[[str], Any], names: Iterable[str]) -> Iterator[Any]:
    """Like `map`, but prefetches objects concurrently to hide the store's latency."""
    left = iter(names)
    with ThreadPoolExecutor(READERS) as pool:
        waiting = deque(pool.submit(function, name) for name in islice(left, READERS))
        while waiting:
            found = waiting.popleft().result()
            waiting.extend(pool.submit(function, name) for name in islice(left, 1))
            advance()
            yield found
