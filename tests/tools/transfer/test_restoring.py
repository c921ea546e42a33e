"""Tests that every legal state can be put back, by every command that writes whole states, against real nodes."""

from __future__ import annotations

import asyncio
import json
import shutil
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from hashlib import sha256
from time import time_ns

import msgspec
import pytest

from chaos.live.processes import LiveCluster, until
from cluster.client import connect
from cluster.documents.deploy.bundle import from_source
from cluster.documents.execution.copied_state import alarms_in
from cluster.errors import FileGone
from cluster.foundation.command_errors import Exit
from cluster.ids import DocumentId
from cluster.shard.storage.engine import Batch
from cluster.tools.rpc.consent import consenting
from cluster.tools.transfer.restoring import Restorer, current_snapshot
from tests.cli.terminal import called, patience
from tests.documents.typescript.project import needs_node, project, with_packages
from tests.documents.typescript.type_matrix import RECIPES, source
from tests.node.membership.founding import a_cluster

pytestmark = pytest.mark.slow

BOOK = """
from datetime import timedelta
from moot import Blob, Command, Document, Record, Table, Text, anyone, field, on

class Row(Record):
    number: int
    word: str

class Book(Document, on_missing="create"):
    gate = anyone
    pages: list[str] = field.public()
    rows: Table[Row] = field.public(key="number")
    body: Text = field.public()
    cover: Blob | None = field.public(None)

    @on.message
    def write(self, ctx: Command, page: str, times: int = 1) -> None:
        self.pages.append(page * times)

    @on.message
    def fill(self, ctx: Command, count: int) -> None:
        for number in range(len(self.rows), len(self.rows) + count):
            self.rows.put(Row(number, "x" * 40))

    @on.message
    def type(self, ctx: Command, text: str) -> None:
        self.body.splice(0, 0, text)

    @on.message
    def show(self, ctx: Command, cover: Blob) -> None:
        self.cover = cover

    @on.message
    def wipe(self, ctx: Command) -> None:
        self.pages.clear()
        self.rows.clear()
        self.cover = None
        ctx.after(timedelta(days=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass

    @on.delete
    def remove(self, ctx: Command) -> bool:
        return True
"""
STARS = """
    stars: int = field.public(0)

    @on.message
    def star(self, ctx: Command) -> None:
        self.stars += 1
"""
RESET = "ctx.cancel(self.ring); ctx.after(timedelta(days=1), self.ring)"
FILM = bytes(range(256)) * 2_500

PATHS = {
    "doc fork s/a --at {index} --to s/fork": "s/fork",
    "space fork s copy --from {past}": "copy/a",
    "doc repair s/a --back-to {index} --reason r": "s/a",
    "doc repair s/a --like s/fork --reason r": "s/a",
    "space restore s --key a --at {time} --reason r": "s/a",
    "space restore s --from {past} --reason r": "s/a",
}
"""Each command that writes a whole state, with the document that gets it."""


class Site:
    """A running cluster, with a client and the command line."""

    def __init__(self, live, client, folder):
        self.live, self.client, self.folder = live, client, folder

    async def moot(self, words, code=Exit.DONE):
        with patience():
            arguments = (*words.split(), "--json", "--address", self.live.addresses[0])
            done = await asyncio.to_thread(called, *arguments, cwd=self.folder)
        assert done.code == code, (words, done.out[:2000], done.err[:500])
        return done

    async def view(self, document):
        """The view as text, so that the order of members is compared too."""
        return json.dumps((await self.client.read(*document.split("/"))).value)

    async def position(self, key):
        return (await current_snapshot(self.client.admin, DocumentId("s", key))).position


@asynccontextmanager
async def site(folder, name="moot"):
    async with (
        LiveCluster(folder / name, 1, shards=1) as live,
        connect(live.addresses[0], principal="ann@acme", call_timeout_ms=120_000) as client,
    ):
        yield Site(live, client, folder)


async def now():
    """A time that is later than all commands so far, and earlier than all further ones."""
    await asyncio.sleep(0.01)
    time = datetime.fromtimestamp(time_ns() / 1e9, UTC).isoformat()
    await asyncio.sleep(0.01)
    return time


async def check_every_path(folder, code, build, damage):
    async with site(folder) as here, site(folder, "past") as past:
        await here.moot(f"space deploy s {code}")
        files = await build(here.client)
        good, index, time = await here.view("s/a"), (await here.position("a")).index, await now()
        await here.moot("space export s s.jsonl")
        await past.moot("space import s s.jsonl")
        for words, target in PATHS.items():
            await damage(here.client)
            words, before = (
                words.format(index=index, time=time, past=past.live.local.data_path(past.live.nodes[0])),
                await here.position("a"),
            )
            if target == "s/a":
                assert await here.view(target) != good
                await here.moot(f"{words} --dry-run")
                assert await here.position("a") == before, words
            await here.moot(words)
            assert (await here.view(target) == good) is True, words
            for file in files:
                assert (await here.client.blob(*target.split("/"), sha256(file).hexdigest())).data == file
        verdict = (await here.moot("doc replay s/a")).json
        assert (verdict["equal"], verdict["chain"]) == (True, "verified")


