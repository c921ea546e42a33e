"""The `data_dir` of a machine that runs several nodes. It contains:

    process-N/   the data directory of process N
    PROCESSES    the numbers of the processes that have ever been members of the cluster

A restore writes the directory of a single node. If that node has never started, the supervisor makes it the first process.

Invariant: the supervisor never moves, changes or deletes anything in the directory of a process.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import ConfigurationInvalid, DirectoryInUse, FormatTooNew, StorageDamaged, WrongCluster
from cluster.foundation.config import NodeConfig
from cluster.foundation.durable_files import replace_file, sync_directory
from cluster.node.membership.cluster_file import CLUSTER_FILE, load_cluster_file
from cluster.node.membership.data_directory import (
    PROCESS_PREFIX,
    PROCESSES_FILE,
    check_not_restoring,
    holds_node,
    load_directory_identity,
    own_entries,
    process_directories,
)

FORMAT: Final = 1


class _Versioned(msgspec.Struct):
    format: int


class _ProcessesFile(_Versioned):
    used: list[int]


class MachineDirectory:
    """The locked directory of a supervisor. The constructor raises OperatorError or OSError.

    used: the processes that have ever been members of the cluster.
    lock: the descriptor that holds the lock. The nodes inherit it, because they briefly outlive a supervisor that is killed.
    """

    def __init__(self, path: Path) -> None:
        check_not_restoring(path)
        if holds_node(path) and not _is_restored(path):
            raise ConfigurationInvalid(
                f"{path} is the data directory of a single node; to make that node the first process, stop it and move "
                f"everything in the directory into {path / PROCESS_PREFIX}1",
                field="processes",
            )

        path.mkdir(parents=True, exist_ok=True)
        self.path = path
        self.used = _read_used(path / PROCESSES_FILE)

        self.lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self.close()
            raise DirectoryInUse(f"another process is using {path}", path=str(path)) from None

    def close(self) -> None:
        os.close(self.lock)

    def members(self) -> set[int]:
        """Return the processes whose directories belong to a cluster. In a secure cluster, they also have its secrets."""
        return {number for number, path in process_directories(self.path).items() if (path / CLUSTER_FILE).exists()}

    def record(self, members: Collection[int]) -> None:
        """Durably add to `used`. Raises OSError."""
        used = self.used.union(members)
        if used != self.used:
            replace_file(self.path / PROCESSES_FILE, msgspec.json.encode(_ProcessesFile(FORMAT, sorted(used))))
            self.used = used

    def check(self, processes: Mapping[int, NodeConfig]) -> None:
        """Raise OperatorError if the directory belongs to other nodes, or has lost all of its own."""
        if self.used and not self.members():
            raise StorageDamaged(
                f"the data directories of all processes are missing from {self.path}; restore them, or start under a new name "
                "with another data_dir",
                path=str(self.path),
            )
        owners = {Path(each.data_dir): each.node_id for each in processes.values()}
        if 1 in processes:
            owners[self.path] = processes[1].node_id  # it may hold a restored node
        for path, node in owners.items():
            found = load_directory_identity(path)
            if found is not None and found.node_id != node:
                raise WrongCluster(f"{path} belongs to node {found.node_id}, not {node}", found=found.node_id)

    def adopt_restored(self) -> None:
        """Move a restored node, if there is one, into the directory of the first process. Raises OSError.

        CLUSTER moves last, so that the next start completes an interrupted move.
        """
        if not _is_restored(self.path):
            return
        first = self.path / f"{PROCESS_PREFIX}1"
        last = self.path / CLUSTER_FILE
        first.mkdir(exist_ok=True)
        for entry in sorted(own_entries(self.path), key=lambda entry: entry == last):
            entry.rename(first / entry.name)
            sync_directory(first)
            sync_directory(self.path)


def _is_restored(path: Path) -> bool:
    """Whether a directory holds only a restored node that has never started. Any other node knows its cluster's members."""
    found = load_cluster_file(path)
    if found is None or found.first or found.peers:
        return False
    return not any((each / CLUSTER_FILE).exists() for each in process_directories(path).values())


def _read_used(file: Path) -> set[int]:
    try:
        content = file.read_bytes()
        if (found := msgspec.json.decode(content, type=_Versioned).format) > FORMAT:
            raise FormatTooNew(
                f"{file} has format {found}, but this release supports at most {FORMAT}; use a newer release",
                found=found,
                supported=FORMAT,
            )
        return set(msgspec.json.decode(content, type=_ProcessesFile).used)
    except FileNotFoundError:
        return set()
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"{file} cannot be read: {error}", path=str(file)) from None
