"""Detects whether the machine went down while the node was running, in which case unsynced writes may be lost.

The kernel preserves unsynced writes if only the process dies. The node therefore stores the kernel's boot ID at startup, and
removes it after the last sync of a clean shutdown. A different boot ID at the next start indicates a power loss. On a system
without boot IDs, every crash counts as a power loss. So does a failed sync, after which the kernel may drop unsynced writes.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from cluster.foundation.durable_files import replace_file

POWER_FILE: Final = "power.json"
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class PowerRecord(Struct, frozen=True):
    """The stored state of the power loss detector.

    boot_id: the kernel's boot ID while the node is running, or None after a clean shutdown.
    lost_before: see `PowerLossDetector`.
    """

    boot_id: str | None = None
    lost_before: int = 0


def kernel_boot_id() -> str:
    """Return the kernel's current boot ID, or an empty string if the system has none."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        return ""


def record_failed_sync(directory: Path) -> None:
    """Make the next start count as one after a power loss.

    Emptying the file needs neither space nor a sync: the kernel keeps the change until a reboot, which has the same effect.
    """
    with suppress(OSError):  # the node is already stopping because of its disk
        os.truncate(directory / POWER_FILE, 0)


class PowerLossDetector:
    """A detector of power losses between two runs of a node.

    The constructor durably records that the node has started, and can raise OSError.

    generation: the node's boot generation.
    lost_before: the latest boot generation that followed a power loss, or 0.
    """

    def __init__(self, directory: Path, generation: int, boot_id: str) -> None:
        self._path = directory / POWER_FILE
        before = self._read()
        lost = before.boot_id is not None and (not boot_id or before.boot_id != boot_id)
        self.lost_before = generation if lost else before.lost_before
        self._write(boot_id)

    def record_shutdown(self) -> None:
        """Record a clean shutdown. Call this after the last write has been synced."""
        with suppress(OSError):  # a reboot then counts as a power loss, which is safe
            self._write(None)

    def _read(self) -> PowerRecord:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=PowerRecord)
        except FileNotFoundError:
            return PowerRecord()
        except msgspec.DecodeError:
            return PowerRecord(boot_id="")  # counts as a power loss

    def _write(self, boot_id: str | None) -> None:
        replace_file(self._path, msgspec.json.encode(PowerRecord(boot_id, self.lost_before)))
