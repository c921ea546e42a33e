"""Tests that `moot bench peers` verifies the responses of every system and reports why a system was skipped."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from chaos.bench.h2load import ToolMissing
from chaos.bench.peers import programs
from chaos.bench.peers.callers import Call, CallFailed, Exchange, by_connections, increase, post, publish, subscribe
from chaos.bench.peers.load import CLICKS, Level, Load, WrongValues, check_values, load
from chaos.bench.peers.programs import HERE, Programs
from chaos.bench.peers.rounds import WAYS
from chaos.bench.peers.server import ServerFailed, server
from chaos.bench.peers.summary import Measurement, cells, markdown, ratios, rows, sentences
from cluster.foundation.command_errors import Exit
from cluster.tools.local.ports import choose_ports
from tests.cli.terminal import called

LOCKS = ("package-lock.json", "conda.lock")
NATIVE = {"etcd": "etcd", "redis": "redis-server", "nats": "nats-server"}


def installed() -> list[str]:
    """The peers that can be measured without installing anything."""
    folder = programs.default_folder() / LOCKS[0]
    from_npm = folder.exists() and folder.read_bytes() == (HERE / LOCKS[0]).read_bytes()
    return [*(way for way, program in NATIVE.items() if shutil.which(program)), *(("workerd", "restate") if from_npm else ())]


# The check of a counter


def test_a_counter_returns_each_value_once_and_resumes_from_the_last() -> None:
    assert check_values([7, 5, 6], None) == 7
    assert check_values([9, 8], 7) == 9


@pytest.mark.parametrize(
    ("values", "last", "why"),
    [([1, 2, 4], None, "skipped 3"), ([1, 2, 2], None, "gave 2 twice"), ([9], 7, "skipped 8"), ([7, 8], 7, "gave 7 twice")],
)
def test_a_counter_that_skips_or_repeats_is_found(values: list[int], last: int | None, why: str) -> None:
    with pytest.raises(WrongValues, match=why):
        check_values(values, last)


@pytest.mark.parametrize("seconds", [0.0, 0.05])
async def test_all_responses_are_recorded_and_at_least_one_is_measured(seconds: float) -> None:
    numbers = itertools.count(1)

    async def call() -> int:
        await asyncio.sleep(0)
        return next(numbers)

    found, answers = await load([call] * 8, [os.getpid()], seconds)
    assert check_values(answers, 0) == next(numbers) - 1
    assert 0 < found.p50_ms <= found.p99_ms
    assert min(found.per_s, found.cpu_us) > 0


async def test_the_first_failure_ends_a_load_with_its_own_error() -> None:
    async def call() -> int:
        raise CallFailed("no")

    with pytest.raises(CallFailed, match="no"):
        await load([call] * 3, [os.getpid()], 60)


@pytest.mark.parametrize(("text", "in_flight", "pauses"), [("1", 1, False), ("256", 256, False), (CLICKS, 1, True)])
def test_load_levels_are_parsed(text: str, in_flight: int, pauses: bool) -> None:
    level = Level.parse(text)
    assert (level.name, level.in_flight, level.pause_s > 0) == (text, in_flight, pauses)


@pytest.mark.parametrize("text", ["", "0", "-1", "1x", "²", "click"])
def test_an_invalid_level_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="neither a number"):
        Level.parse(text)


# The protocols, with recorded answers


@asynccontextmanager
async def answering(end: bytes, answer: bytes, exchange: Exchange, **greeting: Any) -> AsyncIterator[tuple[Call, bytearray]]:
    """A caller of a server that answers one request, and what that got. end: of the request."""
    got, over = bytearray(), asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        got.extend(await reader.readuntil(end))
        writer.write(answer.replace(b"PORT", str(writer.get_extra_info("peername")[1]).encode()))
        await reader.read()
        writer.close()
        await writer.wait_closed()
        over.set()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as listening:
        port = listening.sockets[0].getsockname()[1]
        async with by_connections(port, exchange, **greeting)(1) as (call,):
            yield call, got
        await over.wait()


async def test_the_http_client_returns_the_body_or_the_status() -> None:
    ask = partial(post, "/counter/bench/add", b"{}")
    async with answering(b"{}", b"HTTP/1.1 200 OK\r\nvary: x\r\nContent-Length: 2\r\n\r\n17", ask) as (call, got):
        assert await call() == b"17"
        assert got.startswith(b"POST /counter/bench/add HTTP/1.1\r\n")
        assert got.endswith(b"content-length: 2\r\n\r\n{}")
    async with answering(b"{}", b"HTTP/1.1 500 Broken\r\ncontent-length: 4\r\n\r\nwhy?", ask) as (call, _):
        with pytest.raises(CallFailed, match=r"500 Broken.*why\?"):
            await call()


async def test_the_redis_client_returns_the_integer_reply_line() -> None:
    async with answering(b"INCR bench\r\n", b":18\r\n", increase) as (call, _):
        assert await call() == b":18\r\n"


async def test_the_nats_client_returns_the_message_in_its_inbox() -> None:
    ask = partial(publish, "bench", b"1")
    recorded = b'INFO {}\r\nPING\r\nMSG _INBOX.PORT 1 27\r\n{"stream":"bench","seq":42}\r\n'
    async with answering(b" 1\r\n1\r\n", recorded, ask, greet=subscribe) as (call, got):
        assert await call() == b'{"stream":"bench","seq":42}\r\n'
        inbox = got.split()[3]
        assert got.endswith(b"PUB bench " + inbox + b" 1\r\n1\r\n")
    async with answering(b" 1\r\n1\r\n", b"-ERR 'Authorization Violation'\r\n", ask, greet=subscribe) as (call, _):
        with pytest.raises(CallFailed, match="Authorization Violation"):
            await call()


# Servers and programs


async def test_a_server_that_exits_is_named_with_the_end_of_its_log(tmp_path: Path) -> None:
    with pytest.raises(ServerFailed, match=r"exited with 3: no such option"):
        async with server(tmp_path, ["/bin/sh", "-c", "echo no such option; exit 3"], [1]):
            pass


async def test_a_server_must_listen_only_on_loopback(tmp_path: Path) -> None:
    ((port,),) = choose_ports(1, 1)
    listen = "import socket, sys, time; s = socket.create_server((sys.argv[1], int(sys.argv[2]))); time.sleep(60)"
    async with server(tmp_path, [sys.executable, "-c", listen, "127.0.0.1", str(port)], [port]) as process:
        assert process.poll() is None
    assert process.returncode is not None
    with pytest.raises(ServerFailed, match=r"listens at 127.0.0.2"):  # stands for an address that others reach
        async with server(tmp_path, [sys.executable, "-c", listen, "127.0.0.2", str(port)], [port]):
            pass


@pytest.fixture(name="path")
def only_these_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only folder in PATH; it is empty."""
    folder = tmp_path / "path"
    folder.mkdir()
    monkeypatch.setenv("PATH", str(folder))
    return folder


