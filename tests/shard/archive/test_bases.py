"""Tests for base backups: they round-trip, and can be read only under their own names."""

from __future__ import annotations

import pytest

from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.shard.archive.bases import (
    BaseEnd,
    decode_code,
    decode_end,
    decode_records,
    encode_code,
    encode_end,
    encode_records,
)
from cluster.shard.archive.names import BaseName, code_name, parse_base_name

BASE = BaseName(ShardId(3), 1, LogIndex(77), NodeId("eu-1"), 4, 2)
OTHER = BASE._replace(point=LogIndex(78))
END = BaseEnd(2, Term(5), LogIndex(80), 1_700_000_000_000, 0, 1 << 32, (LogIndex(12),))
RECORDS = [(b"space\0a", b"one"), (b"space\0b", b"two")]


def test_a_base_backup_round_trips() -> None:
    assert decode_records(encode_records("c", 2, BASE, 1, RECORDS), "c", BASE, 1) == RECORDS
    assert decode_end(encode_end("c", 2, BASE, END), "c", BASE) == END
    assert decode_code(encode_code("c", b"bundle"), "c", b"\1") == b"bundle"


def test_an_object_stored_under_the_wrong_name_is_detected() -> None:
    with pytest.raises(ArchiveDamaged, match="content of another object"):
        decode_records(encode_records("c", 2, BASE, 1, RECORDS), "c", BASE, 2)
    with pytest.raises(ArchiveDamaged, match="content of another object"):
        decode_end(encode_end("c", 2, BASE, END), "c", OTHER)


def test_object_names_identify_their_base_backup() -> None:
    for name in (BASE.records(0), BASE.end):
        assert parse_base_name(name) == BASE
    assert parse_base_name(code_name(b"\1")) is None
    assert BASE.records(0) < BASE.records(1) < BASE.end
    assert BASE.folder < OTHER.folder
