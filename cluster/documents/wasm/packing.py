"""Compresses the large modules in a bundle, which are typically those that embed an interpreter.

Decompression yields the original bytes on every machine, regardless of the compressor's version.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.wasm.guest import UnfitModule
from cluster.foundation import zstd

PACKED_BYTES_MIN: Final = 128 * 1024
MODULE_BYTES_MAX: Final = 32 * 1024 * 1024
"""The maximum uncompressed size of a module."""
LEVEL: Final = 6
"""The zstandard level. Python's 18 MB shrink to 5.4 MB in 0.3 s; the highest levels save another 10% but take many seconds."""


def pack_module(module: bytes) -> bytes:
    """Compress a module for storage in a bundle, if it is large."""
    return zstd.compressor(LEVEL)(module) if len(module) >= PACKED_BYTES_MIN else module


def unpack_module(module: bytes) -> bytes:
    """Decompress a module, if it is compressed. Raises UnfitModule."""
    if not module.startswith(zstd.MAGIC):
        return module
    try:
        return zstd.decompress(module, MODULE_BYTES_MAX, allow_extra_data=False)
    except zstd.FrameTooLarge:
        raise UnfitModule(f"the module must be at most {MODULE_BYTES_MAX >> 20} MiB") from None
    except zstd.InvalidFrame as error:
        raise UnfitModule(f"cannot decompress the module: {error}") from None