def script(path: Path, text: str) -> None:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


async def test_the_reason_names_an_installer_that_is_missing_or_fails(path: Path, tmp_path: Path) -> None:
    found = Programs(tmp_path / "programs", lambda text: None)
    with pytest.raises(ToolMissing, match="micromamba, which would install it, is missing"):
        await found.native("etcd")
    script(path / "npm", "echo fetching; echo npm error code ENOTFOUND; echo see the log; exit 1")
    with pytest.raises(ToolMissing, match="npm did not install it: npm error code ENOTFOUND"):
        await found.from_npm("workerd")


async def test_an_installation_is_reused_until_its_lock_file_changes(path: Path, tmp_path: Path) -> None:
    said: list[str] = []
    place = "node_modules/@cloudflare/workerd-linux-64/bin"
    script(path / "npm", f"/bin/mkdir -p {place} && echo > {place}/workerd")
    found = [await Programs(tmp_path / "programs", said.append).from_npm("workerd") for _ in range(2)]
    assert found == [str(tmp_path / "programs" / "npm" / place / "workerd")] * 2
    assert len(said) == 1
    (tmp_path / "programs" / LOCKS[0]).write_text("of an earlier release")
    await Programs(tmp_path / "programs", said.append).from_npm("workerd")
    assert len(said) == 2


async def test_a_system_installed_server_is_used_unchanged(path: Path, tmp_path: Path) -> None:
    script(path / "etcd", "exit 0")
    assert await Programs(tmp_path, lambda text: None).native("etcd") == str(path / "etcd")


@pytest.mark.parametrize("name", LOCKS)
def test_lock_files_list_versions_but_no_download_locations(name: str) -> None:
    text = (HERE / name).read_text()
    assert "://" not in text
    assert all("=" in line for line in text.splitlines()) or '"lockfileVersion": 3' in text


