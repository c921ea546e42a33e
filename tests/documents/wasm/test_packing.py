"""Tests for the compression of large modules in a bundle, and for the limit on their decompressed size."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import zstandard

from cluster.documents.deploy.bundle import Bundle, decode, from_path
from cluster.documents.deploy.same_code import as_deployed
from cluster.documents.wasm.guest import UnfitModule
from cluster.documents.wasm.packing import MODULE_BYTES_MAX, PACKED_BYTES_MIN, unpack_module
from cluster.errors import TooLarge


def test_a_large_module_is_deployed_compressed(tmp_path: Path) -> None:
    (tmp_path / "document.json").write_text(json.dumps({"module": "a.wasm"}))
    for size in (PACKED_BYTES_MIN - 1, PACKED_BYTES_MIN, 3 * 1024 * 1024):
        (tmp_path / "a.wasm").write_bytes(bytes(size))
        bundle = from_path(tmp_path)
        kept = dict(decode(bundle.encode()).files)["a.wasm"]
        assert (len(kept) < size) is (size >= PACKED_BYTES_MIN)
        assert unpack_module(kept) == bytes(size)
    other = Bundle("document", (("a.wasm", zstandard.compress(bytes(size), 19)), bundle.files[1])).encode()
    assert as_deployed(bundle.encode(), other) == other, "an older release may have compressed it otherwise"
    with (tmp_path / "a.wasm").open("wb") as file:
        file.truncate(MODULE_BYTES_MAX + 1)
    with pytest.raises(TooLarge, match=r"a\.wasm has more than 33554432 bytes"):
        from_path(tmp_path)


def test_a_module_that_cannot_be_decompressed_is_rejected() -> None:
    whole = zstandard.compress(b"module" * 100)
    without_size = zstandard.ZstdCompressor(write_content_size=False).compress(b"module")
    for wrong in (zstandard.compress(bytes(MODULE_BYTES_MAX + 1)), whole[:-5], whole + whole, whole[:4], without_size):
        with pytest.raises(UnfitModule):
            unpack_module(wrong)
