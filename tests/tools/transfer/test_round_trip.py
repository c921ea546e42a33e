"""Tests `moot space export` and `import` against a real node, with every kind of state and code history."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.documents.deploy.bundle import from_source
from cluster.errors import KeyRetired, UnknownBlob
from cluster.tools.rpc.consent import consenting
from tests.cli.terminal import Finished, called
from tests.node.core.roles.help_desk import code_of
from tests.node.core.roles.teams import ROLE, TEAM

SOURCE = """
from datetime import timedelta
from moot import Blob, Command, Document, Refused, Text, anyone, field, on

class Negative(Refused):
    pass

class Box(Document, version=1):
    gate = anyone
    number: int = field.public(0)
    online: int = field.public(0)
    film: Blob | None = None
    text: Text
    secrets: dict[tuple[int, str], bytes]

    @on.construct
    def make(self, ctx: Command, number: int) -> None:
        if number < 0:
            raise Negative()
        self.number = number
        self.text += "hello"
        self.secrets[2**60, "a"] = bytes([255])
        ctx.after(timedelta(days=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.number += 1

    @on.message
    def hang(self, ctx: Command, film: Blob) -> None:
        self.film = film

    @on.connect
    def come(self, ctx: Command) -> None:
        self.online += 1

    @on.disconnect
    def go(self, ctx: Command) -> None:
        self.online -= 1
"""


def contents(path: Path) -> list[str]:
    """The records of an export after its header, without positions."""
    return sorted(json.dumps(json.loads(line) | {"index": 0}) for line in path.read_text().splitlines()[1:])


@pytest.mark.slow
async def test_a_space_arrives_whole_and_importing_it_again_changes_nothing(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "moot", 1) as live, live.client() as client:

        async def moot(*arguments: str) -> Finished:
            return await asyncio.to_thread(called, *arguments, "--json", "--address", live.addresses[0], cwd=tmp_path)

        async def imported(*arguments: str) -> tuple[int, int, list[int]]:
            told = (await moot("space", "import", *arguments)).json
            assert "error" not in told, told
            return told["imported"], told["existing"], sorted(each["line"] for each in told["problems"])

        await live.deploy_bundle("box", from_source(SOURCE).encode())
        (tmp_path / "rows.csv").write_text("key;number\na;1\nb;2\nc;-1\na;4\nd;x\n")
        assert await imported("box", "rows.csv", "--dry-run") == (2, 0, [4, 5, 6])
        for flag in ("--zone", "--date-order", "--unix-time", "--decimal", "--map"):
            assert flag in (await moot("space", "import", "box", "rows.csv", flag, "x")).json["error"]["message"]
        (tmp_path / "named.csv").write_text("key;x=1\na;1\n")
        assert await imported("box", "named.csv", "--map", "x=1=number", "--years-from", "1950", "--dry-run") == (1, 0, [])
        assert await imported("box", "rows.csv", "--zone", "Europe/Berlin", "--null", "") == (2, 0, [4, 5, 6])
        film = await client.upload("box", "a", bytes(range(256)) * 2_500)
        await client.send("box", "a", "hang", {"film": film})
        for local in (False, True):
            with pytest.raises(UnknownBlob):
                await client.admin("ExportFile", document={"space": "box", "key": "b"}, hash=film.hash, local=local)
        await live.deploy_bundle("box", from_source(SOURCE.replace("version=1", "version=2")).encode())
        await client.create("box", "withdrawn", {"number": 3})
        await consenting(client.admin, "RollbackSpace", space="box")
        await client.admin("ConfigureSpace", space="box", settings={"file_bytes_max": "0"}, reason="test")

        assert (await moot("space", "export", "box", "box.jsonl")).json["exported"] == 3
        assert (await moot("space", "export", "box", "box.jsonl")).code == 2, "a file is not replaced without --force"
        assert (await moot("space", "export", "box", "own.jsonl", "--node", "n1")).code == 0
        assert contents(tmp_path / "own.jsonl") == contents(tmp_path / "box.jsonl")
        assert await imported("copy", "box.jsonl") == (3, 0, [])
        await moot("space", "export", "copy", "copy.jsonl")
        assert contents(tmp_path / "copy.jsonl") == contents(tmp_path / "box.jsonl")
        assert (await moot("doc", "log", "copy/a", "--export", "log.json")).code == 0
        assert (await asyncio.to_thread(called, "doc", "replay", "log.json", cwd=tmp_path)).code == 0

        records = [json.loads(line) for line in (tmp_path / "box.jsonl").read_text().splitlines()]
        ((line, state),) = [(line, each["state"]) for line, each in enumerate(records, 1) if each.get("key") == "b"]
        next(iter(state["-alarms"].values()))["due"] = 1
        message = {"to": "late/a", "channel": "hang", "payload": {"$utf8": "{}"}, "then": "", "epoch": 1, "index": 1}
        message |= {"number": 9, "until": 0, "creates": False, "hops": 0, "defaults": {"$utf8": ""}}
        state |= {"-outbox": {"#1.9": message}}
        (tmp_path / "late.jsonl").write_text("\n".join(map(json.dumps, records)))
        assert await imported("copy", "late.jsonl") == (0, 2, [line]), "a different document is not replaced"
        assert await imported("copy", "late.jsonl", "--dry-run") == (0, 2, [line])
        assert await imported("late", "late.jsonl", "--dry-run") == (2, 0, [line])
        assert await imported("late", "late.jsonl") == (2, 0, [line]), "an overdue alarm needs consent"
        assert await imported("late", "late.jsonl", "--with-alarms") == (1, 2, [])

        async def settled() -> bool:
            errors: Any = await client.admin("ListSpaceErrors", space="late")
            return "unknown whether the message ran" in str(errors) and (await client.read("late", "b")).value["number"] == 3

        await until(settled, "the overdue alarm fires, and the message is reported instead of sent", 15)
        assert await imported("late", "late.jsonl") == (0, 3, []), "a document that changed after its import is recognized"
        await live.deploy_bundle("other", from_source(SOURCE + "# other\n").encode())
        assert (await moot("space", "import", "other", "box.jsonl")).json["error"]["reason"] == "OTHER_CODE"


@pytest.mark.slow
async def test_erased_keys_stay_retired_in_copies_of_copies_and_a_dry_run_shows_the_same_plan(tmp_path: Path) -> None:
    async with LiveCluster(tmp_path / "moot", 1) as live, live.client() as client:

        async def moot(words: str) -> Finished:
            return await asyncio.to_thread(called, *words.split(), "--json", "--address", live.addresses[0], cwd=tmp_path)

        await live.deploy_bundle("box", code_of("Team", TEAM + ROLE))
        erased = [f"secret-{number}" for number in range(4)]
        for key in ("kept", *erased):
            await client.create("box", key)
        await moot("space export box before.jsonl")
        for key in erased:
            await consenting(client.admin, "EraseDocument", document={"space": "box", "key": key}, reason="on request")

        for source, target in (("box", "copy"), ("copy", "teams")):
            await moot(f"space export {source} {source}.jsonl")
            assert "secret" not in (tmp_path / f"{source}.jsonl").read_text()
            assert (await moot(f"space import {target} {source}.jsonl")).code == 0
        await live.deploy_bundle("notes", code_of("Note", TEAM + ROLE))
        for key in erased:
            with pytest.raises(KeyRetired):
                await client.create("teams", key)
        await client.create("teams", "unused")

        for space in ("box", "new"):
            dry = await moot(f"space import {space} before.jsonl --dry-run")
            consented = await moot(f"space import {space} before.jsonl --dry-run --consent {dry.json['plan']['digest']}")
            assert (consented.code, consented.json["refused"]) == (0, 0)
            real = await moot(f"space import {space} before.jsonl")
            assert (dry.code, dry.json["refused"]) == (1, len(erased))
            assert (dry.code, dry.json) == (real.code, real.json | {"dry_run": True})
