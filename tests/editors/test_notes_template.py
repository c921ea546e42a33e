"""Tests for the notes template in Chromium: from `moot new` to a shared note, with a mock model on loopback."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.local.routers import wait_for_router
from tests.cli.project.npm import vite_in
from tests.cli.project.pages import wait_for_page
from tests.cli.terminal import called, environment, moot, until
from tests.documents.typescript.project import needs_node
from tests.editors.mock_model import ModelCall, model_variables
from tests.editors.notes_page import (
    CARET,
    COPIES,
    EDITOR,
    FINDS_NOTHING,
    IS_REPLYING,
    LINES,
    LISTED,
    REPLY,
    STATUS,
    TITLE,
    ask,
    new_note,
    notes_project,
    reload,
    search,
    shared_link,
    type_title,
)
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.gestures import ASKS_BEFORE_CLOSING, FITS_THE_SCREEN, PHONE, click, resize, set_offline

pytestmark = [pytest.mark.extended, needs_node, pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")]


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return notes_project(tmp_path_factory.mktemp("notes"))


@pytest.fixture
def local(tmp_path: Path) -> Iterator[LocalCluster]:
    local = LocalCluster.create(tmp_path / "cluster", 3, shards=1, http=True, secure=True, tied=True)
    try:
        local.scale_routers(1)
        for server in local.servers:
            local.start(server)
        until(lambda: called("status", cwd=tmp_path, MOOT_CLUSTER=str(local.folder)), lambda done: done.code == 0)
        asyncio.run(wait_for_router(local, local.routers[0], 60))
        yield local
    finally:
        local.kill_all()


@pytest.fixture
def url(project: Path, local: LocalCluster) -> str:
    """The address of the deployed project at the router."""
    variables = {"MOOT_CLUSTER": str(local.folder), "MOOT": str(project.with_name("moot"))}
    done = called("deploy", "--host", "notes.localhost", "--json", cwd=project, **variables)
    assert done.code == 0, done.out + done.err
    (url,) = done.json["urls"]
    assert urlsplit(url).port == local.routers[0].http_port
    assert called("authority", "add", "service", "--cluster", cwd=project, **variables).code == 0
    wait_for_page(url)
    return url


class Model:
    """An OpenAI-compatible server that counts aloud until `finished` is set."""

    def __init__(self) -> None:
        self.requests: list[Any] = []
        self.words: list[str] = []
        self.finished = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            call = await ModelCall.accept(reader, writer)
            self.requests.append(call.request)
            call.begin()
            while not self.finished.is_set() and not writer.is_closing():
                self.words.append(f"w{len(self.words)} ")
                call.say(self.words[-1])
                await asyncio.sleep(0.25)
            call.finish()
        finally:
            writer.close()

    async def reaches(self, *tabs: Tab) -> None:
        """Wait until the tabs show a word that has not been generated yet."""
        word = f"w{len(self.words)} "
        for tab in tabs:
            await tab.until(f"{REPLY}.includes('{word}') && {IS_REPLYING}")


@asynccontextmanager
async def assistant(project: Path, local: LocalCluster) -> AsyncIterator[Model]:
    """Run the project's workers against a mock model."""
    model = Model()
    async with await asyncio.start_server(model.serve, "127.0.0.1", 0) as server:
        variables = environment(MOOT_CLUSTER=str(local.folder), **model_variables(server))
        worker = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "cluster", "worker", ".", cwd=project, env=variables
        )
        try:
            yield model
        finally:
            model.finished.set()
            with suppress(ProcessLookupError):
                worker.kill()
            await worker.wait()


