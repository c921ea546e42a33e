"""A benchmark of the cost of applying a command: `python -m tests.shard.benchmark [OTHER_TREE]`.

One shard on an in-memory engine applies entries to counters, as a leader (with waiting clients) and as a follower. Without
arguments, it prints the CPU microseconds per command. Given another checkout, it runs the two alternately in separate
processes, and prints both results and the median ratio. On a busy machine, only the ratio and the bytecode instruction count
are meaningful. `--parts` instead prints the instruction count per package, for 256 messages from one client.
"""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from statistics import median
from types import CodeType

import cluster.examples
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.watchdogs.poison import PageMarker
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.applier import Applier, ApplierDependencies
from cluster.shard.files.state import Files
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.digest import AppliedDigest
from cluster.shard.model.entries import SEMANTICS, CommandKind, Entry, LogCommand, encode_entry
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.storage.bundles import BundleStore
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.program import SYSTEM_CODE, bundle_hash
from tests.counting import counted_instructions

SHAPES = [(1, 1), (30, 1), (30, 30), (250, 8), (250, 250)]
"""(commands in an entry, documents that they go to)"""
COMMANDS = 5_000
"""Commands in a round."""
ROUNDS = 15
CODE = bundle.from_path(Path(cluster.examples.__file__).parent / "counter.py").encode()
CODE_HASH = bundle_hash(CODE)


class Shard:
    """A shard without Raft, in which each document receives messages from one client with a session."""

    def __init__(self, marker: PageMarker) -> None:
        engine, shard = MemoryEngine(), ShardId(1)
        bundles, batch = BundleStore(engine), Batch()
        bundles.put(batch, CODE_HASH, CODE)
        engine.write(batch)
        programs, usage = ProgramCache(bundles, BundleLoader(), {}), Usage()
        metadata = MetadataCache(SYSTEM_CODE, usage, programs.compilations)
        metadata.absorb(ClusterMetadata(1, None, (Space("counter", CODE_HASH, 1, "operator@moot", 0),)))
        records = CheckpointStore(engine, shard)
        self._cache = DocumentCache(
            records, programs, Files(engine), records.generation, budget=CacheBudget(1 << 30), checkpoints=True
        )
        history = HistoryStore(engine, shard)
        shared = ApplierDependencies(
            metadata, programs, usage, RecentWork(), Scheduler(), Traces(NodeId("n1")), marker, b"", {}
        )
        self._applier = Applier(shard, self._cache, history, shared, print, AppliedDigest(LogIndex(0)))
        self._index = 0
        self._sent: dict[int, int] = {}

    def entry(self, commands: int, documents: int) -> bytes:
        """The next entry: so many commands, which take turns to go to so many documents."""
        made = []
        for place in range(commands):
            document = place % documents
            sequence = self._sent[document] = self._sent.get(document, 0) + 1
            kind, channel, payload = (
                (CommandKind.SEND, "add", b'{"amount":3}') if sequence > 1 else (CommandKind.CREATE, "", b"{}")
            )
            session = b"session" + document.to_bytes(9, "big")
            fields = (f"client-{document}@bench", session, sequence, sequence - 1, CODE_HASH)
            made.append(LogCommand(kind, "counter", f"document-{document}", channel, payload, *fields))
        return encode_entry(Entry(SEMANTICS, 1_000, os.urandom(32), made))

    def apply(self, payloads: list[bytes], commands: int, *, leads: bool) -> float:
        """Apply entries. Returns seconds of processor time."""
        origins = [((NodeId("n1"), 1), place) for place in range(commands)] if leads else None
        gc.collect()
        gc.disable()  # as a node does
        began = time.process_time()
        for payload in payloads:
            self._index += 1
            turn = ReadyBuilder()
            self._applier.apply(LogIndex(self._index), payload, origins, turn, 1_000.0)
        taken = time.process_time() - began
        gc.enable()
        assert all(reply.failure is None for replies in turn.replies.values() for reply in replies)
        return taken

    def instructions(self, payload: bytes, commands: int, *, leads: bool) -> Counter[CodeType]:
        """The bytecode instructions that the interpreter runs to apply an entry. They do not depend on the machine."""
        with counted_instructions() as counts:
            self.apply([payload], commands, leads=leads)
        return counts


def serve() -> None:
    """Measure one round for each line `commands documents leads` of stdin."""
    shards: dict[tuple[int, ...], Shard] = {}
    with tempfile.TemporaryDirectory() as directory:
        marker = PageMarker(Path(directory))
        for line in sys.stdin:
            shape = commands, documents, leads = tuple(map(int, line.split()))
            if shape not in shards:
                shards[shape] = Shard(marker)
                shards[shape].apply([shards[shape].entry(commands, documents) for _ in range(3)], commands, leads=bool(leads))
            shard, entries = shards[shape], max(1, COMMANDS // commands)
            taken = shard.apply([shard.entry(commands, documents) for _ in range(entries)], commands, leads=bool(leads))
            instructions = shard.instructions(shard.entry(commands, documents), commands, leads=bool(leads)).total()
            print(taken / entries / commands * 1e6, instructions / commands, flush=True)


def show_parts() -> None:
    """Print which folders the instructions of a message belong to. What is outside of the package is the author's code."""
    package, commands = Path(cluster.__file__).parent, 256
    with tempfile.TemporaryDirectory() as directory:
        shard = Shard(PageMarker(Path(directory)))
        for leads in (True, False):
            shard.apply([shard.entry(commands, 1)], commands, leads=leads)
            parts: Counter[str] = Counter()
            for code, count in shard.instructions(shard.entry(commands, 1), commands, leads=leads).items():
                file = Path(code.co_filename)
                parts[str(file.parent.relative_to(package)) if file.is_relative_to(package) else "author"] += count
            print("leader" if leads else "follower", round(parts.total() / commands))
            for part, count in parts.most_common():
                print(f"{count / commands:6.0f}  {part}")


def worker(tree: Path) -> Callable[[tuple[int, int, int]], tuple[float, float]]:
    """A process that runs the code of `tree`. Call the result for one round: microseconds and instructions per command."""
    run = [sys.executable, __file__, "--serve"]
    environment = {**os.environ, "PYTHONPATH": str(tree)}
    process = subprocess.Popen(run, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    into, out = process.stdin, process.stdout
    assert into is not None
    assert out is not None

    def measure(shape: tuple[int, int, int]) -> tuple[float, float]:
        print(*shape, file=into, flush=True)
        taken_us, instructions = out.readline().split()
        return float(taken_us), float(instructions)

    return measure


def main(trees: list[Path]) -> None:
    workers = [worker(tree) for tree in trees]
    print("us of processor time (bytecode instructions) per command; ratio: the last tree to the first")
    for commands, documents in SHAPES:
        for leads in (1, 0):
            found = [[measure((commands, documents, leads)) for measure in workers] for _ in range(ROUNDS)]
            each = " -> ".join(f"{median(us for us, _ in one):6.2f} ({one[0][1]:4.0f})" for one in zip(*found, strict=True))
            ratio = median(row[-1][0] / row[0][0] for row in found)
            role = "leader" if leads else "follower"
            print(f"{commands:4} commands to {documents:3} documents, {role:8}: {each}   {ratio:.3f}", flush=True)


if __name__ == "__main__":
    if "--serve" in sys.argv:
        serve()
    elif "--parts" in sys.argv:
        show_parts()
    else:
        main([*map(Path, sys.argv[1:]), Path(__file__).parents[2]])
