"""Tests that every command that reads a history reports a gap in it, and never presents an older state as the current one."""

from __future__ import annotations

import asyncio
import json

import pytest

from cluster.client import connect
from cluster.foundation.command_errors import Exit
from cluster.ids import DocumentId, ShardId
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore
from cluster.tools.dashboard.history_cache import HistoryCache
from cluster.tools.dashboard.holders import Holders
from cluster.tools.rpc.calls import ClusterAccess
from tests.cli.companion import called_apart
from tests.cli.scripted import scripted, typed
from tests.cli.terminal import patience
from tests.node.membership.founding import a_cluster

CODE = """from cluster import Command, Document, anyone, field, on

class Counter(Document, version=VERSION):
    gate = anyone
    total: int = field.public(0)

    @on.message
    def add(self, ctx: Command, amount: int) -> None:
        self.total += amount
"""
DOCUMENT = DocumentId("counter", "c")
CURRENT = 9
"""The index after the creation, an upgrade and seven additions."""
PATCH = '[{"op":"test","path":"/total","value":7}]'
COMMANDS = [
    ("doc log counter/c", Exit.NO, '"gaps"'),
    ("doc log counter/c --from 2 --limit 6", Exit.NO, '"gaps"'),
    ("doc log counter/c --last 7", Exit.NO, '"gaps"'),
    ("doc log counter/c --export new.json", Exit.REFUSED, "HISTORY_GAP"),
    ("doc show counter/c", Exit.DONE, '"total": 7'),
    ("doc show counter/c --at 9", Exit.DONE, '"total": 7'),
    ("doc show counter/c --at 3", Exit.DONE, '"total": 1'),
    ("doc show counter/c --at 8", Exit.REFUSED, "HISTORY_GAP"),
    ("doc diff counter/c --from 2 --to 4", Exit.DONE, '"value": 2'),
    ("doc diff counter/c --from 2", Exit.REFUSED, "HISTORY_GAP"),
    ("doc why counter/c /total", Exit.REFUSED, "HISTORY_GAP"),
    ("doc audit counter/c --who ben@acme --secret 3", Exit.REFUSED, "HISTORY_GAP"),
    ("doc replay counter/c", Exit.REFUSED, "HISTORY_GAP"),
    ("doc fork counter/c --to counter/copy", Exit.DONE, '"index": 9'),
    ("doc fork counter/c --at 6 --output fork.json", Exit.REFUSED, "HISTORY_GAP"),
    (f"doc repair counter/c --reason r --dry-run --patch {PATCH}", Exit.DONE, '"index": 9'),
    ("doc repair counter/c --reason r --dry-run --back-to 4", Exit.DONE, '"value": 2'),
    ("doc repair counter/c --reason r --back-to 6", Exit.REFUSED, "HISTORY_GAP"),
    ("space deploy counter counter.py --check", Exit.DONE, "not_compared"),
    ("space restore-fields counter", Exit.NO, "left_out"),
    ("doc show old.json", Exit.USAGE, "HISTORY_GAP"),
    ("doc replay old.json", Exit.USAGE, "HISTORY_GAP"),
    ("doc show old.json --at 3", Exit.DONE, '"total": 1'),
]
"""Each command with its exit code and a part of its output, if the history has a gap after index 4."""


@pytest.mark.slow
@pytest.mark.parametrize("last_missing", [6, CURRENT], ids=["middle", "end"])
async def test_every_command_reports_a_gap(tmp_path, last_missing):
    async with (
        a_cluster(tmp_path, placement="off", shard_count=1) as (node, _),
        connect(address := f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):

        async def moot(words):
            return await called_apart(*words.split(), "--json", "--address", address, cwd=tmp_path)

        def remove(first, last):
            store, batch = HistoryStore(node.storage.engine, ShardId(1)), Batch()
            for row in store.between(DOCUMENT, (1, first), (1, last + 1), 1 << 20):
                store.remove(batch, DOCUMENT, row)
            node.storage.engine.write(batch)

        for version in "12":
            (tmp_path / "counter.py").write_text(CODE.replace("VERSION", version))
            assert (await moot("space deploy counter counter.py")).code == Exit.DONE
            if version == "1":
                await client.create(*DOCUMENT)
        await client.read(*DOCUMENT)
        for _ in range(7):
            await client.send(*DOCUMENT, "add", {"amount": 1})
        assert (await moot("doc log counter/c --export old.json")).json["commands"] == CURRENT
        old = json.loads((tmp_path / "old.json").read_text())
        del old["commands"][4:last_missing]
        (tmp_path / "old.json").write_text(json.dumps(old))
        remove(5, last_missing)

        named = f"is missing the commands from 1.5 to 1.{last_missing}"
        for words, code, shown in COMMANDS:
            done = await moot(words)
            assert (done.code, named in done.out + done.err, shown in json.dumps(done.json)) == (code, True, True), (
                words,
                done,
            )
        listed = [row["position"]["index"] for row in (await moot("doc log counter/c")).json["commands"]]
        assert listed == [*range(1, 5), *range(last_missing + 1, CURRENT + 1)]

        places = ClusterAccess([address], lambda who: {"principal": "ann@acme"}).routes
        pasts = HistoryCache(Holders(lambda: places), asyncio.Lock())
        with patience():
            about = await pasts.document(DOCUMENT)
            assert named in about["why_not"]
            assert json.loads(await pasts.at(DOCUMENT, None, None))["value"] == {"total": 7}
            assert [each["step"] for each in (await pasts.commands(DOCUMENT, None))["commands"]] == listed[::-1]

        for last in (4, CURRENT):
            remove(1, last)
            done = await moot("doc show counter/c")
            assert (done.json["value"], "missing" in done.err) == ({"total": 7}, True)


@pytest.mark.parametrize(
    ("replicas", "listed", "code"),
    [
        ([("1234", 4), ("", 4), ("", 4)], "1234", Exit.DONE),
        ([("12", 4), ("123", 3), ("1234", 4)], "1234", Exit.DONE),
        ([("34", 4), ("1234", 4), ("34", 4)], "1234", Exit.DONE),
        ([("12", 4), ("123", 3), ("12", 4)], "12", Exit.NO),
    ],
)
async def test_other_replicas_are_asked_unless_they_lag(tmp_path, replicas, listed, code):
    """Each replica has the commands with these indexes, and the document at this index."""
    async with scripted("n1", "n2", "n3") as nodes:
        nodes[0].answers["Where"] = [{"shard": {"leader": "n1", "replicas": [{"node_id": node.name} for node in nodes]}}]
        for node, (indexes, index) in zip(nodes, replicas, strict=True):
            commands = [{"position": {"epoch": 1, "index": int(each)}, "kind": "COMMAND_KIND_MESSAGE"} for each in indexes]
            position, earliest = {"epoch": 1, "index": index}, int(indexes[:1] or 0)
            page = {"position": position, "earliest_index": earliest, "epochs": [1]}
            node.answers["ReadHistory"] = [page | {"commands": commands}, page]
        done = await typed(nodes[0], tmp_path, "doc", "log", "counter/c", "--json")
    assert ("".join(str(row["position"]["index"]) for row in done.json["commands"]), done.code) == (listed, code)