@pytest.mark.extended
@pytest.mark.parametrize("language", ["python", pytest.param("typescript", marks=needs_node)])
async def test_every_type_is_restored_by_every_command(tmp_path, language):
    async def fill(client, which):
        for name, recipe in RECIPES.items():
            value = recipe.values[which]
            given = list(value.values()) if recipe.is_table else value
            if isinstance(value, bytes):
                given = await client.upload("s", "a", value, "image/png")
            for verb in ("set",) if recipe.is_table else ("set", "append", "put"):
                await client.send("s", "a", f"{verb}_{name}", {"given": given})

    async def build(client):
        await client.create("s", "a")
        await fill(client, 1)
        await fill(client, 0)
        return RECIPES["blob"].values

    if language == "python":
        (code := tmp_path / "matrix.py").write_text(source(language, 1))
    else:
        code = project(with_packages(tmp_path), "matrix", source(language, 1))
    await check_every_path(tmp_path, code, build, lambda client: fill(client, 1))


async def test_every_command_reports_alarms_and_restores_them_on_request(tmp_path):
    async def alarms_of(target):
        return alarms_in((await current_snapshot(here.client.admin, DocumentId.parse(target))).state)

    (tmp_path / "book.py").write_text(BOOK.replace("ctx.after(timedelta(days=1), self.ring)", RESET))
    async with site(tmp_path) as here, site(tmp_path, "past") as past:
        await here.moot("space deploy s book.py")
        index = (await here.client.send("s", "a", "wipe")).position.index
        good, time = await alarms_of("s/a"), await now()
        await here.moot("space export s s.jsonl")
        await past.moot("space import s s.jsonl")
        for words, target in PATHS.items():
            words = words.format(index=index, time=time, past=past.live.local.data_path(past.live.nodes[0]))
            await here.client.send("s", "a", "wipe")
            bare = words.replace("--to s/fork", "--to s/bare").replace(" copy ", " bare ")
            result = (await here.moot(f"{bare} --without-alarms")).json
            rows = result["documents"] if "space restore" in words else [result]
            assert sum(row["alarms_left"] for row in rows) == 1, words
            await here.moot(f"{words} --with-alarms")
            assert await alarms_of(target) == good, words
        for words in ("fork s/a --output file", "fork s/a --to s/b --as ann@acme", "repair s/a --patch [] --reason r"):
            await here.moot(f"doc {words} --with-alarms", Exit.USAGE)


SIZES = {
    "8 MiB of ASCII": [("write", {"page": "x", "times": 524_000})] * 16,
    "20,000 rows": [("fill", {"count": 5_000})] * 4,
}


@pytest.mark.extended
@pytest.mark.parametrize("size", SIZES)
async def test_every_size_is_restored_by_every_command(tmp_path, size):
    async def build(client):
        for channel, arguments in SIZES[size]:
            await client.send("s", "a", channel, arguments)
        await client.send("s", "a", "show", {"cover": await client.upload("s", "a", FILM, "image/png")})
        return [FILM]

    (tmp_path / "book.py").write_text(BOOK)
    await check_every_path(tmp_path, "book.py", build, lambda client: client.send("s", "a", "wipe"))


@pytest.mark.extended
async def test_the_largest_encoding_is_restored_twice_and_its_history_replays(tmp_path):
    async with site(tmp_path) as here:
        await here.live.deploy_bundle("s", from_source(BOOK).encode())
        for _ in range(32):
            good = await here.client.send("s", "a", "write", {"page": "🙂", "times": 262_000})
        state = (await current_snapshot(here.client.admin, DocumentId("s", "a"))).state
        assert len(state) > 31 * 1024 * 1024
        await here.moot("doc fork s/a --to s/fork")
        for _ in range(2):  # both commands do not fit into one response
            await here.client.send("s", "a", "wipe")
            await here.moot(f"doc repair s/a --back-to {good.position.index} --reason r")
        assert (await here.moot("doc replay s/a")).json["equal"]
        for key in ("a", "fork"):
            assert (await current_snapshot(here.client.admin, DocumentId("s", key))).state.count("🙂".encode()) == 32 * 262_000


