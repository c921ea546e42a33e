"""Runs the comparison: starts all systems, then loads them in turn, so that other load on the machine affects them equally.

A system stays idle while another is measured. Every second round reverses the order.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from itertools import product
from pathlib import Path
from typing import Any, Final

import grpc
import psutil

from chaos.bench.h2load import ToolMissing
from chaos.bench.measuring import ProgressCallback, machine
from chaos.bench.peers.callers import CallFailed
from chaos.bench.peers.load import Level, Load, WrongValues, check_values, load
from chaos.bench.peers.programs import Programs
from chaos.bench.peers.server import ServerFailed
from chaos.bench.peers.summary import Measurement, ratios, rows
from chaos.bench.peers.systems import SYSTEMS, System
from chaos.live.processes import NotReached
from cluster.errors import ClusterError

WAYS: Final = tuple(way for ways in SYSTEMS.values() for way in ways)
FAILURES: Final = (
    CallFailed,
    WrongValues,
    ServerFailed,
    NotReached,
    ClusterError,
    grpc.RpcError,
    psutil.Error,
    EOFError,
    OSError,
    ValueError,
    LookupError,
)
"""The errors that disqualify one system. The other systems are still measured."""


async def bench_peers(
    folder: Path,
    say: ProgressCallback,
    *,
    programs: Path,
    levels: Sequence[Level],
    ways: Sequence[str],
    rounds: int,
    seconds: float,
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `programs` is the installation directory for executables."""
    installed = Programs(programs, say)
    running: dict[str, System] = {}
    missing: dict[str, str] = {}
    failed: dict[str, str] = {}
    measured: list[Measurement] = []
    last: dict[str, int] = {}
    async with AsyncExitStack() as stack:
        for start, names in SYSTEMS.items():
            if not (wanted := [way for way in names if way in ways]):
                continue
            say(f"starting {wanted[0].partition('-')[0]}")
            own = folder / wanted[0]
            own.mkdir()
            try:
                system = await stack.enter_async_context(start(own, installed))
                running |= dict.fromkeys(wanted, system)
            except ToolMissing as error:
                missing |= dict.fromkeys(wanted, str(error))
            except FAILURES as error:
                failed |= dict.fromkeys(wanted, _describe(error))
        for turn, calls, level, name in _turns(running, levels, rounds):
            if name in failed:
                continue
            say(f"round {turn + 1}/{rounds}: {calls}, {level.name}, {name}")
            try:
                found = await _one(running[name], name, calls, level, seconds, last)
            except FAILURES as error:
                failed[name] = _describe(error)
            else:
                measured.append(Measurement(calls, level.name, name, turn, found))
    measured = [each for each in measured if each.way not in failed]
    return {
        "rounds": rounds,
        "seconds": seconds,
        **machine(),
        "systems": {name: {"version": system.version, "kept": system.kept} for name, system in running.items()},
        "rows": rows(measured),
        "ratios": ratios(measured),
        "missing": missing,
        "failed": failed,
    }


def _turns(running: Mapping[str, System], levels: Sequence[Level], rounds: int) -> Iterator[tuple[int, str, Level, str]]:
    """Yield the measurements in order, as (round, `add` or `order`, level, name of the `Way`)."""
    for turn in range(rounds):
        names = list(running)[:: -1 if turn % 2 else 1]
        for calls, level, name in product(("add", "order"), levels, names):
            if calls == "add" or running[name].ways[name].order is not None:
                yield turn, calls, level, name


async def _one(system: System, name: str, calls: str, level: Level, seconds: float, last: dict[str, int]) -> Load:
    """Run one measurement. `last` holds the latest counter value of each `Way`."""
    way = system.ways[name]
    opened = way.add if calls == "add" else way.order
    assert opened is not None
    async with opened(level.in_flight) as callers:
        found, answers = await load(callers, system.pids, seconds, level.pause_s)
    if calls == "add":
        last[name] = check_values(map(way.value, answers), last.get(name))
    return found


def _describe(error: Exception) -> str:
    return f"{type(error).__name__}: {error}".splitlines()[0]
