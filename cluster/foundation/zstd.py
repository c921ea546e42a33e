"""Zstandard compression for modules that clients import too.

The package `zstandard` is installed only on the interpreters that can run a node, so it is imported on first use. On other
interpreters these functions raise UnsupportedPython.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.foundation.python_support import require_supported_python

MAGIC: Final = b"\x28\xb5\x2f\xfd"
"""The first bytes of every frame (RFC 8878)."""


class InvalidFrame(Exception):
    """The bytes are not a valid Zstandard frame."""


class FrameTooLarge(InvalidFrame):
    """The frame declares more content than the caller accepts, or does not declare its size."""


def compressor(level: int) -> Callable[[bytes], bytes]:
    """Return a function that compresses its argument into one frame."""
    require_supported_python()
    import zstandard

    return zstandard.ZstdCompressor(level=level).compress


def decompress(frame: bytes, bytes_max: int, *, allow_extra_data: bool = True) -> bytes:
    """Return the content of a frame. Raises InvalidFrame, or FrameTooLarge if it exceeds `bytes_max`."""
    require_supported_python()
    import zstandard

    try:
        if zstandard.get_frame_parameters(frame).content_size > bytes_max:
            raise FrameTooLarge("the frame is too large")
        return zstandard.ZstdDecompressor().decompress(frame, allow_extra_data=allow_extra_data)
    except zstandard.ZstdError as error:
        raise InvalidFrame(str(error)) from error