class Typist:
    """A user who types numbered words at the end of one paragraph."""

    def __init__(self, tab: Tab, paragraph: int) -> None:
        self.tab, self.paragraph, self.typed = tab, paragraph, ""

    async def focus(self) -> None:
        end = f"{EDITOR}.$doc.children[{self.paragraph}].to - 1"
        await self.tab.until(f"{LINES}.includes('|') && {EDITOR}.commands.focus({end})")
        await self.tab.until(f"{EDITOR}.isFocused")

    async def type_word(self) -> None:
        for character in f"{'ab'[self.paragraph]}{len(self.typed)},":
            await self.tab.call("Input.insertText", text=character)
            self.typed += character
            await asyncio.sleep(0.1)

    async def type_during(self, event: asyncio.Future[None]) -> None:
        while not event.done():
            await self.type_word()
        await event
        await self.type_word()


async def test_typing_and_a_reply_survive_a_killed_leader_and_a_reload(
    project: Path, local: LocalCluster, url: str, tmp_path: Path
) -> None:
    async with assistant(project, local) as model, browsing(url, tmp_path / "ann", ready="true") as first:
        await new_note(first, "<p>Ann:</p><p>Ben:</p>")
        link = await shared_link(first, "Share to edit")
        where = partial(moot, "where", f"my_notes{urlsplit(link).path}", "--json", cwd=project, MOOT_CLUSTER=str(local.folder))
        async with browsing(link, tmp_path / "ben", ready=f"{EDITOR}.isEditable") as second:
            await ask(first, "Count, please")
            ann, ben = Typist(first, 0), Typist(second, 1)
            for typist in (ann, ben):
                await typist.focus()
            await model.reaches(first, second)

            async def kill_leader() -> None:
                assert local.kill(local.find((await asyncio.to_thread(where)).json["leader"]))

            killed = asyncio.ensure_future(kill_leader())
            await asyncio.gather(ann.type_during(killed), ben.type_during(killed))
            await model.reaches(first, second)

            reloaded = asyncio.ensure_future(reload(first))  # by the user who asked
            await ben.type_during(reloaded)
            await ann.focus()
            await asyncio.gather(ann.type_word(), ben.type_word())
            await model.reaches(first, second)

            model.finished.set()
            for tab in (first, second):
                await tab.until(f"!({IS_REPLYING}) && {STATUS} === 'Saved'")
                assert await tab.run(REPLY) == "".join(model.words)
            text = f"Ann:{ann.typed}|Ben:{ben.typed}"
            for tab in (first, second):
                await tab.until(f"{LINES}.length >= {len(text)} && {CARET}")
                assert await tab.run(LINES) == text
                assert tab.complaints == []
            await search(second, "ann cake", finds=False)
            await search(second, "BÉN an", finds=True)
    (request,) = model.requests
    instructions, question = request["messages"]
    assert "Ann:\nBen:" in instructions["content"]
    assert question == {"role": "user", "content": "Count, please"}


async def until_copies(tab: Tab, count: int) -> None:
    """Wait until the browser has this many copies of notes."""
    await tab.run(f"(async () => {{ while ((await {COPIES}).length !== {count}); }})()")


