"""Tests for archive encryption: each object is bound to its name, and key files tolerate the changes that editors make."""

from __future__ import annotations

from base64 import b64encode
from pathlib import Path

import pytest

from cluster.errors import ArchiveDamaged, ConfigurationInvalid
from cluster.ids import LogIndex, ShardId
from cluster.node.archive.encryption import ACCEPT_UNENCRYPTED, NO_KEYS, PIECE_BYTES, ArchiveKeys, KeyMissing, NotEncrypted
from cluster.shard.archive.logs import LogPart, decode_parts
from cluster.shard.archive.objects import seal

OLD, NEW = bytes(range(32)), bytes(32)
KEYS = ArchiveKeys([NEW])
PART = LogPart(ShardId(1), (), LogIndex(1), LogIndex(7))
SECRET = b"what alice wrote"
OBJECT = seal("00ff", 1, [PART], [SECRET])


def line(key: bytes) -> str:
    return b64encode(key).decode()


@pytest.mark.parametrize("size", [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES])
def test_an_encrypted_object_round_trips_and_reveals_no_plaintext(size: int) -> None:
    body = (SECRET * size)[:size]
    one, other = KEYS.encrypt("log/1", body), KEYS.encrypt("log/1", body)
    assert one != other
    assert SECRET not in one
    assert KEYS.decrypt("log/1", one) == KEYS.decrypt("log/1", other) == body


def test_an_object_cannot_be_substituted_for_another() -> None:
    with pytest.raises(ArchiveDamaged, match="log/2 is corrupt"):
        KEYS.decrypt("log/2", KEYS.encrypt("log/1", OBJECT))


def test_a_corrupt_object_is_never_decrypted() -> None:
    stored = KEYS.encrypt("log/1", OBJECT)
    for at in range(len(stored)):
        damaged = stored[:at] + bytes((stored[at] ^ 1,)) + stored[at + 1 :]
        with pytest.raises(ArchiveDamaged):
            KEYS.decrypt("log/1", damaged)


def test_an_unencrypted_object_is_used_only_if_the_key_file_says_so(tmp_path: Path) -> None:
    path = tmp_path / "archive.key"
    path.write_text(f"{line(NEW)}\n")
    with pytest.raises(NotEncrypted, match=f"log/1 is not encrypted.* add the line `{ACCEPT_UNENCRYPTED}` to {path}"):
        ArchiveKeys.load(str(path)).decrypt("log/1", OBJECT)

    path.write_text(f"{line(NEW)}\n {ACCEPT_UNENCRYPTED}\r\n")
    keys = ArchiveKeys.load(str(path))
    assert keys.decrypt("log/1", OBJECT) == NO_KEYS.decrypt("log/1", OBJECT) == OBJECT
    assert SECRET not in keys.encrypt("log/1", SECRET)


def test_the_first_bytes_are_enough_to_see_whose_entries_an_object_has() -> None:
    stored = KEYS.encrypt("log/1", OBJECT + bytes(2 * PIECE_BYTES))
    start = KEYS.decrypt("log/1", stored[: PIECE_BYTES + 500], whole=False)
    assert len(start) == PIECE_BYTES
    assert decode_parts("log/1", start, "00ff") == [PART]
    assert KEYS.decrypt("log/1", stored[:500], whole=False) == b""


def test_a_new_key_set_reads_objects_of_older_keys() -> None:
    before = ArchiveKeys([OLD]).encrypt("log/1", OBJECT)
    both = ArchiveKeys([NEW, OLD])
    assert both.decrypt("log/1", before) == OBJECT
    assert KEYS.decrypt("log/1", both.encrypt("log/1", OBJECT)) == OBJECT, "new objects need the first key alone"
    for keys, known in ((KEYS, "the key file has"), (NO_KEYS, "no key is configured")):
        with pytest.raises(KeyMissing, match=f"log/1 is encrypted with key [0-9a-f]{{8}}, but {known}"):
            keys.decrypt("log/1", before)


@pytest.mark.parametrize(
    "saved",
    [
        line(NEW).encode(),
        f"\ufeff  {line(NEW)} \r\n\r\n{line(OLD)}\t\r\n".encode(),
        f"# since May\n{line(NEW)}  # on all nodes\n".encode(),
        f"{line(NEW)}\r\n".encode("utf-16"),
    ],
)
def test_a_key_file_is_read_as_editors_save_it(saved: bytes, tmp_path: Path) -> None:
    (tmp_path / "archive.key").write_bytes(saved)
    keys = ArchiveKeys.load(str(tmp_path / "archive.key"))
    assert KEYS.decrypt("log/1", keys.encrypt("log/1", OBJECT)) == OBJECT


@pytest.mark.parametrize(
    ("saved", "why"),
    [
        (b" \n# nothing yet\n", "contains no keys"),
        (f"{line(NEW)}\n{line(OLD)[:-4]}".encode(), "line 2 of .* is not a valid key.* head -c 32 /dev/urandom"),
        (NEW.hex().encode(), "line 1 of .* is not a valid key"),
        (b"-----BEGIN PRIVATE KEY-----", "line 1 of .* is not a valid key"),
        (b"\xff\x00\x80", "not a text file"),
        (None, "No such file"),
    ],
)
def test_a_wrong_key_file_is_refused_with_its_cause(saved: bytes | None, why: str, tmp_path: Path) -> None:
    path = tmp_path / "archive.key"
    if saved is not None:
        path.write_bytes(saved)
    with pytest.raises(ConfigurationInvalid, match=why) as caught:
        ArchiveKeys.load(str(path))
    assert str(path) in caught.value.message
