"""Tests for live pages in a browser, using the example in docs/authoring/browser.md as a newcomer would type it."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.tools.projects.scaffold import Template, project_files
from tests.foreign import packages
from tests.project.code_blocks import ROOT, blocks
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.gestures import ASKS_BEFORE_CLOSING, FITS_THE_SCREEN, PHONE, click, resize, set_offline
from tests.tools.devserver.live_pages import COUNT, NOTES, address, clicks
from tests.tools.devserver.serving import Page, serving

STARS = """(async () => {
  let given = 1000;
  const wrong = [];
  const star = (by) => notes.send("star", { by }, { optimistic: (view) => ({ ...view, stars: view.stars + by }) });
  const stop = notes.subscribe((view) => view.stars === given || wrong.push([view.stars, given]));
  for (let round = 0; round < 20; round++) {
    given += 2;
    const sent = [star(1), star(1)];
    if (notes.view.stars !== given) wrong.push("late");
    await sent[round % 2];
  }
  stop();
  const refused = star(-5);
  if (notes.view.stars !== given - 5) wrong.push("late");
  const { name } = await refused.catch((error) => error);
  return { wrong, stars: notes.view.stars, refused: name };
})()"""
VISITORS = ROOT / "cluster" / "examples" / "visitors"
STATUS = "document.querySelector('[role=status]').textContent"
MARKET = ROOT / "cluster" / "examples" / "market.py"
PAGE = """
    @read.http("/")
    def page(self) -> Response:
        return Response('<pre></pre><script type="module" src="static/page.js"></script>', media_type="text/html")
"""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; these tests are about a page in a browser"),
]


async def test_pages_are_live_in_two_windows(tmp_path: Path) -> None:
    """The example of the manual, the visitors' book, and a note that two people write: one browser for all."""
    async with (
        serving(clicks(tmp_path)) as first,
        serving(VISITORS) as second,
        serving(NOTES) as third,
        browsing(address(first, "ann"), tmp_path, ready=f"{COUNT} === '0'") as ann,
    ):
        ben = await ann.another(address(first, "ben"))
        await _click(first, ann, ben)
        for tab, who in ((ann, "ann"), (ben, "ben")):
            await tab.call("Page.navigate", url=address(second, who))
        await _sign(ann, ben)
        for tab, who in ((ann, "ann"), (ben, "ben")):
            await tab.call("Page.navigate", url=address(third, who))
        await _write_together(ann, ben)
        assert ann.complaints + ben.complaints == []


async def _click(server: Page, ann: Tab, ben: Tab) -> None:
    await ben.until(f"{COUNT} === '0'")
    await ben.run("document.querySelector('button').click()")
    for tab in (ann, ben):
        await tab.until(f"{COUNT} === '1'")
        # What needs files later may find the page's node dead
        await tab.until("performance.getEntriesByType('resource').some(({ name }) => name.endsWith('/-/files.js'))")

    # `Start over` makes another node, where the document is new: pages forget what they have seen
    await server.post("/api/restart", {})
    for tab in (ann, ben):
        await tab.until(f"{COUNT} === '0'")


async def _submit_twice(tab: Tab, selector: str, text: str) -> None:
    """Enter the value of the expression `text` into a field, which becomes the page's `box`, and double-click to submit it."""
    await tab.run(f"box = document.querySelector('{selector}'); box.value = {text}; box.dispatchEvent(new Event('input'))")
    await tab.run("box.form.requestSubmit(); box.form.requestSubmit()")


async def _sign(ann: Tab, ben: Tab) -> None:
    for tab in (ann, ben):
        await tab.until("document.querySelector('#count')")
    await _submit_twice(ann, "textarea", "' '")
    await ann.until(f"{STATUS}.startsWith('Not saved: ') && box.value === ' '")
    await _submit_twice(ann, "textarea", "'<tea>'")
    await ann.until(f"{STATUS} === 'Saved' && box.value === ''")
    assert await ben.until("document.querySelector('#entries li p')?.textContent") == "<tea>"
    sign = "fetch('sign', { method: 'POST', body: new URLSearchParams({ text: 'x' }) })"
    await ben.run(f"Promise.all(Array.from({{ length: 50 }}, () => {sign}))")
    for button, seen in (("#older", "<tea>"), ("#newer", "x" * 50)):
        await ben.until(f"document.querySelector('{button}').hidden === false")
        await ben.run(f"document.querySelector('{button}').click()")
        await ben.until(
            f"[...document.querySelectorAll('#entries li p')].map((entry) => entry.textContent).join('') === '{seen}'"
        )


