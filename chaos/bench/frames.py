"""Measures the savings and the CPU cost of compressing frames between nodes. Prints one table.

    python -m chaos.bench.frames

It uses two kinds of frames in several sizes: log entries with chat messages, and snapshot chunks.
"""

from __future__ import annotations

import inspect
import os
import random
import time
import timeit
from collections.abc import Callable

import msgspec
import zstandard

from cluster import errors
from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.node.core.peers.frames import pack_bulk, pack_raft
from cluster.raft.messages import AppendEntries, Run
from cluster.shard.messages.ready import RaftItem, SnapshotChunk
from cluster.shard.model.entries import SEMANTICS, CommandKind, Entry, LogCommand, encode_entry

SIZES = (1, 4, 16, 64, 512)
"""The frame sizes, in KiB."""
PROSE = " ".join(inspect.getsource(errors).split())
REPEATS = 5


def text(source: random.Random, characters: int) -> str:
    """A piece of English text."""
    begins = source.randrange(len(PROSE) - characters)
    return PROSE[begins : begins + characters]


def append(source: random.Random, size: int) -> bytes:
    """Build an AppendEntries frame with one entry, which holds one message from each client."""
    commands = []
    for number in range(max(1, size // 190)):
        payload = msgspec.json.encode({"text": text(source, 80)})
        named = (f"room-{number % 16}", "say", payload, f"user{number}@acme", source.randbytes(16), 1, 0)
        commands.append(LogCommand(CommandKind.SEND, "chat", *named, bytes(32)))
    payload = encode_entry(Entry(SEMANTICS, 1_700_000_000_000, source.randbytes(32), commands))
    runs = [Run(LogIndex(8), Term(3), [payload])]
    message = AppendEntries(Term(3), LogIndex(7), Term(3), LogIndex(7), runs)
    return pack_raft([RaftItem(ShardId(1), ReplicaId(1), ReplicaId(2), message)])[0]


def chunk(source: random.Random, size: int) -> bytes:
    """Build a snapshot chunk, with a checkpoint of a few messages for each document."""
    records = []
    for number in range(max(1, size // 900)):
        messages = [{"by": f"user{source.randrange(999)}@acme", "text": text(source, 80)} for _ in range(6)]
        records.append((b"chat/room-%d" % number, source.randbytes(64) + msgspec.msgpack.encode(messages)))
    return pack_bulk([SnapshotChunk(ShardId(1), ReplicaId(1), ReplicaId(2), Term(3), 1, b"", LogIndex(0), records, b"")])[0]


def microseconds(work: Callable[[], object]) -> float:
    """Return the CPU time of the fastest of several runs, which is the least affected by other processes."""
    return min(timeit.repeat(work, timer=time.process_time, number=20, repeat=REPEATS)) / 20 * 1e6


def main() -> int:
    """Measure and print. Returns exit code 0."""
    compressor, decompressor = zstandard.ZstdCompressor(level=1), zstandard.ZstdDecompressor()
    print(f"{'frame':<8} {'bytes':>8} {'sent':>8} {'ratio':>6} {'compress us':>12} {'decompress us':>14} {'us/KB saved':>12}")
    for name, make in (("entries", append), ("snapshot", chunk)):
        for kib in SIZES:
            frame = make(random.Random(os.urandom(8)), kib * 1024)
            small = compressor.compress(frame)
            there = microseconds(lambda frame=frame: compressor.compress(frame))  # type: ignore[misc]
            back = microseconds(lambda small=small: decompressor.decompress(small))  # type: ignore[misc]
            saved = (len(frame) - len(small)) / 1000
            ratio = len(frame) / len(small)
            costs = f"{there:>12.0f} {back:>14.0f} {(there + back) / saved:>12.1f}"
            print(f"{name:<8} {len(frame):>8} {len(small):>8} {ratio:>6.1f} {costs}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
