"""Tests that `moot bench rooms` verifies every value, follows redirects, and summarizes its rounds correctly."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from websockets.asyncio.server import ServerConnection, broadcast, serve
from websockets.exceptions import ConnectionClosed

from chaos.bench.measuring import RunFailed
from chaos.bench.rooms import generator
from chaos.bench.rooms.generator import Step, load_generator
from chaos.bench.rooms.search import next_rate
from chaos.bench.rooms.summary import Run, peak_cells, rate_cells, summarize, sustained_cells
from chaos.bench.rooms.systems import Moot, parse_system
from cluster.cli.bench.rooms import FINER_RATES, RATES
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called

NODE = shutil.which("node") or ""
needs_node = pytest.mark.skipif(not NODE, reason="Node.js is not installed")
Handler = Callable[[ServerConnection], Awaitable[None]]


# The load generator, against fake servers


@asynccontextmanager
async def serving(handler: Handler) -> AsyncIterator[str]:
    async def until_closed(socket: ServerConnection) -> None:
        with suppress(ConnectionClosed):
            await handler(socket)

    async with serve(until_closed, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


def durable_object(fault: dict[str, Any] | None) -> Handler:
    """A room like workerd.js. After a player's first move, the others get rows with `fault` applied, or none for None."""

    async def handle(socket: ServerConnection) -> None:
        await socket.send('{"players": {}}')
        row = {"name": socket.request.path.rpartition("/")[2], "moves": 0}
        async for text in socket:
            row |= {**json.loads(text), "moves": row["moves"] + 1}
            await socket.send(json.dumps(row))
            if (change := fault if row["moves"] > 1 else {}) is not None:
                broadcast(socket.server.connections - {socket}, json.dumps(row | change))

    return handle


def gateway(reply: int, redirect: str = "") -> Handler:
    """A Moot gateway for one player. It answers a move with `reply`, or only with a goaway to `redirect`."""

    async def handle(socket: ServerConnection) -> None:
        name = json.loads(await socket.recv())["metadata"]["moot-principal"]
        await socket.send('{"opened": {}}')
        async for text in socket:
            for operation in json.loads(text)["operations"]:
                if "watch" in operation:
                    watch = operation["id"]
                    frame = {"events": [{"delta": {"watch": watch, "view": {"players": {}}}}]}
                elif redirect:
                    frame = {"goaway": {"reason": "BALANCING", "gateways": [redirect]}}
                else:
                    row = {"name": name, "moves": operation["sequence"], **operation["send"]["payload"]}
                    delta = {"watch": watch, "view": {"players": {name: row}}}
                    frame = {"events": [{"delta": delta}, {"reply": {"id": operation["id"], "payload": reply}}]}
                await socket.send(json.dumps(frame))

    return handle


