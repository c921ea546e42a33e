"""Tests for the synchronous API against real nodes: a generated client, a text, and a worker."""

from __future__ import annotations

import asyncio
from pathlib import Path

from chaos.live.processes import LiveCluster
from cluster.sync import connect
from cluster.tools.local.examples import example
from cluster.tools.stubs.python import python_stub
from tests.tools.stubs.generated import loaded, schema_of

BOT = "bot@acme"


def program(addresses: list[str], counter: Path) -> None:
    Counter = loaded(counter).Counter
    with connect(*addresses, principal="ann@acme", open_timeout_ms=20_000, call_timeout_ms=30_000) as client:
        count = Counter(client.document("counter", "sync"))
        count.create()
        assert count.add(amount=3) == 3
        with count.watch() as watch:
            assert next(watch)["total"] == 3
            count.add(amount=4)
            assert watch.next(timeout=30)["total"] == 7

        notes = client.document("text", "sync")
        notes.create({"content": "tea"})
        with notes.edit_text("body") as editor:
            editor.insert(3, " and cake")
            assert editor.text == "tea and cake"
        assert notes.read().value["body"] == "tea and cake"

        talk = client.document("assistant", "sync")
        talk.create({"assistant": BOT})
        asked = talk.send("say", {"text": "is it?"}).value
        for ask in client.acting_as(BOT).asks("assistant"):
            assert (ask.id, ask.request["prompt"], ask.document) == (asked, "is it?", talk.id)
            assert ask.answer("It is.")
            assert not ask.answer("Again.")
            break
        assert [turn["text"] for turn in talk.read().value["turns"]] == ["is it?", "It is."]


async def test_a_synchronous_program_can_do_all_that_an_asyncio_one_can(live: LiveCluster, tmp_path: Path) -> None:
    stub = tmp_path / "counter_client.py"
    stub.write_text(python_stub(schema_of(example("counter")), "counter", blocking=True))
    await asyncio.to_thread(program, live.addresses, stub)