async def test_a_bad_deployment_is_undone_for_many_documents_and_the_run_resumes(tmp_path):
    bad = BOOK.replace('"create")', '"create", version=2)').replace("    body: Text = field.public()\n", "")
    async with site(tmp_path) as here:
        client = here.client

        async def outcomes(words):
            done = await here.moot(f"space restore s --at {time} --reason r {words}")
            return {each["document"].removeprefix("s/"): each["outcome"] for each in done.json["documents"]}

        await here.live.deploy_bundle("s", from_source(BOOK).encode())
        for key in ("a1", "a2", "b", "gone", "idle"):
            await client.send("s", key, "type", {"text": key})
        time = await now()
        await consenting(client.admin, "DeploySpace", space="s", bundle=from_source(bad).encode())
        for key in ("a1", "a2", "b", "new"):
            await client.send("s", key, "write", {"page": "bad"})
        await client.send("s", "a1", "wipe")
        await client.delete("s", "gone")
        await consenting(client.admin, "RollbackSpace", space="s")

        expected = {"a1": "restored", "a2": "restored", "b": "restored", "idle": "unchanged", "new": "skipped"}
        assert await outcomes("--dry-run --log log") == expected
        assert await outcomes("--prefix a --log log") == {"a1": "restored", "a2": "restored"}
        await client.send("s", "a2", "write", {"page": "later"})
        with (tmp_path / "log").open("a") as log:
            log.write('{"document": "s/b", "outc')
        assert await outcomes("--log log") == {"b": "restored", "idle": "unchanged", "new": "skipped"}
        assert await outcomes("--log log") == {}
        gone = f"space restore s --at {time} --reason r --key gone"
        plan = (await here.moot(f"{gone} --dry-run")).json["plan"]
        assert plan["effects"] == [{"kind": "deleted", "text": "s/gone: a deleted document is created again"}]
        assert (await here.moot(f"{gone} --force", Exit.NO)).json["plan"] == plan
        assert await outcomes(f"--key gone --consent {plan['digest']}") == {"gone": "created"}
        for key in ("a1", "a2", "b", "gone"):
            view = (await client.read("s", key)).value
            assert (view["body"], view["pages"]) == (key, ["later"] if key == "a2" else [])
        restored = await current_snapshot(client.admin, DocumentId("s", "b"))
        assert msgspec.msgpack.decode(restored.state)["body"] == ["b", restored.position.index, []], "older edits are stale"
        assert len((await here.moot("doc show s/a1")).json["value"]["-alarms"]) == 1, "pending work is kept"

        (tmp_path / "book.py").write_text(BOOK.replace('"create")', '"create", version=3)') + STARS)
        checked = (await here.moot("space deploy s book.py --check", Exit.NO)).json
        (differences,) = [each["differences"] for each in checked["documents"] if each["document"] == "s/b"]
        assert all("stars" in each["where"] for each in differences), "the replayed restore is no difference"
        await here.moot("space deploy s book.py")
        await client.send("s", "a2", "star")
        assert await outcomes("--key a2") == {"a2": "restored"}
        view = (await client.read("s", "a2")).value
        assert (view["pages"], view["stars"]) == ([], 1), "a field that the old state lacks is kept"


@asynccontextmanager
async def wiped_book(folder, **settings):
    """A node in this process, a client, and the snapshot of a document from before it dropped its file."""
    async with (
        a_cluster(folder, placement="off", shard_count=1, **settings) as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        await client.admin("DeploySpace", space="s", bundle=from_source(BOOK).encode())
        await client.send("s", "a", "type", {"text": "a"})
        await client.send("s", "a", "show", {"cover": await client.upload("s", "a", FILM, "image/png")})
        yield node, client, await current_snapshot(client.admin, DocumentId("s", "a"))


@pytest.mark.parametrize("is_archived", [True, False])
async def test_a_dropped_file_comes_from_the_archive_or_the_dry_run_fails(tmp_path, monkeypatch, is_archived):
    monkeypatch.setattr("cluster.node.core.files.fetcher.PAUSE_MS", 500.0)
    archive, hash = tmp_path / "archive", sha256(FILM).hexdigest()
    archive.mkdir()
    async with wiped_book(tmp_path, archive=str(archive)) as (node, client, snapshot):
        files = node.core.files

        async def shipped():
            return files.store.find(hash).archived

        await until(shipped, "the file is archived")
        await client.send("s", "a", "wipe")
        files.store.erase(batch := Batch(), hash)  # as garbage collection does an hour later
        node.storage.engine.write(batch)
        if not is_archived:
            shutil.rmtree(next(archive.rglob(hash)))
            with pytest.raises(FileGone, match=hash):
                await Restorer(client.admin, "r", dry_run=True).replace(snapshot.source, snapshot)
            return
        await Restorer(client.admin, "r", dry_run=True).replace(snapshot.source, snapshot)
        await Restorer(client.admin, "r").replace(snapshot.source, snapshot)
        assert (await client.blob("s", "a", hash)).data == FILM