@needs_node
@pytest.mark.parametrize(
    ("fault", "why"),
    [
        ({"x": -1}, "a wrong position"),
        ({"moves": 0}, "an outdated row"),
        ({"moves": 99}, "a move that was never sent"),
        ({"name": "eve"}, "a player of another room"),
        (None, "undelivered messages .*: 4"),
    ],
)
@pytest.mark.extended
async def test_a_wrong_or_missing_value_fails_the_run(
    fault: dict[str, Any] | None, why: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(durable_object(fault)) as address, load_generator(NODE) as load:
        await load.join("workerd", [address], ["r0"], 2)
        if fault is None:
            monkeypatch.setattr(generator, "STALL_S", 0.05)
        with pytest.raises(RunFailed, match=why):
            await load.measure(100, 0.02, [os.getpid()])


@needs_node
async def test_a_wrong_reply_fails_the_run() -> None:
    async with serving(gateway(2)) as address, load_generator(NODE) as load:
        with pytest.raises(RunFailed, match="a wrong reply to move 1: 2"):
            await load.join("moot", [address], ["r0"], 1)


@needs_node
async def test_a_player_follows_a_goaway_and_resends_its_move() -> None:
    async with serving(gateway(1)) as leader, serving(gateway(1, leader)) as first, load_generator(NODE) as load:
        await load.join("moot", [first], ["r0"], 1)
        assert await load.warm(1, 0) == [("r0", leader)]


# The search


def searched(knee: int, capacity: int, finer_rates: tuple[int, ...] = FINER_RATES, stall_at: int = 0) -> Run:
    """The search on a system that is slow above `knee` and at the rate `stall_at`, and delivers at most `capacity`."""
    steps: list[Step] = []
    while rate := next_rate(RATES, finer_rates, steps):
        assert rate not in [step.offered_per_s for step in steps]
        p99_ms = 100.0 if rate > knee or rate == stall_at else 99.0
        steps.append(Step(rate, min(rate, capacity), 2.0, p99_ms, 100.0, 50.0, 1.0, 0))
    return Run("moot1", 1, 100.0, steps)


def test_the_search_finds_the_sustained_rate_and_the_peak_in_few_steps() -> None:
    for knee in range(250, 7000, 10):
        found = searched(knee, 2 * knee)
        assert knee / 1.15 < found.sustained_per_s <= knee
        assert found.peak.delivered_per_s == 2 * knee
        assert len(found.steps) <= 9


def test_a_stall_at_a_low_rate_does_not_end_the_search() -> None:
    assert searched(3000, 6000, stall_at=1000).sustained_per_s == 2830


def test_given_rates_are_measured_up_to_the_first_overload() -> None:
    assert [step.offered_per_s for step in searched(700, 1500, ()).steps] == [500, 1000, 2000]


# The summary


def run(system: str, number: int, *delivered: float) -> Run:
    """A run at 1,000, 2,000, ... messages per second, on a server that always uses one core."""
    steps = [Step(1000 * place, rate, 2.0, 9.0, 1e6 / rate, 50.0, 1.0, 0) for place, rate in enumerate(delivered, 1)]
    return Run(system, number, 100.0, steps)


RUNS = [
    run("moot1", 1, 1000, 2000, 1600),
    run("workerd", 1, 500),
    run("workerd", 2, 1000, 1250),
    run("moot1", 2, 1000, 2000, 2500),
    run("moot1", 3, 1000, 1000),
    run("workerd", 3, 800),
]


def test_a_rate_is_summarized_over_the_rounds_that_reached_it() -> None:
    rows = list(rate_cells(summarize(RUNS)))
    assert [row[2] for row in rows] == ["3", "3", "2", "3", "1"]
    assert rows[2] == ("moot1", "3,000", "2", "2,050 (1,600 to 2,500)", "2.0", "9.0", "512 (400 to 625)")


def test_only_delivered_rates_count_as_sustained() -> None:
    assert list(sustained_cells(summarize(RUNS))) == [
        ("moot1", "2,000 (1,000 to 2,000)", ""),
        ("workerd", "0 (0 to 1,000)", ""),
    ]


def test_sustained_rates_are_compared_within_each_round() -> None:
    runs = [run("moot1", 1, 1000, 2100), run("workerd", 1, 1000), run("workerd", 2, 1000, 2000), run("moot1", 2, 1000)]
    assert [row[2] for row in sustained_cells(summarize(runs))] == ["1.25 (0.50 to 2.00)", ""]


def test_peaks_are_compared_within_each_round() -> None:
    assert list(peak_cells(summarize(RUNS))) == [
        ("moot1", "2,000 (1,000 to 2,500)", "500 (400 to 1,000)", "2.00 (1.25 to 4.00)", "0.50 (0.25 to 0.80)"),
        ("workerd", "800 (500 to 1,250)", "1,250 (800 to 2,000)", "", ""),
    ]


def test_unreliable_results_have_warnings() -> None:
    assert summarize(RUNS)["warnings"] == []
    step = replace(run("moot3", 1, 900).peak, lag_p99_ms=80.0, redirects=1)
    warnings = summarize([Run("moot3", 1, 99.9, [step])])["warnings"]
    for warning, part in zip(warnings, ("lower bound", "80 ms behind", "99%", "redirected"), strict=True):
        assert part in warning


# The command


def test_a_system_names_its_nodes_shards_and_build() -> None:
    assert parse_system("moot1", {}) == Moot(1)
    assert parse_system("moot3/12:old", {"old": Path("python")}) == Moot(3, 12, Path("python"))


@pytest.mark.parametrize(
    ("option", "why"),
    [
        ("--systems=redis", "neither workerd"),
        ("--systems=moot0", "nodes"),
        ("--systems=moot1/0", "shards"),
        ("--systems=moot1:old", "--build old=PYTHON"),
        ("--build=old=nowhere", "existing interpreter"),
        ("--rates=500,0", "not a list of numbers"),
    ],
)
def test_invalid_options_are_refused(option: str, why: str, tmp_path: Path) -> None:
    refused = called("bench", "rooms", option, cwd=tmp_path)
    assert (refused.code, why in refused.err) == (Exit.USAGE, True)


@pytest.mark.parametrize(("present", "why"), [("npm", "needs Node.js"), ("node", "workerd is not available: npm")])
def test_a_missing_program_is_named(present: str, why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / present).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    refused = called("bench", "rooms", "--systems=workerd", "--programs=programs", cwd=tmp_path)
    assert (refused.code, why in refused.err) == (Exit.USAGE, True)


@needs_node
@pytest.mark.extended
def test_one_short_round_on_a_real_node(tmp_path: Path) -> None:
    short = "--rounds=1", "--rooms=2", "--rates=50", "--seconds=0.2"
    shown = called("bench", "rooms", "--systems=moot1", *short, "--folder=.", "--json", cwd=tmp_path)
    assert shown.code == Exit.DONE, shown.err
    assert [(row["system"], row["offered_per_s"]) for row in shown.json["rows"]] == [("moot1", 50)]
    assert [peak["to_workerd"] for peak in shown.json["peaks"]] == [None]
    assert list(tmp_path.iterdir()) == []
