"""Compresses the large modules of a bundle: those with an interpreter in them. Others stay as they are.

Unpacked they are again what the author built, on every machine, whichever release of the compressor made the bundle.
"""

from __future__ import annotations

from typing import Final

from cluster import zstd
from cluster.documents.wasm.guest import UnfitModule

PACKED_BYTES_MIN: Final = 128 * 1024
MODULE_BYTES_MAX: Final = 32 * 1024 * 1024
"""Of a module as it was built."""
LEVEL: Final = 6
"""Of zstandard. Python's 18 MB become 5.4 in a third of a second; the highest levels save another tenth for many seconds."""


def packed(module: bytes) -> bytes:
    """The module as it is in a bundle."""
    return zstd.compressor(LEVEL)(module) if len(module) >= PACKED_BYTES_MIN else module


def unpacked(module: bytes) -> bytes:
    """The module as it was built. Raises UnfitModule."""
    if not module.startswith(zstd.MAGIC):
        return module
    try:
        return zstd.decompress(module, MODULE_BYTES_MAX, allow_extra_data=False)
    except zstd.FrameTooLarge:
        raise UnfitModule(f"it has at most {MODULE_BYTES_MAX >> 20} MiB") from None
    except zstd.InvalidFrame as error:
        raise UnfitModule(f"it cannot be unpacked: {error}") from None
