"""Measures how the cost of a command and its deltas scales with document size and viewer count: `moot bench views`.

It runs one document, its change ring and its fanout in a single process, without a log or sockets. Each case alternates between
a small and a large document, so that their ratio is accurate even on a busy machine:

    text      one keystroke into a text of 1 KB and of 1 MB, for 3 viewers
    rows      one cell of a table of 10 and of 10,000 rows, for 3 viewers: public, behind a policy on each row, and through a
              window of 50 rows behind that policy (one of the three viewers sees the new value)
    viewers   one change that one class of viewers sees, for 3 and for 1,000 viewers of 3 classes

With --json, `open_us` and `close_us` report the cost of opening and closing one watch.

The results exclude writing checkpoints, which `moot bench send` covers.
"""

from __future__ import annotations

import gc
import statistics
import time
from collections.abc import Callable
from typing import Any, Final

import msgspec

from chaos.bench.measuring import machine
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Code, Invocation, Settings
from cluster.ids import DocumentId, NodeId, Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.viewers import WatchGroupLimits

IMPORTS: Final = "from cluster import Command, Document, Principal, Record, Table, Text, anyone, field, latest, on, read\n"
PAGE: Final = """
class Page(Document):
    gate = anyone
    body: Text = field.public("")

    @on.message
    def fill(self, ctx: Command, start: int, count: int) -> None:
        self.body.append("x" * count)

    @on.message
    def change(self, ctx: Command, n: int, size: int) -> None:
        self.body.splice(n * 7919 % size, 0, "y")
"""
GRID: Final = """
class Cell(Record):
    place: int
    owner: str
    value: int

class Grid(Document):
    gate = anyone

    @read.policy
    def may_see(self, cell: Cell, who: Principal) -> bool:
        return cell.owner == who.agent

    cells: Table[Cell] = field.{visibility}

    @on.message
    def fill(self, ctx: Command, start: int, count: int) -> None:
        for place in range(start, start + count):
            self.cells.put(Cell(place, "first0", 0))

    @on.message
    def change(self, ctx: Command, n: int, size: int) -> None:
        self.cells[size - 1 - n % 5].value = n
"""
BOARD: Final = """
class Board(Document):
    gate = anyone

    @read.policy
    def is_first(self, who: Principal) -> bool:
        return who.agent.startswith("first")

    @read.policy
    def is_second(self, who: Principal) -> bool:
        return who.agent.startswith("second")

    first: int = field.visible(is_first, 0)
    second: int = field.visible(is_second, 0)

    @on.message
    def fill(self, ctx: Command, start: int, count: int) -> None:
        pass

    @on.message
    def change(self, ctx: Command, n: int, size: int) -> None:
        self.first = n
"""
KINDS: Final = {
    "text": (PAGE, 1_000, 1_000_000, 3, 3),
    "row, public": (GRID.replace("{visibility}", 'public(key="place")'), 10, 10_000, 3, 3),
    "row, by policy": (GRID.replace("{visibility}", 'visible(may_see, key="place")'), 10, 10_000, 3, 3),
    "row, in a window": (GRID.replace("{visibility}", 'visible(may_see, key="place", window=latest(50))'), 10, 10_000, 3, 3),
    "viewers": (BOARD, 1, 1, 3, 1_000),
}
"""The cases by name: source, small and large size, fewer and more viewers."""
STREAM: Final = (NodeId("bench"), 1)
CLASSES: Final = ("first", "second", "third")
FILL_AT_ONCE: Final = 50_000
CREDIT_BYTES: Final = 1 << 40
NO_GROUPS: Final = WatchGroupLimits(joining_bytes=CREDIT_BYTES + 1)
"""Each viewer gets its own delta, which is the costlier case."""
SETTINGS: Final = Settings(steps_max=10_000_000)