async def test_offline_edits_outlive_their_tab_but_not_the_users_access(
    project: Path, local: LocalCluster, url: str, tmp_path: Path
) -> None:
    async with assistant(project, local), browsing(url, tmp_path / "ann", ready="true") as ann:
        await new_note(ann, "<p>Bring tea</p>")
        link = await shared_link(ann, "Share to edit")
        async with browsing(link, tmp_path / "ben", ready=f"{EDITOR}.isEditable") as closed:
            await closed.until(f"{LINES} === 'Bring tea'")
            await until_copies(closed, 1)
            await closed.run(f"WebSocket.prototype.send = () => {{}}; {EDITOR}.commands.insertContentAt(10, ' and cake')")
            await closed.until(f"{STATUS} !== 'Saved'")
            ben = await closed.another("about:blank")
            await closed.call(
                "Target.closeTarget", targetId=(await closed.call("Target.getTargetInfo"))["targetInfo"]["targetId"]
            )
            assert await ann.run(LINES) == "Bring tea"
            await ben.call("Page.navigate", url=link.partition("#")[0])
            await ann.until(f"{LINES} === 'Bring tea and cake'")

            await ann.run("window.confirm = () => true")
            await search(ben, "coffee", finds=False)
            await search(ben, "tea ca", finds=True)
            await click(ann, "Remove")
            await ben.until(FINDS_NOTHING)
            await ben.until("document.querySelector('.notice').textContent.includes('Ask for a link')")
            await until_copies(ben, 0)
            await ben.call("Page.navigate", url=link)
            await ben.until("document.querySelector('.notice').textContent.includes('not valid')")
            assert ben.complaints == []

        await ann.run(f"{EDITOR}.commands.insertContent('tea '.repeat(20_000))")
        arguments = ("doc", "read", f"my_notes{urlsplit(link).path}", "--as", "compactor@service", "--json")
        read = partial(moot, *arguments, cwd=project, MOOT_CLUSTER=str(local.folder))
        await asyncio.to_thread(until, read, lambda done: done.json["view"]["through"] > 0)

        await until_copies(ann, 1)
        await ann.run("localStorage.clear(); sessionStorage.clear()")  # the next visitor is another guest
        await ann.call("Page.reload")
        await ann.until("document.querySelector('.notice').textContent.includes('Ask for a link')")
        await until_copies(ann, 0)
        assert ann.complaints == []


async def test_the_page_says_what_is_saved_and_loses_no_input(url: str, tmp_path: Path) -> None:
    async with browsing(url, tmp_path / "ann", ready=f"{STATUS} === 'Saved'") as ann:
        await double_click_new_note(ann)
        link = await shared_link(ann, "Share to edit")
        async with browsing(link, tmp_path / "ben", ready=f"{EDITOR}.isEditable") as ben:
            await rename_and_reload(ann)
            await rename_at_once(ann, ben)
            await rename_offline_and_close(ann, ben, link.partition("#")[0])
        await invite_guests(ann, link)
        await list_many_notes_on_a_phone(ann)
        assert ann.complaints == []


async def double_click_new_note(tab: Tab) -> None:
    """Both clicks come before the response. Then the second click of a slower user reaches the next page."""
    button = "document.querySelector('nav button')"
    await tab.run(f"{button}.click(); {button}.click()")
    await tab.until(f"{EDITOR}.isEditable && {LISTED} > 0")
    await tab.run(f"{button}.dispatchEvent(new MouseEvent('click', {{ bubbles: true, detail: 2 }}))")
    await reload(tab)
    assert await tab.until(LISTED) == 1


async def rename_and_reload(tab: Tab) -> None:
    await type_title(tab, "x" * 101)
    await tab.until(f"{STATUS} === 'Not saved: A title can have at most 100 characters.'")
    assert await tab.run(f"[{TITLE}.value, {ASKS_BEFORE_CLOSING}]") == ["x" * 101, True]
    await type_title(tab, "Tea and ")
    await tab.until(f"!({ASKS_BEFORE_CLOSING})")
    await reload(tab)
    assert await tab.run(f"{TITLE}.value") == "Tea and "


async def rename_at_once(ann: Tab, ben: Tab) -> None:
    await type_title(ann, "Picnic")
    await ben.until(f"{TITLE}.value === 'Picnic'")
    await type_title(ben, "Dinner")
    await ann.until(f"{STATUS} === 'Unsaved changes' && document.querySelector('.choice').textContent.includes('Dinner')")
    assert await ann.run(f"{TITLE}.value") == "Picnic"
    await click(ann, "Save mine")
    await click(ben, "Discard mine")
    for tab in (ann, ben):
        await tab.until(f"{STATUS} === 'Saved' && {TITLE}.value === 'Picnic'")


