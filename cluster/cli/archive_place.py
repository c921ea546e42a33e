"""Where clusters have their archives, as commands that read one are told."""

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

from cluster.archive.names import RESTORES, restore_name
from cluster.archive.objects import seal
from cluster.cli.output import err
from cluster.command_errors import WrongUsage
from cluster.errors import Unavailable
from cluster.node.object_store import Created, ObjectStore
from cluster.overview.next_steps import Unreached
from cluster.restore.catalog import Archive
from cluster.security.archive_keys import ArchiveKeys

READERS: Final = 16
"""How many objects are read at a time."""
_CLUSTER: Final = re.compile(r"[0-9a-f]{32}")

MachineCredentials = Annotated[
    bool,
    typer.Option("--machine-credentials", help="The cloud in which this machine runs gives the keys, not the environment."),
]
KeyFile = Annotated[
    str,
    typer.Option(
        "--key-file", help="The setting `archive_key_file` of the nodes, if they encrypt the archive.", metavar="FILE"
    ),
]


class _Store(ObjectStore):
    """Says what a person can do if it does not answer."""

    def _unavailable(self, error: Exception, why: str = "") -> Unavailable:
        return Unreached(super()._unavailable(error, why).message, "see whether it can be reached, and takes your keys")


class ArchivePlace:
    """Where clusters have their archives. store: as it was typed. machine: whether the cloud gives the credentials."""

    def __init__(self, store: str, machine: bool, key_file: str) -> None:
        self._store = store
        self._url = store if "://" in store else os.path.abspath(os.path.expanduser(store))
        self._credentials = "machine" if machine else "environment"
        self._keys = ArchiveKeys.load(key_file)

    @property
    def clusters(self) -> list[str]:
        """Their ids."""
        return [name for name in self._objects("").clusters() if _CLUSTER.fullmatch(name)]

    def chosen(self, cluster: str) -> str:
        """The cluster that is meant. cluster: as it was typed, or empty. Raises CommandFailed."""
        found = self.clusters
        if cluster in found:
            return cluster
        if not found:
            raise WrongUsage(f"no cluster has an archive in {self._store}", next_step="name what the nodes have as `archive`")
        if cluster or len(found) > 1:
            what = f"there is no archive of {cluster}" if cluster else "several clusters have an archive there"
            raise WrongUsage(
                f"{what}; there are {', '.join(found)}",
                next_step=f"moot backup list {self._store} says how new each is; then --cluster ID",
            )
        return found[0]

    def archive(self, cluster: str, advance: Callable[[], None] = lambda: None) -> Archive:
        """The archive of a cluster. advance: called for each object that was read."""
        return Archive(self._objects(cluster), cluster, partial(_ahead, advance))

    def numbered(self, cluster: str) -> int:
        """Note in the archive that it is restored, and get the number of this restore."""
        objects = self._objects(cluster)
        number = len(objects.names(RESTORES)) + 1
        try:
            while objects.create(restore_name(number), seal(cluster, 0, os.urandom(16), [])) is Created.OTHER:
                number += 1
        except Unavailable as error:
            err.print(f"the archive cannot note this restore: {error.message}", style="yellow", soft_wrap=True)
            err.print("restore it only once for the same clients: they could take one cluster for the other", style="yellow")
        return number

    def _objects(self, cluster: str) -> ObjectStore:
        return _Store(self._url, cluster, self._credentials, self._keys)


def _ahead(advance: Callable[[], None], function: Callable[[str], Any], names: Iterable[str]) -> Iterator[Any]:
    """`map`, which reads some objects ahead, because a store takes its time for each."""
    left = iter(names)
    with ThreadPoolExecutor(READERS) as pool:
        waiting = deque(pool.submit(function, name) for name in islice(left, READERS))
        while waiting:
            found = waiting.popleft().result()
            waiting.extend(pool.submit(function, name) for name in islice(left, 1))
            advance()
            yield found
