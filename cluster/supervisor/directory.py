"""The `data_dir` of a machine that runs several nodes. It contains:

    process-N/   the data directory of process N
    PROCESSES    the numbers of the processes that have ever been members of the cluster

Invariant: the supervisor never moves, changes or deletes anything in the directory of a process.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import msgspec

from cluster.config import NodeConfig
from cluster.durable_files import replace_file
from cluster.errors import ConfigurationInvalid, DirectoryInUse, FormatTooNew, StorageDamaged, WrongCluster
from cluster.node.membership.cluster_file import CLUSTER_FILE
from cluster.node.membership.data_directory import (
    PROCESS_PREFIX,
    PROCESSES_FILE,
    holds_node,
    load_directory_identity,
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
        if holds_node(path):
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
                "with an empty data_dir",
                path=str(self.path),
            )
        for each in processes.values():
            found = load_directory_identity(Path(each.data_dir))
            if found is not None and found.node_id != each.node_id:
                raise WrongCluster(f"{each.data_dir} belongs to node {found.node_id}, not {each.node_id}", found=found.node_id)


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
