"""Tests for the names and encodings of archived objects, and for the boundaries at which retention keeps them."""

from types import SimpleNamespace

import pytest

from cluster.errors import ArchiveDamaged
from cluster.raft.lineage import Lineage
from cluster.shard.archive.bases import BaseEnd, encode_end
from cluster.shard.archive.erasure_markers import ErasureMarkerName, parse_erased_name
from cluster.shard.archive.files import FileName, Piece, decode_piece, encode_piece, parse_file_name
from cluster.shard.archive.hints import FileReuseHint, IsolationHint, parse_hint
from cluster.shard.archive.history import HistoryName, decode_history, encode_history, parse_history_name
from cluster.shard.archive.logs import LogPart, decode_log, encode_log, part_of
from cluster.shard.archive.names import DAY_MS, BaseName, day_of, is_pack_name, pack_name, parse_timeline_folder
from cluster.shard.archive.objects import Download, Header, assemble, encrypted_header, seal, unseal
from cluster.shard.archive.packs import decode_pack
from cluster.shard.archive.retention import needed_for
from cluster.shard.map.hashing import HASH_SPACE

HASH, DAY, NOW_MS = "ab" * 32, "2024-03-01", 20_000 * DAY_MS
BASE = BaseName(1, 2, 3, "n1", 4, 5)


@pytest.mark.parametrize(
    ("name", "parse"),
    [
        (ErasureMarkerName(1, 2, 3, 4), parse_erased_name),
        (FileName(HASH, 2, DAY), parse_file_name),
        (IsolationHint(1, 2, 3, 4), parse_hint),
        (FileReuseHint(HASH, DAY), parse_hint),
        (HistoryName(bytes(16), (1, 2), (3, 4), DAY, "n-1", 5, 6), parse_history_name),
    ],
)
def test_a_name_round_trips_and_nothing_longer_parses(name, parse):
    assert parse(str(name)) == name
    assert parse(f"{name}x") is None


def test_folders_and_packs_are_recognized_by_their_whole_name():
    assert parse_timeline_folder("base/00001-0002/") == (1, 2)
    assert parse_timeline_folder(BASE.folder) is None
    assert is_pack_name(pack_name(0, "n1", 1, 2, "0" * 32))
    assert not is_pack_name(pack_name(0, "n1", 1, 2, "0"))


@pytest.mark.parametrize(
    ("shard", "timeline", "point", "through", "is_tainted"),
    [
        (1, 2, 5, 10, True),
        (1, 2, 5, 9, False),
        (1, 2, 19, 25, True),
        (1, 2, 20, 25, False),
        (1, 1, 30, 30, True),
        (1, 3, 5, 10, False),
        (2, 2, 5, 10, False),
    ],
)
def test_an_isolation_taints_the_bases_between_its_command_and_itself(shard, timeline, point, through, is_tainted):
    base, end = BaseName(shard, timeline, point, "n1", 1, 1), BaseEnd(0, 1, through, 0, 0, 1, ())

    assert IsolationHint(1, 2, 10, 20).taints(base, end) == is_tainted


@pytest.mark.parametrize(
    "decode",
    [
        lambda: decode_history("h", encode_history("c", 1, "other", []), "c"),
        lambda: decode_history("h", seal("c", 1, "h", []), "c"),
        lambda: decode_history("h", seal("c", 1, "h", [b"\1"]), "c"),
        lambda: decode_pack("p", seal("c", 1, "p", []), "c"),
        lambda: decode_pack("p", seal("c", 1, "p", [b"\1"]), "c"),
        lambda: decode_log("l", seal("c", 1, [LogPart(1, (), 1, 0)], [b"\1"]), "c"),
        lambda: decode_piece("f", encode_piece("c", HASH, 1, Piece(1, [b"a"])), "c", HASH, 0),
        lambda: unseal("o", seal("c", 1, "o", [], version=0), "c", str),
        lambda: unseal("o", seal("c", 1, "o", [], version=3), "c", str),
        lambda: unseal("o", seal("c", 1, "o", [b"plain"], compressed=False), "c", str),
    ],
)
def test_an_object_with_a_valid_digest_and_the_wrong_content_is_corrupt(decode):
    with pytest.raises(ArchiveDamaged):
        decode()


@pytest.mark.parametrize(("lines", "version"), [((), 1), ((9,), 2)])
def test_only_timeline_numbers_need_the_second_format(lines, version):
    part = part_of(1, Lineage((5,), lines), 7, 6, inherited=4)
    bodies = encode_log("c", 1, [(part, [])]), encode_end("c", 1, BASE, BaseEnd(0, 1, 3, 0, 0, 1, (5,), lines=lines))

    assert [body[4] for body in bodies] == [version] * 2
    assert part.inherited == (4 if lines else None)


def test_only_a_complete_header_with_a_key_marks_an_encrypted_object():
    header = Header("", 0, "key", [5], b"")
    body = assemble(header, [b"frame"])

    assert encrypted_header(body) == (header, body.index(b"frame"))
    assert [encrypted_header(each) for each in (body[:12], b"X" + body[1:], seal("c", 1, "", []))] == [None] * 3


@pytest.mark.parametrize(("intact", "found"), [("123", "3"), ("12", "2"), ("1", "1"), ("", None)])
def test_a_download_by_prefix_selects_the_last_intact_copy(intact, found):
    objects = {f"piece-{day}": seal("c", 0, day, []) if day in intact else b"corrupt" for day in "123"}
    store = SimpleNamespace(names=lambda prefix: sorted(objects), read=objects.get)
    download = Download("piece-", lambda body: unseal("piece", body, "c", str)[0])

    if found:
        assert download.read(store) == found
    else:
        with pytest.raises(ArchiveDamaged):
            download.read(store)


def retain(**more):
    """Return what a retention period of ten days keeps, in a cluster whose two shards have a new and a 20-day-old base."""
    ends = {point: BaseEnd(1, 1, point, NOW_MS - days * DAY_MS, 0, HASH_SPACE, ()) for point, days in [(5, 20), (9, 0)]}
    bases = {BaseName(shard, 0, point, "n1", 1, 1): end for shard in (0, 1) for point, end in ends.items()}
    return needed_for(10, bases, NOW_MS, {0: 0, 1: 0}, **more)


def test_history_files_and_packs_are_kept_for_a_margin_beyond_the_period():
    needed = retain()
    ages = {age: day_of(NOW_MS - age * DAY_MS) for age in range(30)}

    def find_oldest(is_kept):
        return max(age for age, day in ages.items() if is_kept(day))

    assert find_oldest(lambda day: needed.has_history(HistoryName(b"", (1, 1), (1, 2), day, "n1", 1, 1))) == 11
    assert find_oldest(lambda day: needed.has_file(FileName(HASH, 0, day), ())) == 12
    assert find_oldest(lambda day: needed.has_file(FileName(HASH, 0, day), {HASH})) == 29
    assert find_oldest(lambda day: needed.has_pack(f"cold/{day}/pack")) == 22
    assert [needed.with_log_of(ages[age]).files_day for age in (5, 15)] == [ages[12], ages[16]]


def test_a_recovery_within_the_period_keeps_everything():
    assert retain(recovered_ms=NOW_MS - 10 * DAY_MS)
    assert retain(recovered_ms=NOW_MS - 10 * DAY_MS + 1) is None
