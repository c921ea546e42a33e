"""Tests for archive objects: an object is either read intact or rejected."""

from __future__ import annotations

from contextlib import suppress

import pytest

from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.raft.messages import Run
from cluster.shard.archive.logs import LogPart, Piece, decode_log, decode_parts, encode_log
from cluster.shard.archive.names import log_name, parse_log_name
from cluster.shard.archive.objects import seal, unseal

CLUSTER = "00ff"


def piece(first: int, *runs: tuple[int, list[bytes]], last: int | None = None) -> Piece:
    made, index = [], first
    for term, payloads in runs:
        made.append(Run(LogIndex(index), Term(term), payloads))
        index += len(payloads)
    return LogPart(ShardId(1), (), LogIndex(first), LogIndex(index - 1 if last is None else last)), made


PIECES = [piece(5, (2, [b"a", b""]), (3, [b"b" * 1000])), piece(1, (1, [b"c"]))]


def test_log_entries_round_trip() -> None:
    assert decode_log("log/x", encode_log(CLUSTER, 2, PIECES), CLUSTER) == PIECES


def test_every_corrupt_byte_is_detected() -> None:
    body = encode_log(CLUSTER, 2, PIECES)
    for at in range(len(body)):
        damaged = body[:at] + bytes((body[at] ^ 1,)) + body[at + 1 :]
        with pytest.raises(ArchiveDamaged, match="log/x"):
            decode_log("log/x", damaged, CLUSTER)


def test_every_truncation_is_detected() -> None:
    body = encode_log(CLUSTER, 2, PIECES)
    for size in range(len(body)):
        with pytest.raises(ArchiveDamaged, match="digest"):
            decode_log("log/x", body[:size], CLUSTER)


def test_the_part_list_decodes_from_a_prefix_of_the_object() -> None:
    body, known = encode_log(CLUSTER, 2, PIECES), 0
    for size in range(len(body)):
        with suppress(ArchiveDamaged):
            assert decode_parts("log/x", body[:size], CLUSTER) == [part for part, _ in PIECES]
            known += 1
    assert 40 < known < len(body)
    for at in range(len(body)):
        with suppress(ArchiveDamaged):
            decode_parts("log/x", body[:at] + bytes((body[at] ^ 0xFF,)) + body[at + 1 :], CLUSTER)


def test_an_object_of_another_cluster_is_refused() -> None:
    with pytest.raises(ArchiveDamaged, match="cluster 00ff, not 11"):
        unseal("log/x", seal(CLUSTER, 2, [], []), "11", list[LogPart])


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        (piece(5, (1, [b"a"]), last=6), "entry 5 instead of 6"),
        ((PIECES[0][0], [PIECES[0][1][1]]), "entry 5 is missing"),
        ((PIECES[0][0], [Run(LogIndex(5), Term(1), [])]), "entry 5 is missing"),
    ],
)
def test_a_part_must_contain_all_its_entries(wrong: Piece, why: str) -> None:
    with pytest.raises(ArchiveDamaged, match=why):
        decode_log("log/x", encode_log(CLUSTER, 2, [wrong]), CLUSTER)


def test_object_names_identify_the_uploader_and_the_contents() -> None:
    name = log_name(1_700_000_000_000, NodeId("eu-west-1"), 7, 12)
    assert name == "log/2023-11-14/eu-west-1-00000007-0000000012"
    assert parse_log_name(name) == ("2023-11-14", "eu-west-1", 7, 12)
    assert parse_log_name("log/readme.txt") is None
