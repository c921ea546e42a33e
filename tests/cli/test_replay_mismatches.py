"""Tests that no command shows or writes a state that depends on a command whose replay differs from the log."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from cluster.client import connect
from cluster.foundation.command_errors import Exit
from cluster.replay.file import command_row
from tests.cli.companion import called_apart
from tests.node.membership.founding import a_cluster

CODE = """from cluster import Command, Document, anyone, field, on

class Counter(Document):
    gate = anyone
    total: int = field.public(0)

    @on.message
    def add(self, ctx: Command, amount: int) -> int:
        self.total += amount
        if not amount:
            ctx.delete()
        return self.total
"""
COMMANDS = [
    ("doc show counter/wrong", Exit.DONE, '"total": 8'),
    ("doc show counter/wrong --at 2", Exit.USAGE, "REPLAY_DIFFERS"),
    ("doc why counter/wrong /total", Exit.USAGE, "REPLAY_DIFFERS"),
    ("doc fork counter/wrong --at 2 --to counter/copy", Exit.USAGE, "REPLAY_DIFFERS"),
    ("doc repair counter/wrong --reason r --back-to 2", Exit.USAGE, "REPLAY_DIFFERS"),
    ("space deploy counter counter.py --check", Exit.DONE, "not_compared"),
]


def altered_row(command):
    return command_row(command) | {"payload": command.payload.decode().replace(":7}", ":70}")}


@pytest.mark.slow
async def test_every_command_reports_a_mismatch_and_a_restore_continues_with_other_documents(tmp_path):
    patches = {"cluster.replay.file.command_row": altered_row}
    async with (
        a_cluster(tmp_path, placement="off", shard_count=1) as (node, _),
        connect(address := f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):

        async def moot(words):
            return await called_apart(*words.split(), "--json", "--address", address, cwd=tmp_path, patches=patches)

        (tmp_path / "counter.py").write_text(CODE)
        assert (await moot("space deploy counter counter.py")).code == Exit.DONE
        amounts = {"wrong": 7, "deleted": 0, "right": 3}
        for key, amount in amounts.items():
            await client.create("counter", key)
            await client.send("counter", key, "add", {"amount": amount})
        then_ms = (await moot("doc log counter/right")).json["commands"][-1]["time_ms"]
        await client.create("counter", "deleted")
        for key in amounts:
            await client.send("counter", key, "add", {"amount": 1})

        for words, code, shown in COMMANDS:
            done = await moot(words)
            assert (done.code, "differs from the log" in done.out + done.err, shown in done.out) == (code, True, True), done

        done = await moot(
            f"space restore counter --reason r --at {datetime.fromtimestamp((then_ms + 0.5) / 1000, UTC).isoformat()}"
        )
        assert (done.code, "differs from the log" in done.out) == (Exit.NO, True), done
        assert [(await moot(f"doc show counter/{key}")).json["value"]["total"] for key in amounts] == [8, 1, 3]
