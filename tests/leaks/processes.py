"""The leak check for node processes. On a signal, a node checks itself and writes a report to its directory."""

from __future__ import annotations

import asyncio
import gc
import signal
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.node.watchdogs import gc_schedule
from tests.leaks.check import assert_none, find_leaks

if TYPE_CHECKING:
    from chaos.live.processes import LiveCluster

REPORT = "leaks.txt"
REPORT_SIGNAL = signal.SIGUSR2


def install() -> None:
    """A hook for `HookedLauncher`: collect after every turn, and freeze only what exists when the node starts."""
    start = gc_schedule.GcScheduler.start

    def start_watched(self: gc_schedule.GcScheduler, *given: int, **named: int) -> None:
        start(self, *given, **named)
        gc.freeze = lambda: None
        asyncio.get_running_loop().add_signal_handler(REPORT_SIGNAL, lambda: asyncio.ensure_future(_report()))

    gc_schedule.YOUNG_EVERY_MS = 0
    gc_schedule.GcScheduler.start = start_watched


async def _report() -> None:
    _write("\n".join(await find_leaks()))


def _write(text: str) -> None:
    draft = Path(f"{REPORT}.new")
    draft.write_text(text)
    draft.rename(REPORT)


async def assert_no_leaks(live: LiveCluster) -> None:
    """Assert that no running node has leaked anything since its last check."""
    leaks = []
    for node in live.running():
        report = live.local.directory(node) / REPORT
        report.unlink(missing_ok=True)
        live.process(node).send_signal(REPORT_SIGNAL)
        async with asyncio.timeout(60):
            while not report.exists():  # noqa: ASYNC110 - another process writes it
                await asyncio.sleep(0.01)
        leaks += [f"{node.node_id}: {line}" for line in report.read_text().splitlines()]
    assert_none(leaks)
