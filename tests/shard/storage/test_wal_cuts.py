"""Tests for find_cuts on synthetic write-ahead logs: which damage is an unsynced tail, and which is corruption."""

import pytest

from cluster.errors import StorageDamaged
from cluster.shard.storage.wal.recovery import BLOCK_BYTES, SECTOR_BYTES, WalScan, encode_batch, find_cuts, mark, walk_log

HEADERS = 7 + 12
CORRUPT = "corrupt"


def encode_log(*sizes, first=1, synced=0):
    """Return batches of these sizes with one change each. They have no markers if `synced` is None."""
    data, marker = b"", b"" if synced is None else b"\x0e\x01\x18" + mark(b"process!", synced)
    for sequence, size in enumerate(sizes, first):
        data += encode_batch(len(data), sequence, 1, marker.ljust(size - HEADERS, b"x"))
    return data


def overwrite(data, offset, new):
    return data[:offset] + new + data[offset + len(new) :]


def judge(directory, *logs, noted=-1):
    """Return the size to which each log must be cut, by position and in the order of the cuts."""
    for number, data in enumerate(logs):
        (directory / f"{999_999 + number}.log").write_bytes(data)
    try:
        return [(int(cut.path.stem) - 999_999, cut.size) for cut in find_cuts(directory, noted)]
    except StorageDamaged:
        return CORRUPT


LOG, UNMARKED = encode_log(1_000, 1_000, 1_000), encode_log(1_000, 1_000, 1_000, synced=None)
LONG = encode_log(BLOCK_BYTES - 1_000, 1_000, 1_000, synced=None)
HOLE = bytes(SECTOR_BYTES)

CASES = {
    "intact": ([LOG], 3, []),
    "torn payload": ([LOG[:-1]], 2, [(0, 2_000)]),
    "torn payload that was synced": ([LOG[:-1]], 3, CORRUPT),
    "torn header": ([LOG[:2_006]], 2, [(0, 2_000)]),
    "header only": ([LOG[:2_007]], 2, [(0, 2_000)]),
    "torn first batch": ([LOG[:999]], -1, [(0, 0)]),
    "missing fragment": ([encode_log(1_000, BLOCK_BYTES)[:BLOCK_BYTES]], 1, [(0, 1_000)]),
    "zeroed sector": ([overwrite(LOG, 1_024, HOLE)], 1, [(0, 1_000)]),
    "zeroed rest of a sector": ([overwrite(LOG, 1_000, bytes(24))], 1, [(0, 1_000)]),
    "zeroed last sector of a record": ([overwrite(LOG, 1_536, HOLE)], 1, [(0, 1_000)]),
    "zeroed sector that a marker covers": ([overwrite(encode_log(999, 999, 999, synced=2), 1_000, bytes(24))], -1, CORRUPT),
    "zeros short of a sector": ([overwrite(LOG, 1_025, HOLE)], 1, CORRUPT),
    "altered byte": ([overwrite(LOG, 2_999, b"y")], -1, CORRUPT),
    "altered byte before a hole": ([overwrite(overwrite(LOG, 1_999, b"y"), 2_048, HOLE)], -1, CORRUPT),
    "altered length": ([overwrite(LOG, 2_005, b"\x04")], -1, CORRUPT),
    "length beyond the block": ([overwrite(LOG[:-1], 2_005, b"\xff")], -1, CORRUPT),
    "unknown type": ([overwrite(LOG[:-1], 2_006, b"\x05")], -1, CORRUPT),
    "torn last fragment": ([encode_log(1_000, BLOCK_BYTES)[:-1]], -1, [(0, 1_000)]),
    "unmarked and torn": ([UNMARKED[:-1]], -1, [(0, 2_000)]),
    "unmarked hole at the end": ([overwrite(UNMARKED, 2_000, bytes(48))], -1, [(0, 2_000)]),
    "unmarked hole before a record": ([overwrite(UNMARKED, 1_000, bytes(24))], -1, CORRUPT),
    "unmarked hole before a torn record": ([overwrite(UNMARKED[:-1], 1_000, bytes(24))], -1, [(0, 1_000)]),
    "unmarked hole before a block": ([overwrite(LONG, BLOCK_BYTES - 1_000, bytes(1_000))], -1, CORRUPT),
    "two intact logs": ([LOG, encode_log(100, first=4)], 4, []),
    "unsynced log after a torn one": ([LOG[:-1], encode_log(100, first=4, synced=2)], -1, [(1, 0), (0, 2_000)]),
    "synced log after a torn one": ([LOG[:-1], encode_log(100, first=4, synced=3)], -1, CORRUPT),
    "log that continues a torn one": ([LOG[:-1], encode_log(100, first=3, synced=2)], -1, []),
    "torn start of the second log": ([LOG, encode_log(100, first=4)[:5]], 3, [(1, 0)]),
    "torn start of a synced second log": ([LOG, encode_log(100, first=4)[:5]], 4, CORRUPT),
    "unmarked log after a torn one": ([UNMARKED[:-1], encode_log(100, first=4, synced=None)], -1, CORRUPT),
    "empty log after a torn one": ([UNMARKED[:-1], b""], -1, [(1, 0), (0, 2_000)]),
    "empty log after a lost one": ([LOG[:5], b""], -1, [(1, 0), (0, 0)]),
}


@pytest.mark.parametrize("case", CASES)
def test_only_a_missing_write_that_was_never_synced_ends_a_log(case, tmp_path):
    logs, noted, verdict = CASES[case]
    assert judge(tmp_path, *logs, noted=noted) == verdict


@pytest.mark.parametrize("left", [0, 1, 6, 7, 8, 18, 19])
def test_a_batch_is_followed_across_the_end_of_a_block(left):
    data = encode_log(BLOCK_BYTES - left, 2 * BLOCK_BYTES)
    assert walk_log(data, 0) == WalScan(None, len(data), 3)

    altered = overwrite(data, len(data) - 1, b"y")
    assert (walk_log(altered, 1).end, walk_log(altered, 2).end) == (BLOCK_BYTES - left, len(data))