# The summary, with made-up figures


def measured(way: str, turn: int, p50_ms: float) -> Measurement:
    return Measurement("add", "1", way, turn, Load(1000 / p50_ms, p50_ms, 3 * p50_ms, 100 * p50_ms))


RUNS = [
    *(measured("moot3-grpc", turn, ms) for turn, ms in enumerate((2.0, 8.0, 3.0))),
    *(measured("etcd", turn, ms) for turn, ms in enumerate((1.0, 2.0, 2.0))),
]
FOUND = {
    "rows": rows(RUNS),
    "ratios": ratios(RUNS),
    "systems": {way: {"version": "1", "kept": "2 of 3 disks"} for way in ("moot3-grpc", "etcd")},
    "missing": {"nats": "apt-get is missing"},
    "failed": {"redis": "it broke"},
}


def test_a_row_has_medians_and_ranges() -> None:
    row, _ = FOUND["rows"]
    assert row["p50_ms"] == {"median": 3.0, "min": 2.0, "max": 8.0}
    assert next(cells(FOUND)) == (
        *("add", "1", "moot3-grpc", "2 of 3 disks"),
        *("333 (125 to 500)", "3.00 (2.00 to 8.00)", "9.0 (6.0 to 24.0)", "300 (200 to 800)"),
    )


def test_a_ratio_compares_within_each_round() -> None:
    assert list(sentences(FOUND)) == ["add, 1: moot3-grpc takes 2.00 (1.50 to 4.00) times as long as etcd"]


def test_markdown_has_a_row_for_each_variant_even_if_unmeasured() -> None:
    many = Measurement("add", "64", "etcd", 0, Load(7000.0, 9.0, 20.0, 200.0))
    order = Measurement("order", CLICKS, "moot3-grpc", 0, Load(20.0, 12.0, 20.0, 900.0))
    lines = markdown({**FOUND, "rows": rows([*RUNS, many, order])}).splitlines()
    assert lines[0] == f"|  | kept | add, 1: p50 ms | add, 64: calls/s | order, {CLICKS}: p50 ms | CPU us |"
    assert lines[2:6] == [
        "| moot3-grpc | 2 of 3 disks | 3.00 (2.00 to 8.00) |  | 12.00 | 300 (200 to 800) |",
        "| etcd | 2 of 3 disks | 2.00 (1.00 to 2.00) | 7,000 |  | 200 (100 to 200) |",
        "| nats | not measured: apt-get is missing |  |  |  |  |",
        "| redis | not measured: it broke |  |  |  |  |",
    ]


# The command


@pytest.mark.parametrize("wrong", [("--ways", "etcd,mongo"), ("--levels", "1,many"), ("--rounds", "0")])
def test_a_wrong_command_line_starts_and_installs_nothing(wrong: tuple[str, str], tmp_path: Path) -> None:
    refused = called("bench", "peers", *wrong, "--programs", "programs", cwd=tmp_path)
    assert refused.code == Exit.USAGE
    assert list(tmp_path.iterdir()) == []


def test_an_unavailable_peer_is_listed_with_the_reason(path: Path, tmp_path: Path) -> None:
    shown = called("bench", "peers", "--ways", "etcd", "--programs", "programs", cwd=tmp_path)
    assert (shown.code, "not measured: micromamba" in shown.out) == (Exit.NO, True)


@pytest.mark.skipif(not installed(), reason="no peer is installed: etcd, redis-server, nats-server, or those of npm")
@pytest.mark.extended
def test_one_round_with_every_installed_peer(tmp_path: Path) -> None:
    ways = ["moot1-session", "moot1-grpc", *installed()]
    short = "--rounds", "1", "--seconds", "0.2", "--levels", f"{CLICKS},16"
    shown = called("bench", "peers", "--ways", ",".join(ways), *short, "--json", cwd=tmp_path)
    assert (shown.code, shown.json["failed"], shown.json["missing"]) == (Exit.DONE, {}, {}), shown.err
    assert {row["way"] for row in shown.json["rows"]} == set(ways) <= set(WAYS)
    assert {(row["calls"], row["level"]) for row in shown.json["rows"]} == set(
        itertools.product(("add", "order"), (CLICKS, "16"))
    )
    assert all(row["cpu_us"]["min"] > 0 for row in shown.json["rows"])
