"""Tests for document divergence on real nodes.

If one of three replicas differs, it is repaired without losing an acknowledged command. If all three differ, the document is
frozen until an operator chooses a replica.

The nodes run with the test hook `divergence_hook`: on the named nodes, a handler gets the node's name instead of the marker.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.errors import DocumentFrozen
from cluster.foundation.command_errors import Exit
from cluster.foundation.session.client_events import Settings
from cluster.ids import Position
from cluster.tools.local.examples import example
from cluster.v1 import admin_pb2
from tests.cli.terminal import called
from tests.end_to_end.clusters import moot_tells

MARKER = "the-host"
VICTIM = "n2"
HEALED, FROZEN = 3, 4
"""Values of `remedy` in the protocol."""
DOCUMENTS = 16
SENDS = 30
PATIENT = Settings(operation_timeout_ms=60_000)


@pytest.mark.extended
async def test_documents_that_diverge_on_one_node_are_reported_and_repaired(folder: Path) -> None:
    async with LiveCluster(folder, shards=4, settings={"divergence_hook": f"{VICTIM}:{MARKER}"}) as live:
        await live.deploy("counter", example("counter"))
        keys = [f"k{number}" for number in range(DOCUMENTS)]
        async with live.client(settings=PATIENT) as client:
            await asyncio.gather(*(client.create("counter", key) for key in keys))
        shards = {key: (await live.ask(live.nodes[0], "Where", document=named(key))).shard.shard_id for key in keys}
        led = keys[0]
        followed = next(key for key in keys if shards[key] != shards[led])
        await live.transfer(shards[led], VICTIM)
        await live.transfer(shards[followed], "n1")
        chosen = [led, followed]

        async with live.client(settings=PATIENT) as client:
            for key in chosen:
                await client.send("counter", key, "put", {"value": MARKER})
            for number in range(1, SENDS + 1):
                totals = await asyncio.gather(*(client.send("counter", key, "add", {"amount": 1}) for key in keys))
                assert [total.value for total in totals] == [number] * DOCUMENTS, "no acknowledged command is lost"

        for key in chosen:
            report = await until(lambda key=key: _healed(live, key), f"{key} is healed")  # type: ignore[misc]
            assert report.position.index == 2
            assert report.channel == "put"
            assert report.field == "value"
            assert VICTIM not in report.right
            assert [list(side.nodes) for side in report.sides][-1] == [VICTIM]
            # The leader at the time of the report. On a busy machine it may not be the leader that ran the command.
            assert report.misled == (report.leader == VICTIM), (
                "the report says whether the leader, and so its answers, were wrong"
            )
        for key in keys:
            inspected = await live.converged("counter", key, SENDS + 1 + 2 * (key in chosen))  # the put, and the heal
            assert len({each.record_hash for each in inspected.values()}) == 1, key
        async with live.client(settings=PATIENT) as client:
            for key in keys:
                read = await client.read("counter", key)
                assert read.value == {"total": SENDS, "value": MARKER if key in chosen else ""}

        told = await moot_tells(live, "doc", "divergences", that=lambda told: told["divergences"])
        assert told.code == Exit.DONE
        assert {row["document"] for row in told.json["divergences"]} == {f"counter/{key}" for key in chosen}
        assert {row["next_epoch"] for row in told.json["divergences"]} == {2}
        status = await moot_tells(live, "status", that=lambda told: told["divergences"])
        warned = {each["text"].partition(":")[0] for each in status.json["findings"] if each["about"] == "divergence"}
        assert warned == {f"counter/{key}" for key in chosen}
        history = await live.ask(live.nodes[1], "ReadHistory", document=named(led), epoch=2, limit=1)
        assert history.commands[0].kind == admin_pb2.COMMAND_KIND_HEAL
        logs = "\n".join(live.local.log_path(node).read_text() for node in live.nodes)
        assert "differs between replicas" in logs
        assert MARKER not in logs, "logs do not contain values"


@pytest.mark.extended
async def test_a_document_without_a_majority_state_is_frozen_until_an_operator_chooses_a_replica(folder: Path) -> None:
    """The three replicas have three states. All continue with that of the chosen replica, and viewers get a new full view."""
    async with LiveCluster(folder, shards=1, settings={"divergence_hook": f"n2,n3:{MARKER}"}) as live:
        await live.deploy("counter", example("counter"))
        async with live.client(settings=PATIENT) as client:
            counter = client.document("counter", "k")
            await counter.create()
            assert (await counter.send("add", {"amount": 5})).value == 5
            await counter.send("put", {"value": MARKER})
            await until(lambda: _reported(live, "k", FROZEN), "the document is frozen everywhere")
            with pytest.raises(DocumentFrozen):
                await counter.send("add", {"amount": 1})
            async with counter.watch() as watch:
                before = await anext(watch)
                assert before.position == Position(1, 3)

                options = ("--from", "n3", "--reason", "n3 has the new name", "--as", "root@acme", "--json")
                thaw = ("doc", "thaw", "counter/k", *options, "--address", live.addresses[0])
                done = await asyncio.to_thread(called, *thaw, cwd=folder)
                assert done.code == Exit.DONE, done.err
                assert done.json["position"] == {"epoch": 2, "index": 4}
                assert (sorted(done.json["replaced"]), done.json["unasked"]) == (["n1", "n2"], [])

                change = await anext(watch)
                assert (change.reset, change.position) == (True, Position(2, 4))
                assert change.view == {"total": 5, "value": "n3"}
                assert (await counter.send("add", {"amount": 1})).value == 6
                change = await anext(watch)
                assert (change.reset, change.view) == (False, {"total": 6, "value": "n3"})
            again = await asyncio.to_thread(called, *thaw, cwd=folder)
            assert again.code == Exit.REFUSED, "the document is no longer frozen"

        inspected = await live.converged("counter", "k", 5)
        assert len({each.record_hash for each in inspected.values()}) == 1
        await live.kill_all()
        live.start_all()
        await live.healthy()
        async with live.client(settings=PATIENT) as client:
            assert (await client.send("counter", "k", "add", {"amount": 1})).value == 7, "replay gives the same state"
            assert (await client.read("counter", "k")).value == {"total": 7, "value": "n3"}
        inspected = await live.converged("counter", "k", 6)
        assert len({each.record_hash for each in inspected.values()}) == 1


def named(key: str) -> dict[str, str]:
    return {"space": "counter", "key": key}


async def _healed(live: LiveCluster, key: str) -> Any:
    """The report on a document, or None until every node says that it is healed."""
    return await _reported(live, key, HEALED)


async def _reported(live: LiveCluster, key: str, remedy: int) -> Any:
    """The report on a document, or None until it has this remedy on every node."""
    found = []
    for node in live.nodes:
        listed = await live.ask(node, "ListDivergences")
        mine = [each for each in listed.divergences if each.document.key == key]
        if not mine or any(each.remedy != remedy for each in mine):
            return None
        found += mine
    return found[0]
