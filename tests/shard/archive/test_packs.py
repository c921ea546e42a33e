"""Tests for the encoding of packs."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import ArchiveDamaged
from cluster.ids import NodeId
from cluster.shard.archive.names import digest_in, is_pack_name, pack_name
from cluster.shard.archive.objects import seal
from cluster.shard.archive.packs import Pack, decode_pack, encode_pack

NAME = "cold/2026-12-01/n1-1-1"
RECORDS = [(b"a", b"the record")]


def test_a_pack_round_trips_and_the_old_format_has_no_rows() -> None:
    pack = Pack(RECORDS, [(b"a", 1, 7, 1, b"the last row")])
    assert decode_pack(NAME, encode_pack("c", 2, NAME, pack), "c") == pack
    first = seal("c", 2, NAME, [msgspec.msgpack.encode(RECORDS)])
    assert decode_pack(NAME, first, "c") == Pack(RECORDS, [])


def test_a_pack_that_does_not_match_its_name_is_corrupt() -> None:
    pack = Pack(RECORDS, [])
    name = pack_name(0, NodeId("n1"), 1, 1, pack.digest)
    assert decode_pack(name, encode_pack("c", 2, name, pack), "c") == pack
    with pytest.raises(ArchiveDamaged, match="content of another object"):
        decode_pack(name, encode_pack("c", 2, name, Pack([(b"a", b"another record")], [])), "c")


@pytest.mark.parametrize("digest", ["0" * 32, "f" * 32])
def test_only_the_names_of_older_releases_have_no_digest(digest: str) -> None:
    name = pack_name(0, NodeId("n-00000001"), 1, 1, digest)
    older = name.removesuffix(f"-{digest}")
    assert (digest_in(name), digest_in(older), is_pack_name(older)) == (digest, None, True)


def test_a_pack_without_a_digest_cannot_be_read_under_another_name() -> None:
    with pytest.raises(ArchiveDamaged, match="content of another object"):
        decode_pack("cold/2026-12-01/n1-1-2", encode_pack("c", 2, NAME, Pack(RECORDS, [])), "c")