async def _write_together(ann: Tab, ben: Tab) -> None:
    """Others' changes while somebody types, composes and takes back; cursors, events and files."""
    for tab in (ann, ben):
        await tab.until("window.area?.readOnly === false")
        await tab.run("area.focus()")

    async def both_show(text: str) -> None:
        for tab in (ann, ben):
            await tab.until(f"area.value === {json.dumps(text)}")

    await ann.call("Input.insertText", text="tea 😀")
    await both_show("tea 😀")
    await ben.run("area.setSelectionRange(4, 6)")
    await ben.call("Input.insertText", text="😁")  # half of it is the same, for JavaScript
    await both_show("tea 😁")

    await ann.run("area.setSelectionRange(6, 6)")
    await ann.call("Input.imeSetComposition", text="に", selectionStart=1, selectionEnd=1)
    await ben.run("area.setSelectionRange(0, 0)")
    await ben.call("Input.insertText", text="hot ")
    await ann.until("notes.view.body.startsWith('hot')")
    assert await ann.run("area.value") == "tea 😁に", "nothing changes under an input method"
    await ann.call("Input.insertText", text="日本")
    await both_show("hot tea 😁日本")
    undo = "area.dispatchEvent(new KeyboardEvent('keydown', { key: 'z', ctrlKey: true, cancelable: true }))"
    await ann.run(undo)
    await both_show("hot tea 😁")
    await ann.run(undo)
    await both_show("hot 😁")

    await ben.run("text.splice(0, 4, 'a\\r\\n')")
    await both_show("a\n😁")
    await ann.run("area.setSelectionRange(4, 4)")
    await ann.call("Input.insertText", text="!")
    await both_show("a\n😁!")
    assert await ben.until("text.settled().then(() => notes.view.body)") == "a\r\n😁!"
    await ben.run("text.splice(1, 2, '')")
    await both_show("a😁!")

    # The text of a row, which the page sees through a window.
    card = await ann.run("notes.send('add_card')")
    options = json.dumps({"channel": "edit_card", "parameters": {"card": card}})
    for tab in (ann, ben):
        await tab.run(f"window.card = notes.text(['cards', 'rows', '{card}', 'body'], {options})")
        await tab.until("card.text === ''")
    # Concurrent insertions at one position are ordered by arrival, so each author gets one side of a separator.
    await ann.run("card.splice(0, 0, '|')")
    await ben.until("card.text === '|'")
    await asyncio.gather(
        ann.run("for (const letter of 'a'.repeat(300)) card.splice(card.text.length, 0, letter)"),
        ben.run("for (const letter of 'b'.repeat(300)) card.splice(0, 0, letter)"),
    )
    for tab in (ann, ben):
        await tab.until("card.text === 'b'.repeat(300) + '|' + 'a'.repeat(300)")
        await tab.run("card.settled()")

    # Own stars are there at once, never twice, and go when they are refused.
    await ben.run("notes.send('star', { by: 1000 })")
    await ann.until("notes.view.stars === 1000")
    assert await ann.run(STARS) == {"wrong": [], "stars": 1040, "refused": "TooLittle"}

    await ann.run("notes.present({ at: 3 })")
    assert await ben.until("Object.values(notes.view.cursors)[0]?.at") == 3
    assert await ben.run("Object.keys(notes.view.cursors)[0]") == await ann.run("notes.connection")
    await ben.run("notes.send('ring')")
    assert await ann.until("window.rang") == "ben@local"
    await ann.run("newBlob(new Blob(['bytes'], { type: 'text/plain' })).then((picture) => notes.send('hang', { picture }))")
    await ben.until("notes.view.picture")
    assert await ben.run("notes.blob(notes.view.picture).then(async (file) => [file.type, await file.text()])") == [
        "text/plain",
        "bytes",
    ]
    # what is refused is not typed on
    bind = "import('/-/moot.js').then(({ bindText }) => bindText(area, (bad = notes.text('body', { channel: 'ring' }))))"
    await ann.run(f"{bind}.then(() => area.setRangeText('?') ?? area.dispatchEvent(new Event('input')))")
    await ann.until(f"area.readOnly && {ASKS_BEFORE_CLOSING}")
    await ann.run("bad.close()")

    await ann.call("Page.close")
    await ben.until("Object.keys(notes.view.cursors).length === 0")


