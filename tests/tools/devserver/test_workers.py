"""Tests that `moot dev` runs the project's worker functions and reloads them when they are saved."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path

import msgspec
import pytest

from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.devserver.workers import DevelopmentWorkers

pytestmark = pytest.mark.slow

SHOP = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, anyone, field, on

class Kiosk(Document):
    gate = anyone
    log: list[str] = field.public()

    @on.message
    def buy(self, ctx: Command, cents: int) -> None:
        ctx.ask(Principal("payments", "acme"), cents, then=self.paid, within=timedelta(hours=1))

    @on.answer
    def paid(self, ctx: Command, receipt: Maybe[str]) -> None:
        self.log.append(receipt.get(ctx.refused))
"""
WORKERS = """
from moot.workers import Ask, Backoff, Final, worker

@worker("payments@acme", retry=Backoff(first=0.001, most=0.001))
async def charge(cents: int, ask: Ask) -> str:
    if ask.attempt == 1:
        raise ConnectionError("down")
    if cents == 13:
        raise Final("refused")
    return f"WORD {cents}"
"""


async def test_functions_answer_and_are_reloaded(tmp_path: Path) -> None:
    (tmp_path / "kiosk.py").write_text(SHOP)
    workers = tmp_path / "till.py"
    workers.write_text(WORKERS.replace("WORD", "paid"))
    clock = itertools.count(1_700_000_000_000, 10)
    node = DevelopmentNode(tmp_path / "kiosk.py", lambda: next(clock), 1)
    node.look_at_files()
    told: list[str] = []
    working = DevelopmentWorkers(node, told.append, lambda: None)
    working.look_at_files()
    kiosk = DocumentId("kiosk", "main")
    node.create("ann", kiosk, b"{}")

    async def log(count: int) -> list[str]:
        while True:
            node.tick()
            working.take()
            await asyncio.sleep(0)
            reply = node.ask(Operation(0, Kind.READ.value, *kiosk, "ann@local"))
            shown: list[str] = msgspec.json.decode(reply.payload)["log"]
            if len(shown) >= count:
                return shown

    def buy(cents: int) -> None:
        node.ask(Operation(0, Kind.SEND.value, *kiosk, "ann@local", "buy", b'{"cents":%d}' % cents))

    buy(5)
    buy(13)
    assert sorted(await log(2)) == ["paid 5", "refused"]
    assert told[0] == "till.charge answers int for payments@acme"
    assert "ConnectionError: down" in told[1]

    (tmp_path / "gone.py").symlink_to("nowhere.py")
    (tmp_path / ".#till.py").write_text(WORKERS)
    workers.write_text(WORKERS.replace("WORD", "thank you:"))
    working.look_at_files()
    buy(6)
    assert (await log(3))[2] == "thank you: 6"
    workers.write_text("from moot.workers import worker\nnonsense")
    working.look_at_files()
    assert "NameError: name 'nonsense' is not defined" in told[-1]
