"""Guards the directory that `moot backup restore` writes to, so that a restore deletes only its own files."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cluster.foundation.command_errors import Refused


def check_empty(directory: Path) -> None:
    """Raise Refused unless the directory is empty or does not exist."""
    from cluster.node.membership.data_directory import RESTORING_FILE

    if (directory / RESTORING_FILE).exists():
        raise _not_empty_error(f"{directory} holds an unfinished restore, which is still running or was killed")
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise _not_empty_error(f"{directory} is not empty")


@contextmanager
def claim_directory(directory: Path) -> Iterator[None]:
    """Lock an empty directory against other restores, and delete the node's files if the block fails. Raises Refused."""
    from cluster.node.membership.data_directory import delete_own_entries

    existed = directory.exists()
    with ExitStack() as stack:
        try:
            directory.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(directory, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise _not_empty_error(f"another restore is writing to {directory}") from None
        check_empty(directory)  # it may have been filled during planning
        try:
            yield
        except BaseException:
            delete_own_entries(directory)
            if not (existed or any(directory.iterdir())):
                directory.rmdir()
            raise


def _not_empty_error(why: str) -> Refused:
    return Refused(why, next_step="choose a new directory: a restore never overwrites existing data", reason="NOT_EMPTY")
