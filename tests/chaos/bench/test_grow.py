"""Tests of how `moot bench grow` measures a node's directory."""

from __future__ import annotations

import os
from pathlib import Path

from chaos.bench.grow import _bytes_below


def test_a_log_with_two_names_counts_once(tmp_path: Path) -> None:
    log = tmp_path / "000004.log"
    log.write_bytes(os.urandom(1 << 16))
    alone = _bytes_below(tmp_path)
    assert alone >= 1 << 16

    log.with_suffix(".wal").hardlink_to(log)
    assert _bytes_below(tmp_path) == alone
