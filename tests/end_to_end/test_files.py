"""Tests that large files can be uploaded while real nodes are killed, and that every node serves them."""

from __future__ import annotations

import asyncio
import hashlib
import json
import subprocess
import urllib.request
from functools import partial
from itertools import takewhile
from pathlib import Path
from urllib.error import HTTPError

import pytest
from rocksdict import AccessType, Rdict

from chaos.live.processes import LiveCluster, until
from cluster.foundation.session.client_events import Settings
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import LocalNode
from tests.cli import terminal
from tests.end_to_end.clusters import run_moot
from tests.router import javascript
from tests.router.javascript import NODE

PATIENT = Settings(operation_timeout_ms=30_000)
MIB = 1024 * 1024


def content(name: str, size: int) -> bytes:
    return hashlib.shake_128(name.encode()).digest(size)


def answer_to(asked: urllib.request.Request) -> tuple[int, bytes, str]:
    """Status, bytes and media type. A node that knows no leader at the moment is asked again."""

    def once() -> tuple[int, bytes, str]:
        try:
            with urllib.request.urlopen(asked, timeout=60) as answer:
                return answer.status, answer.read(), answer.headers["content-type"]
        except HTTPError as refused:
            with refused:
                return refused.code, refused.read(), ""

    return terminal.until(once, lambda answer: answer[0] != 503)


def part_of(node: LocalNode, hash: str, extent: str = "") -> tuple[int, bytes, str]:
    """What a browser of alice gets: status, bytes and media type."""
    headers = {"moot-principal": "alice@acme", **({"range": extent} if extent else {})}
    asked = urllib.request.Request(f"http://{node.address}/album/wall/-blob/{hash}", headers=headers)
    return answer_to(asked)


@pytest.mark.extended
async def test_files_are_uploaded_while_nodes_are_killed_and_every_node_shows_them(live: LiveCluster, tmp_path: Path) -> None:
    await live.deploy("album", example("album"))
    photo, film = content("photo", 5 * MIB), content("film", 20 * MIB)
    (tmp_path / "film.mp4").write_bytes(film)
    async with live.client(*live.nodes, principal="alice@acme", settings=PATIENT) as alice:
        wall = alice.document("album", "wall")
        await wall.send("write", {"text": "tea"})
        reached = {5 * MIB: asyncio.Event(), 12 * MIB: asyncio.Event()}

        def progress(sent_bytes: int, size: int) -> None:
            if sent_bytes in reached:
                reached[sent_bytes].set()

        async def kill_leaders() -> None:
            for event in reached.values():
                await event.wait()
                victim = await live.leader_of("album", "wall")
                await live.kill(victim)
                live.start_all()
                await live.healthy()

        killing = asyncio.create_task(kill_leaders())
        sent = await wall.upload(tmp_path / "film.mp4", on_progress=progress)
        await killing
        small = await wall.upload(photo, "image/jpeg")
        for each in (sent, small):
            assert (await wall.send("hang", {"picture": each})).value == each.hash
        assert (await wall.blob(sent)).data == film
    assert sent.hash == hashlib.sha256(film).hexdigest()
    for node in live.nodes:
        assert await asyncio.to_thread(part_of, node, small.hash) == (200, photo, "image/jpeg")
        wanted = f"bytes={7 * MIB - 5}-{15 * MIB + 2}"
        status, data, kind = await asyncio.to_thread(part_of, node, sent.hash, wanted)
        assert (status, kind) == (206, "video/mp4")
        assert data == film[7 * MIB - 5 : 15 * MIB + 3]


def stored_on(live: LiveCluster, node: LocalNode) -> set[str] | None:
    """The hashes of the large files on the disk of a running node. None if it has just replaced a file of its store."""
    path = str(live.local.data_path(node) / "store")
    try:
        database = Rdict(path, access_type=AccessType.read_only())
    except Exception as error:  # rocksdict has no other type
        if "No such file" not in str(error):
            raise
        return None
    try:
        whole = keys.file_whole("")
        found = database.get_column_family(Family.BUNDLES.value).keys(from_key=whole)
        return {key[len(whole) :].hex() for key in takewhile(lambda key: key.startswith(whole), found)}
    finally:
        database.close()


@pytest.mark.extended
async def test_files_are_deleted_from_all_disks_an_hour_after_their_last_reference(tmp_path: Path) -> None:
    """Here after ten seconds. What another document still names stays."""
    photo, film = content("photo", 5 * MIB), content("film", 20 * MIB)
    kept, gone = (hashlib.sha256(data).hexdigest() for data in (photo, film))
    async with LiveCluster(tmp_path / "cluster", 3, shards=1, settings={"uploads_kept_s": 10}) as live:
        await live.deploy("album", example("album"))
        async with live.client(*live.nodes, principal="alice@acme", settings=PATIENT) as alice:
            wall, door = alice.document("album", "wall"), alice.document("album", "door")
            for document, data in ((wall, photo), (wall, film), (door, photo)):
                await document.send("write", {"text": "tea"})
                await document.send("hang", {"picture": await document.upload(data, "video/mp4")})

            async def have(*hashes: str) -> bool:
                await asyncio.sleep(2)  # opening a store is dear, and nodes look at their files only every ten seconds
                return all([await asyncio.to_thread(stored_on, live, node) == {*hashes} for node in live.nodes])

            await until(partial(have, kept, gone), "every node has both files")
            await live.kill(await live.leader_of("album", "wall"))
            live.start_all()
            await live.healthy()
            for hash in (kept, gone):
                await wall.send("take_down", {"hash": hash})
            await until(partial(have, kept), "only what is named is left on the disks", 90)


async def test_a_browser_uploads_a_file_and_sends_the_returned_reference(live: LiveCluster) -> None:
    await live.deploy("album", example("album"))
    film = content("another", 3 * MIB)
    async with live.client(*live.nodes, principal="alice@acme", settings=PATIENT) as alice:
        wall = alice.document("album", "wall")
        await wall.send("write", {"text": "tea"})

        headers = {"moot-principal": "alice@acme", "content-type": "video/webm"}
        asked = urllib.request.Request(f"http://{live.nodes[0].address}/album/wall/-upload", film, headers)
        _, named, _ = await asyncio.to_thread(answer_to, asked)
        answer = await wall.send("hang", b'{"picture":%b}' % named)
        assert answer.value == hashlib.sha256(film).hexdigest()
        assert (await wall.blob(answer.value)).media_type == "video/webm"
    shown = await run_moot(live, "doc", "show", "album/wall", "--as", "alice@acme")
    assert answer.value in shown.out, "operators see which files a document has"


@pytest.mark.skipif(NODE is None, reason="Node.js runs the browser's client here, and is not installed")
async def test_a_page_uploads_a_file_in_chunks(live: LiveCluster) -> None:
    await live.deploy("album", example("album"))
    script, client = Path(javascript.__file__).with_name("uploaded_file.mjs"), javascript.STATIC / "moot" / "moot.js"
    process = await asyncio.create_subprocess_exec(
        *(str(NODE), "--experimental-websocket", "--no-warnings", str(script), client.as_uri()),
        f"http://{live.nodes[1].address}",
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    output, error = await asyncio.wait_for(process.communicate(), 60)
    assert process.returncode == 0, error.decode()
    told = json.loads(output)
    assert told["progress"] == [[0, 700_000], [262_144, 700_000], [524_288, 700_000], [700_000, 700_000]]
    assert (told["hash"], told["same"], told["type"]) == (True, True, "video/mp4")
    assert told["small"] == {"data": "dGVh", "media_type": "text/plain"}
