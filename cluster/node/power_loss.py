"""Finds out whether the machine went down while the node ran. Then writes that were not synced may be lost.

The kernel keeps such writes when only the process ends. So the node stores the kernel's boot id at its start, and removes it
after the last sync of an orderly stop. Another boot id at the next start means a power loss. On a system without boot ids,
every crash counts as one.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from cluster.durable_files import replace_file

POWER_FILE: Final = "power.json"
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class PowerRecord(Struct, frozen=True):
    """boot_id: of the kernel under which the node runs; None after an orderly stop. lost_before: see `PowerLossDetector`."""

    boot_id: str | None = None
    lost_before: int = 0


def kernel_boot_id() -> str:
    """The id of the machine's present boot; empty if the system has none."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        return ""


class PowerLossDetector:
    """Durably records a start of the node. generation: the node's boot generation. Raises OSError.

    lost_before: the newest boot generation that followed a power loss; 0 if none has.
    """

    def __init__(self, directory: Path, generation: int, boot_id: str) -> None:
        self._path = directory / POWER_FILE
        before = self._read()
        lost = before.boot_id is not None and (not boot_id or before.boot_id != boot_id)
        self.lost_before = generation if lost else before.lost_before
        self._write(boot_id)

    def stopped(self) -> None:
        """All writes are synced, and no more follow."""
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
