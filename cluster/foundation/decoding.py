"""The exceptions that msgspec decoders raise on malformed input."""

from __future__ import annotations

from typing import Final

import msgspec

UNDECODABLE: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""Catch these when decoding untrusted bytes. Invalid UTF-8 and deep nesting do not raise DecodeError."""
