"""Tests that the node core's archive reads run concurrently, so that one stalled object blocks no other."""

from __future__ import annotations

import asyncio
import threading
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import ArchiveDamaged, Unavailable
from cluster.node.archive import reads as archive_reads
from cluster.node.archive.reads import COPIES_MAX, THREADS, ArchiveReads
from cluster.node.core.archiving.downloads import Downloads
from cluster.shard.archive.objects import Download


async def test_a_hanging_read_blocks_no_other_and_errors_propagate() -> None:
    hangs, told = threading.Event(), asyncio.Event()
    downloads, got = Downloads(), {}

    def read(name: str) -> bytes:
        if name == "slow":
            hangs.wait()
        if name == "damaged":
            raise ArchiveDamaged("its digest does not fit")
        return name.encode()

    def on_stored(answer: Any) -> None:
        answer(1.0)
        told.set()

    async def until(count: int) -> None:
        while len(got) < count:
            await told.wait()
            told.clear()

    loop: Any = SimpleNamespace(on_turn=[], on_stored=on_stored)
    archiver: Any = SimpleNamespace(downloads=downloads, take_downloads=downloads.take)
    store: Any = SimpleNamespace(read=read)
    reads = ArchiveReads(loop, archiver, store)
    for name in ("slow", "damaged", "a", "a"):
        downloads.add(Download(name, bytes.upper), lambda content, now_ms, name=name: got.update({name: content}))
    (turn,) = loop.on_turn
    turn()
    await until(2)
    assert (str(got["damaged"]), got["a"]) == ("its digest does not fit", b"A")
    hangs.set()
    await until(3)
    assert got["slow"] == b"SLOW"
    reads.stop()


async def test_abandoned_reads_are_skipped_when_the_store_recovers() -> None:
    away, answers = threading.Event(), asyncio.Semaphore(0)
    downloads, read = Downloads(), []

    def answer_late(name: str) -> bytes:
        read.append(name)
        away.wait()
        return b""

    loop: Any = SimpleNamespace(on_turn=[], on_stored=lambda answer: answer(1.0))
    archiver: Any = SimpleNamespace(downloads=downloads, take_downloads=downloads.take)
    store: Any = SimpleNamespace(read=answer_late)
    reads = ArchiveReads(loop, archiver, store)
    first = [f"first {number}" for number in range(THREADS)]
    for name in (*first, "given up", "wanted"):
        downloads.add(Download(name, bytes.upper), lambda content, now_ms: answers.release())
    reads.begin()
    downloads.drop("given up")
    away.set()
    for _ in (*first, "wanted"):  # the threads finish in any order
        await answers.acquire()
    assert sorted(read) == [*first, "wanted"]
    reads.stop()


async def test_operators_get_a_result_an_error_or_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    away = threading.Event()
    archiver: Any = SimpleNamespace(downloads=Downloads())
    loop: Any = SimpleNamespace(on_turn=[])
    reads = ArchiveReads(loop, archiver, SimpleNamespace(read=str.encode))  # type: ignore[arg-type]
    assert await reads.ask(lambda store: store.read("a")) == b"a"
    with pytest.raises(ZeroDivisionError):
        await reads.ask(lambda store: 1 / 0)
    monkeypatch.setattr(archive_reads, "PATIENCE_S", 0.0)
    with pytest.raises(Unavailable, match="did not respond"):
        await reads.ask(lambda store: away.wait())
    away.set()
    reads.stop()


async def test_a_repeated_question_gets_the_result_of_the_read_that_timed_out(monkeypatch: pytest.MonkeyPatch) -> None:
    arrived, read = threading.Event(), []

    def slowly(name: str, store: object) -> str:
        read.append(name)
        arrived.wait()
        return name

    reads = ArchiveReads(SimpleNamespace(on_turn=[]), None, None)  # type: ignore[arg-type]
    monkeypatch.setattr(archive_reads, "PATIENCE_S", 0.0)
    for name in "aaab":
        with pytest.raises(Unavailable, match="did not respond"):
            await reads.ask(partial(slowly, name))
    monkeypatch.setattr(archive_reads, "PATIENCE_S", 60.0)
    arrived.set()
    assert [await reads.ask(partial(slowly, name)) for name in "aba"] == ["a", "b", "a"]
    assert sorted(read) == ["a", "b"]
    reads.stop()


async def test_repeated_requests_for_a_slow_object_do_not_occupy_all_threads() -> None:
    arrived, answers = threading.Event(), asyncio.Queue()
    downloads, read = Downloads(), []

    def slowly(name: str) -> bytes:
        read.append(name)
        if name == "slow":
            arrived.wait()
        return name.encode()

    loop: Any = SimpleNamespace(on_turn=[], on_stored=lambda answer: answer(1.0))
    archiver: Any = SimpleNamespace(downloads=downloads, take_downloads=downloads.take)
    reads = ArchiveReads(loop, archiver, SimpleNamespace(read=slowly))  # type: ignore[arg-type]
    for name in ["slow"] * 2 * THREADS + ["quick"]:
        downloads.drop(name)
        downloads.add(Download(name, bytes.upper), lambda content, now_ms: answers.put_nowait(content))
    reads.begin()
    assert await answers.get() == b"QUICK"
    assert read.count("slow") <= COPIES_MAX
    arrived.set()
    assert await answers.get() == b"SLOW"
    reads.stop()
