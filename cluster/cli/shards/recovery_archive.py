"""Finds and opens the archive for `moot shards recover`.

Invariant: if a survivor has an archive, a recovery reads it, or is rejected, unless the operator gives it up.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from cluster.cli.archive_options import ArchiveLocation
from cluster.errors import ArchiveDamaged, ClusterError, ConfigurationInvalid, Unavailable
from cluster.foundation.command_errors import Refused
from cluster.node.restore.catalog.catalog import Archive
from cluster.shard.archive.names import IDENTITY
from cluster.tools.rpc.calls import NodeRoute, ask_all
from cluster.tools.rpc.gateways import gateways

_REMEDY: Final = (
    "run the command where the archive is readable, or pass --archive STORE, --key-file and --machine-credentials as this "
    "machine needs them; to give up the commands that only the archive has, pass --without-archive"
)


class ArchiveSettings(NamedTuple):
    """How to open an archive: the options of the command, or the settings of a node."""

    store: str
    key_file: str
    machine: bool


async def survivors_archives(addresses: Sequence[NodeRoute], lost: Container[str]) -> list[Any]:
    """Return the ArchiveProgress of each survivor that has an archive. Raises ClusterError if no node responds."""
    routes = {node: route for node, route in (await gateways(addresses)).items() if node not in lost}
    statuses = await ask_all(routes, "GetStatus")
    return [each.archive for each in statuses.values() if not isinstance(each, ClusterError) and each.HasField("archive")]


def configured_archive(archives: Sequence[Any], given: ArchiveSettings) -> ArchiveSettings | None:
    """Return the settings of the survivors' archive, or None if they have none. The options take precedence. Raises Refused."""
    if not archives:
        return None
    stores = sorted({each.location for each in archives})
    if stores == [""]:
        raise unreadable("only an operator may see its location")
    if len(stores) > 1:
        raise unreadable(f"the survivors name different locations: {', '.join(filter(None, stores))}")
    first = archives[0]
    return ArchiveSettings(first.location, given.key_file or first.key_file, given.machine or first.machine_credentials)


def open_archive(settings: ArchiveSettings, advance: Callable[[], None], cluster: str) -> Archive:
    """Open the archive of a cluster, and check the credentials and the key. Raises Refused."""
    try:
        location = ArchiveLocation(settings.store, settings.machine, settings.key_file)
        if cluster not in location.clusters:
            raise unreadable(f"{settings.store} has no archive of this cluster")
        archive = location.archive(cluster, advance)
        with suppress(ArchiveDamaged):  # the plan reports it
            archive.read(IDENTITY, lambda name, body: None)
    except (ConfigurationInvalid, Unavailable) as error:
        raise unreadable(error.message) from None
    return archive


def unreadable(why: str) -> Refused:
    """Return the error for an archive that may have newer commands than the survivors."""
    return Refused(f"cannot read the cluster's archive: {why}", next_step=_REMEDY, reason="ARCHIVE_UNREADABLE")