def _web_template(folder: Path) -> Path:
    """The package of `moot new --template web`. Its page is only stripped of its types, because Vite is costly to install."""
    packages.install()
    files = project_files("shopping", Template.WEB)
    static = folder / "shopping" / "static"
    static.mkdir(parents=True)
    (static.parent / "__init__.py").write_bytes(files["shopping/__init__.py"])
    (static / "index.html").write_bytes(files["web/index.html"].replace(b'"./', b'"static/').replace(b"main.ts", b"main.js"))
    (static / "style.css").write_bytes(files["web/style.css"])
    strip = "console.log(require('typescript').transpile(fs.readFileSync(0, 'utf8'), { target: 'esnext' }))"
    script = subprocess.check_output(["node", "--eval", strip], input=files["web/main.ts"], cwd=packages.MODULES, timeout=60)
    (static / "main.js").write_bytes(script.replace(b"moot-client", b"/-/moot.js"))
    return static.parent


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed; this test compiles a page")
async def test_the_web_template_keeps_an_item_until_the_document_has_it(tmp_path: Path) -> None:
    items = "[...document.querySelectorAll('li')].map((item) => item.textContent).join()"
    async with (
        serving(await asyncio.to_thread(_web_template, tmp_path)) as server,
        browsing(address(server, "").partition("?")[0], tmp_path, ready=f"{STATUS} === 'Login needed'") as ann,
    ):
        assert await ann.run("document.querySelector('input').disabled")
        await ann.run("window.prompt = () => 'ann'")
        await click(ann, "Log in")
        await ann.until(f"{STATUS} === 'Saved' && !document.querySelector('input').disabled")

        await _submit_twice(ann, "input", "'x'.repeat(1_200_000)")
        await ann.until(f"{STATUS}.startsWith('Not saved: payload exceeds') && box.value.length === 1_200_000")

        await set_offline(ann, True)
        await _submit_twice(ann, "input", "'t'.repeat(300)")
        await ann.until(f"{STATUS} === 'Offline (unsaved changes)' && box.value.length === 300 && {ASKS_BEFORE_CLOSING}")
        await set_offline(ann, False)
        await ann.until(f"{STATUS} === 'Saved' && box.value === '' && {items}")

        await resize(ann, PHONE)
        assert await ann.run(f"[{items}, {FITS_THE_SCREEN}, {ASKS_BEFORE_CLOSING}]") == ["t" * 300, True, False]
        assert ann.complaints == []


async def test_a_page_follows_an_index(tmp_path: Path) -> None:
    """The example of docs/authoring/queries.md."""
    (example,) = blocks(ROOT / "docs" / "authoring" / "queries.md", "javascript")
    static = tmp_path / "auctions" / "static"
    static.mkdir(parents=True)
    market = MARKET.read_text()
    for before, after in (
        ("Record, Refused", "Record, Refused, Response"),
        ('space="auctions"', 'space="auctions", on_missing="create"'),
        ("title: str, minutes", 'title: str = "main", minutes'),
        ("\n    @read.export", f"{PAGE}\n    @read.export"),
    ):
        assert before in market
        market = market.replace(before, after)
    (static.parent / "__init__.py").write_text(market)
    (static / "page.js").write_text(f"{example}\nObject.assign(window, {{ connect, cheapest }});\n")
    shown = "document.querySelector('pre').textContent"
    async with serving(static.parent) as server, browsing(address(server, "ann"), tmp_path, ready="!!window.cheapest") as ann:
        await ann.run("window.auction = (key) => connect().document(`auctions/${key}`)")
        await ann.run("Promise.all(['b', 'a'].map((key) => auction(key).create({ title: key })))")
        await ann.until(f"{shown} === 'a: 0\\nb: 0\\nmain: 0'")
        await ann.run("window.before = cheapest.rows; auction('a').send('bid', { cents: 5 })")
        await ann.until(f"{shown} === 'b: 0\\nmain: 0\\na: 5'")
        assert await ann.run("cheapest.rows[0] === before[1]"), "a row that did not change is the same object"
        await ann.run("cheapest.more({ limit: 1 })")
        await ann.until(f"{shown} === 'b: 0'")
        assert await ann.run("[cheapest.rows.length, Boolean(cheapest.next)]") == [1, True]
        assert ann.complaints == []
