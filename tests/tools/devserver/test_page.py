"""Tests for the page of `moot dev` in a browser: its forms and live views."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.chaos.authored import club
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.projects import ERRANDS, PIXEL, ROOM
from tests.tools.devserver.serving import serving

GAME = Path(__file__).with_name("game.py")
NOTE = """from cluster import Command, Principal, anyone, field, on, read
from cluster.ai.chat_document import ChatDocument
from cluster.yjs.ydocument import YDocument


class Note(YDocument, ChatDocument, on_missing="create"):
    gate = anyone
    title: str = field.public("")

    @read.policy
    def may_chat(self, who: Principal) -> bool:
        return True

    @read.policy
    def may_read(self, who: Principal) -> bool:
        return True

    @on.message
    def rename(self, ctx: Command, title: str) -> None:
        self.title = title

    @on.message(allow=may_chat)
    def stop_reply(self, ctx: Command) -> None:
        self.title = "stopped"
"""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]


async def test_the_forms_of_the_page_answer_asks_set_arguments_and_send_files(tmp_path: Path) -> None:
    path = tmp_path / "errands.py"
    shutil.copy(ERRANDS, path)
    picture = tmp_path / "pixel.png"
    picture.write_bytes(PIXEL)
    async with (
        serving(path) as page,
        browsing(f"http://127.0.0.1:{page.port}/?as=alice&as=ben&as=eve", tmp_path) as tab,
    ):
        await tab.press(0, "Create the document")
        for text in ("tea", "teapot", "steam"):
            await tab.press(0, "say", text=text)
            await tab.until(f"viewer(1).querySelector('.view').innerText.includes('{text}')")
        await tab.until("viewer(2).querySelector('.view').innerText.includes('steam')")

        # arguments: typed, with their defaults, and each principal's own
        assert await tab.run("formOf(0, 'arguments of found').querySelector('[name=limit]').placeholder") == "2"
        assert await tab.run("formOf(0, 'arguments of lines').querySelector('[name=latest]').placeholder") == "2"
        await tab.run("type(0, 'arguments of found', { word: 'tea' })")
        await tab.until("viewer(0).querySelector('.view').innerText.includes('found')")
        assert not await tab.run("viewer(1).querySelector('.view').innerText.includes('found')")
        await tab.run("type(0, 'arguments of found', { limit: 'many' })")
        await tab.until("viewer(0).querySelector('.outcome').innerText.includes('INVALID_ARGUMENTS')")
        await tab.run("type(1, 'arguments of lines', { latest: '3' })")
        await tab.until("viewer(1).querySelectorAll('.view tbody tr').length === 3")
        assert await tab.run("viewer(0).querySelectorAll('.view tbody tr').length") == 2

        # an ask: shown to whom it is addressed, and answered by a form of its type
        await tab.press(0, "offer", to="ben@local", what="milk")
        await tab.until("viewer(1).querySelector('.asks').checkVisibility()")
        assert not await tab.run("viewer(0).querySelector('.asks').checkVisibility()")
        assert "milk" in await tab.run("viewer(1).querySelector('.asks').innerText")
        await tab.press(1, "answer settled", price="7", note="", when="1")
        await tab.until("!viewer(1).querySelector('.asks').checkVisibility()")
        await tab.until("viewer(1).querySelector('.outcome').innerText.includes('later')")
        await tab.until("viewer(0).querySelector('.view').innerText.includes('7')")

        # a file: chosen, sent, and shown to both
        await tab.choose('form[aria-label="hang"] input[type=file]', picture)
        await tab.until("formOf(0, 'hang').querySelector('input').files.length === 1")
        await tab.press(0, "hang")
        await tab.until("viewer(1).querySelector('.view img') !== null")
        await tab.until(
            "viewer(1).querySelector('.view img').complete && viewer(1).querySelector('.view img').naturalWidth === 1"
        )
        assert tab.complaints == []


@pytest.mark.extended
async def test_a_denied_user_joins_through_the_form_for_claims(tmp_path: Path) -> None:
    path = shutil.copy(club.__file__, tmp_path / "club.py")
    async with (
        serving(path) as page,
        browsing(f"http://127.0.0.1:{page.port}/?as=ann@test&as=bob&space=clubs", tmp_path) as tab,
    ):
        await tab.press(0, "Create the document")
        await tab.until("formOf(1, 'identify') && !formOf(1, 'Create the document')")
        await tab.press(1, "identify", email="bob@example.com", groups="players")
        await tab.until("viewer(1).querySelector('.view').innerText.includes('bob@local')")


async def test_the_page_shows_each_document_type_of_a_file_with_its_errors_events_and_own_page(tmp_path: Path) -> None:
    path = tmp_path / "game.py"
    shutil.copy(GAME, path)
    async with (
        serving(path) as page,
        browsing(f"http://127.0.0.1:{page.port}/?as=alice&as=ben@acme&space=table", tmp_path) as tab,
    ):
        assert await tab.until("space.selectedOptions[0]?.text") == "Table"
        await tab.press(0, "Create the document")
        for viewer, outcome in ((0, "returned 1"), (1, "returned 2"), (0, "Full")):
            await tab.press(viewer, "sit")
            await tab.until(f"viewer({viewer}).querySelector('.outcome').innerText.includes('{outcome}')")
        await tab.until("viewer(0).querySelector('.events').innerText.includes('ben@acme')")
        await tab.until("log.rows[0].innerText.includes('Full')")

        await tab.run("space.value = 'lobby'; space.dispatchEvent(new Event('change'))")
        await tab.press(0, "enter", name="")
        assert "game.py, line 27, in enter" in await tab.until("viewer(0).querySelector('.outcome pre')?.innerText")
        assert await tab.run("location.search") == "?as=alice&as=ben%40acme&space=lobby"
        own = await tab.another(await tab.run("viewer(1).querySelector('.own').href"))
        assert await own.until("document.querySelector('h1')?.innerText") == "For ben@acme"

        # a save removes a view that somebody looks at with arguments
        await tab.press(0, "enter", name="Eve")
        await tab.run("type(0, 'arguments of starting', { letter: 'E' })")
        await tab.until("viewer(0).querySelector('.view').innerText.includes('starting')")
        path.write_text(GAME.read_text().replace("def starting(", "def beginning("))
        await tab.until("viewer(0).querySelector('.looking').innerText.includes('beginning')")
        await tab.press(1, "enter", name="Mallory")
        await tab.until("viewer(0).querySelector('.view').innerText.includes('Mallory')")
        assert tab.complaints == []


async def test_the_form_of_a_constructor_comes_before_a_document_that_its_first_use_would_create(tmp_path: Path) -> None:
    (tmp_path / "room.py").write_text(ROOM)
    async with (
        serving(tmp_path / "room.py") as page,
        browsing(f"http://127.0.0.1:{page.port}/?as=alice&as=ben", tmp_path) as tab,
    ):
        for size in ("5", "7"):
            await tab.press(1, "Create the document", size=size)
            for viewer in (0, 1):
                await tab.until(f"viewer({viewer}).querySelector('.view dd')?.innerText === '{size}'")
            await tab.run("window.confirm = () => true; restart.click()")
            await tab.until("formOf(0, 'Create the document') !== null")

        # Another tab starts over, while the browser delays this one's polls.
        await tab.press(1, "Create the document", size="9")
        await tab.until("viewer(0).querySelector('.view dd')?.innerText === '9'")
        await tab.run("{ const real = setTimeout; setTimeout = (run, ms) => ms === 250 ? (window.poll = run) : real(run, ms) }")
        await tab.until("window.poll !== undefined")
        await page.post("/api/restart", {})
        await tab.until("viewer(0).querySelector('.view dd')?.innerText !== '9'")
        assert not (await page.get("/api/news?key=main")).json["exists"]
        await tab.until("poll() ?? formOf(0, 'Create the document') !== null")
        assert tab.complaints == []


async def test_inherited_members_are_collapsed_until_their_base_is_opened(tmp_path: Path) -> None:
    path = tmp_path / "note.py"
    path.write_text(NOTE)
    shown = "[...viewer(0).querySelectorAll('dt, button, code')].filter((e) => e.checkVisibility()).map((e) => e.textContent)"
    async with serving(path) as page, browsing(f"http://127.0.0.1:{page.port}/", tmp_path) as tab:
        await tab.until("formOf(0, 'rename') !== null")
        assert await tab.run(shown) == ["title", "rename", "stop_reply", "YDocument", "ChatDocument"]
        await tab.run("viewer(0).querySelector('summary').click()")
        await tab.press(1, "rename", title="Plans")
        await tab.until("viewer(0).querySelector('.view').innerText.includes('Plans')")
        assert {"updates", "compact", "append_reply"}.intersection(await tab.run(shown)) == {"updates", "compact"}
        assert tab.complaints == []
