"""Tests that `moot dev` accepts and serves files larger than 256 KiB, as a cluster does."""

from __future__ import annotations

import asyncio
import hashlib
import json
import shutil
from pathlib import Path

import pytest

from cluster.examples import album
from tests.router import javascript
from tests.router.javascript import NODE
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.projects import ERRANDS, PIXEL
from tests.tools.devserver.serving import serving

pytestmark = pytest.mark.slow

FILM = hashlib.shake_128(b"film").digest(5 * 1024 * 1024)


async def test_a_program_posts_a_film_and_reads_a_range_of_it() -> None:
    async with serving(Path(album.__file__)) as page:
        assert (await page.send("alice", "write", text="tea")).status == 200
        form = await page.post("/album/main/-upload?as=alice", b"--x--", content_type="multipart/form-data; boundary=x")
        assert (form.status, "not a form" in form.json["error"]["message"]) == (400, True)
        named = await page.post("/album/main/-upload?as=alice", FILM, content_type="video/mp4")
        assert named.status == 200, named.body
        hung = await page.send("alice", "hang", picture=named.json)
        assert hung.json["answer"] == hashlib.sha256(FILM).hexdigest()
        path = f"/album/main/-blob/{hung.json['answer']}?as=alice"
        part = await page.get(path, range="bytes=300000-900000")
        assert (part.status, part.headers["content-type"], part.body) == (206, "video/mp4", FILM[300_000:900_001])
        assert (await page.get(path)).body == FILM
        shown = await page.get(f"/api/blob?as=alice&key=main&hash={hung.json['answer']}")
        assert shown.body == FILM


@pytest.mark.skipif(NODE is None, reason="Node.js runs the browser's client here, and is not installed")
async def test_a_page_uploads_a_film_over_its_session() -> None:
    script = Path(javascript.__file__).with_name("uploaded_file.mjs")
    client = javascript.STATIC / "moot" / "moot.js"
    async with serving(Path(album.__file__)) as page:
        process = await asyncio.create_subprocess_exec(
            *(str(NODE), "--experimental-websocket", "--no-warnings", str(script), client.as_uri()),
            f"http://127.0.0.1:{page.port}",
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        output, error = await asyncio.wait_for(process.communicate(), 60)
    assert process.returncode == 0, error.decode()
    told = json.loads(output)
    assert (told["hash"], told["same"], told["type"]) == (True, True, "video/mp4")


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
async def test_a_form_sends_a_large_picture_and_every_viewer_sees_it(tmp_path: Path) -> None:
    path = tmp_path / "errands.py"
    shutil.copy(ERRANDS, path)
    picture = tmp_path / "large.png"
    picture.write_bytes(PIXEL + bytes(3 * 1024 * 1024))
    async with serving(path) as page, browsing(f"http://127.0.0.1:{page.port}/?as=alice&as=ben", tmp_path) as tab:
        await tab.press(0, "Create the document")
        await tab.until("formOf(0, 'hang') !== null")
        await tab.choose('form[aria-label="hang"] input[type=file]', picture)
        await tab.until("formOf(0, 'hang').querySelector('input').files.length === 1")
        await tab.press(0, "hang")
        await tab.until("viewer(1).querySelector('.view img') !== null")
        await tab.until("viewer(1).querySelector('.view img').naturalWidth === 1")
        assert tab.complaints == []