async def rename_offline_and_close(ann: Tab, closed: Tab, address: str) -> None:
    await set_offline(closed, True)
    await type_title(closed, "Breakfast")
    await closed.until(f"{STATUS} === 'Offline (unsaved changes)' && {ASKS_BEFORE_CLOSING}")
    ben = await closed.another("about:blank")
    await closed.call("Target.closeTarget", targetId=(await closed.call("Target.getTargetInfo"))["targetInfo"]["targetId"])
    await ann.run(f"{TITLE}.blur()")
    assert await ann.run(f"{TITLE}.value") == "Picnic"
    await ben.call("Page.navigate", url=address)
    await ann.until(f"{TITLE}.value === 'Breakfast'")


async def invite_guests(tab: Tab, link: str) -> None:
    """There are more of them than pairs of a color and an animal."""
    await tab.run(f"""(async () => {{
      const {{ connect }} = await import("/-/moot.js");
      for (let number = 0; number < 70; number++) {{
        const guest = connect({{ token: () => `guest:${{String(number).padStart(64, "a")}}` }});
        await guest.document(`my_notes${{location.pathname}}`).send("join", {{ code: "{urlsplit(link).fragment}" }});
        guest.close();
      }}
    }})()""")
    await tab.until("document.querySelectorAll('details p').length === 71")
    names = await tab.run("[...document.querySelectorAll('details p')].map((row) => row.textContent.split(',')[0])")
    assert len(set(names)) == 71


async def list_many_notes_on_a_phone(tab: Tab) -> None:
    await tab.run("""import("/-/moot.js").then(({ connect }) => {
      const client = connect({ guest: true });
      const create = (_, key) => client.document(`my_notes/${key}`).create({ links: { editor: "e", reader: "r" } });
      return Promise.all(Array.from({ length: 108 }, create));
    })""")
    await resize(tab, PHONE)
    assert await tab.run("document.querySelector('.tiptap').getBoundingClientRect().top < innerHeight")
    await type_title(tab, "W" * 100)
    await tab.until(f"{TITLE}.scrollHeight <= {TITLE}.clientHeight + 5 && {FITS_THE_SCREEN}")
    await tab.until(f"!({ASKS_BEFORE_CLOSING})")
    await tab.run("document.querySelector('h1 a').click()")
    await tab.until("location.pathname === '/'")
    await click(tab, "More notes")
    await tab.until(f"{LISTED} === 109 && document.querySelector('nav').checkVisibility() && {FITS_THE_SCREEN}")


@pytest.fixture
def dev_url(project: Path) -> Iterator[str]:
    """The address of the project in `npm run dev`."""
    with vite_in(project, OPENAI_MODEL="") as url:
        yield url


async def test_a_reader_follows_a_note_and_the_stand_in_during_development(dev_url: str, tmp_path: Path) -> None:
    async with browsing(dev_url, tmp_path / "ann", ready="true") as ann:
        await new_note(ann, "<p>Bring tea</p>")
        reading, editing = [await shared_link(ann, f"Share to {access}") for access in ("read", "edit")]
        async with browsing(reading.partition("#")[0], tmp_path / "ben", ready="true") as ben:
            await ben.until("document.querySelector('.notice').textContent.includes('Ask for a link')")
            await ben.call("Page.navigate", url=reading)
            await ben.until(f"{LINES} === 'Bring tea' && {TITLE}.readOnly && !{EDITOR}.isEditable")

            await type_title(ann, "Picnic")
            await ben.until("document.querySelector('nav [aria-current=page]').textContent.includes('Picnic')")
            await ask(ann, "What is this?")
            await ben.until(f"{REPLY}.includes('2 words, and begins with “Bring tea”')")

            await ben.call("Page.navigate", url=editing)
            await ben.until(
                f"{LINES} === 'Bring tea' && {EDITOR}.isEditable && {EDITOR}.commands.insertContentAt(10, ' and cake')"
            )
            await ann.until(f"{LINES} === 'Bring tea and cake'")

            await ann.run("window.confirm = () => true")
            await click(ann, "Delete")
            await ben.until("document.querySelector('.notice').textContent.includes('does not exist')")
            assert ann.complaints + ben.complaints == []