class Bench:
    """An in-process document with open watches, which times its commands and deltas.

    run_us: the execution time of each command.
    push_us: the time to compute the deltas after each command.
    """

    def __init__(self, source: str, size: int, viewers: int) -> None:
        program = BundleLoader(SETTINGS).load(bundle.from_source(IMPORTS + source).encode())
        self.live = LiveDocument(DocumentId("bench", "one"))
        self.live.epoch, self.live.program = 1, program
        self.live.instance = program.new(self.live.id)
        self.fanout = Fanout(watch_group_limits=NO_GROUPS)
        self.size = size
        self.run_us: list[float] = []
        self.push_us: list[float] = []
        self.delta_bytes = 0
        self._command("", {})
        for start in range(0, size, FILL_AT_ONCE):
            self._command("fill", {"start": start, "count": min(FILL_AT_ONCE, size - start)})
        began = time.perf_counter_ns()
        for number in range(viewers):
            who = Principal(f"{CLASSES[number % 3]}{number // 3}", "bench")
            self.fanout.open(self.live, STREAM, number + 1, who, None, CREDIT_BYTES, ReadyBuilder())
        self.fanout.end_batch()
        self.open_us = (time.perf_counter_ns() - began) / 1000 / viewers
        self.viewers = viewers

    def _command(self, channel: str, parameters: dict[str, Any]) -> None:
        live = self.live
        assert live.instance is not None
        seed = (live.index + 1).to_bytes(32, "little")
        who = Principal("first0", "bench")
        invocation = Invocation(channel, msgspec.json.encode(parameters), who, 1_700_000_000_000, seed, live.index + 1)
        began = time.perf_counter_ns()
        outcome = live.instance.run(invocation)
        self.run_us.append((time.perf_counter_ns() - began) / 1000)
        assert outcome.code is Code.OK, outcome
        live.index += 1
        if outcome.changes is not None:
            live.push_change(outcome, SETTINGS.change_ring_bytes)

    def change(self, number: int) -> None:
        """Run one command, and make the deltas for all viewers."""
        self._command("change", {"n": number + 1, "size": self.size})
        turn = ReadyBuilder()
        began = time.perf_counter_ns()
        self.fanout.note_change(self.live)
        self.fanout.flush(turn)
        self.push_us.append((time.perf_counter_ns() - began) / 1000)
        deltas = turn.deltas[STREAM]
        assert len(deltas) == self.viewers
        assert not any(delta.reset for delta in deltas)
        self.delta_bytes = max(len(delta.body) for delta in deltas)

    def close(self) -> float:
        """Close all watches. Returns the microseconds for each."""
        began = time.perf_counter_ns()
        for number in range(self.viewers):
            self.fanout.close(STREAM, number + 1)
        return (time.perf_counter_ns() - began) / 1000 / self.viewers

    def forget(self) -> None:
        """Drop the measurements of the warm-up."""
        self.run_us.clear()
        self.push_us.clear()


def bench_views(tell: Callable[[str], None], *, commands: int) -> dict[str, Any]:
    """Measure all cases. tell: called with a line of text when a case begins."""
    cases = []
    for name, (source, small_size, large_size, few, many) in KINDS.items():
        tell(f"{name}: {small_size:,} and {large_size:,}, {few} and {many:,} viewers")
        small, large = Bench(source, small_size, few), Bench(source, large_size, many)
        gc.collect()
        for number in range(commands + commands // 5):
            if number == commands // 5:
                small.forget()
                large.forget()
            small.change(number)
            large.change(number)
        cases.append({"case": name, "small": _shown(small), "large": _shown(large), "ratio": _ratio(small, large)})
    return {
        "cases": cases,
        "commands": commands,
        **machine(),
    }


def _shown(bench: Bench) -> dict[str, Any]:
    run, push = statistics.median(bench.run_us), statistics.median(bench.push_us)
    return {
        "size": bench.size,
        "viewers": bench.viewers,
        "command_us": round(run, 1),
        "deltas_us": round(push, 1),
        "us_per_viewer": round(push / bench.viewers, 2),
        "delta_bytes": bench.delta_bytes,
        "open_us": round(bench.open_us, 1),
        "close_us": round(bench.close(), 1),
    }


def _ratio(small: Bench, large: Bench) -> dict[str, float]:
    """How many times longer the large document takes than the small one."""
    command = statistics.median(large.run_us) / statistics.median(small.run_us)
    deltas = statistics.median(large.push_us) / statistics.median(small.push_us)
    return {"command": round(command, 2), "deltas": round(deltas, 2)}
