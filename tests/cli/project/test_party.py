"""Tests for the party template, from `moot new` to a game of several guests on phones, against a secure node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.project.npm import npm_in
from tests.cli.project.pages import wait_for_page
from tests.cli.terminal import called, until
from tests.documents.typescript.project import needs_node
from tests.tools.devserver.browser import CHROMIUM, Tab, browsing
from tests.tools.devserver.gestures import (
    PHONE,
    button,
    enter_text,
    is_on_screen,
    offline,
    query,
    reload,
    resize,
    scrolls_sideways,
    shows,
    tap,
)

pytestmark = [pytest.mark.slow, needs_node]

HOSTS = ("ann.localhost", "ben.localhost")
"""Browsers store guests per origin, so one browser is two guests."""
TIMER = f"Boolean({query('[role=timer]')})"
ALERT = query("[role=alert]:not(:empty)")
NAME = "[aria-label='Your name']"
WIDE = "W" * 16
SNACKS = """[...document.querySelectorAll('.snacks button:enabled')]
    .sort((a, b) => a.innerText.match(/[1-9]/) - b.innerText.match(/[1-9]/))"""
BEST = f"{SNACKS}.at(-1)"
WORST = f"{SNACKS}.at(0)"


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("party")
    assert called("new", "my_game", "--template", "party", cwd=folder).code == 0
    return folder / "my_game"


@pytest.fixture(scope="module")
def npm(project: Path) -> Callable[..., str]:
    npm = npm_in(project)
    npm("install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
    return npm


@pytest.fixture
def urls(project: Path, npm: Callable[..., str], tmp_path: Path) -> Iterator[list[str]]:
    """The deployed game at each of HOSTS. Its rounds do not time out, so that the test does not race the countdown."""
    source = project / "my_game.ts"
    original = source.read_text()
    local = LocalCluster.create(tmp_path / "cluster", 1, shards=1, http=True, secure=True, tied=True)
    run = partial(called, cwd=project, MOOT_CLUSTER=str(local.folder))
    try:
        local.start(*local.nodes)
        source.write_text(original.replace("ROUND = seconds(30)", "ROUND = hours(1)"))
        until(lambda: run("status"), lambda done: done.code == 0)
        done = run("deploy", "--json", *(f"--host={host}" for host in HOSTS))
        assert done.code == 0, done.out + done.err
        wait_for_page(done.json["urls"][0])
        yield [url for url in done.json["urls"] if url.startswith("http:")]
    finally:
        source.write_text(original)
        local.kill_all()


def test_the_party_template_passes_its_tests(npm: Callable[..., str]) -> None:
    assert "8 passed" in npm("test")


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
def test_two_guests_play_to_the_end_despite_mishaps(urls: list[str], tmp_path: Path) -> None:
    asyncio.run(play(urls, tmp_path))


async def play(urls: list[str], folder: Path) -> None:
    async with browsing(urls[0], folder, ready="true") as ann:
        ben = await ann.another(urls[1])
        await resize(ann, PHONE)
        await resize(ben, PHONE)
        await tap(ann, button("New room"))
        await check_that_a_refused_name_is_kept(ann)
        await check_that_an_error_ends_with_its_cause(ann, ben)
        await check_that_a_double_click_does_one_thing(ann, ben)
        await check_that_a_late_tap_does_not_count(ann, ben)
        await check_that_the_game_ends(ann, ben)
        await check_that_a_player_can_leave(ann, ben)
        assert ann.complaints + ben.complaints == []


async def check_that_a_refused_name_is_kept(ann: Tab) -> None:
    await enter_text(ann, NAME, "Ann, whose name is too long")
    await ann.until(shows("Choose a name"))
    assert await ann.run(f"{query(NAME)}.value") == "Ann, whose name is too long"
    await enter_text(ann, NAME, WIDE)


async def check_that_an_error_ends_with_its_cause(ann: Tab, ben: Tab) -> None:
    await tap(ann, button("Start"))
    await ann.until(shows("It takes two"))
    assert await is_on_screen(ann, ALERT)
    code = await ann.run(f"{query('code')}.textContent")
    await enter_text(ben, "[name=code]", f" {code[:2].lower()}-{code[2:]} ")
    await enter_text(ben, NAME, WIDE)
    await ben.until(shows("Another player has that name"))
    await enter_text(ben, NAME, "Ben")
    await ann.until(f"{shows('Ben')} && !{ALERT}")


async def check_that_a_double_click_does_one_thing(ann: Tab, ben: Tab) -> None:
    await tap(ben, button("Start"))
    await tap(ben, BEST, count=2)
    await tap(ann, BEST)
    await ann.until(shows("(you) ✓"))
    await reload(ben)
    await ben.until(f"{shows(f'{WIDE} ✓')} && {shows('Ben (you)')} && {TIMER}")


async def check_that_a_late_tap_does_not_count(ann: Tab, ben: Tab) -> None:
    async with offline(ann):
        await tap(ann, WORST)
        await ann.until(shows("Offline (unsaved changes)"))
        await tap(ben, WORST)
        await tap(ben, button("Next round"))
        await ben.until(TIMER)
    await ann.until(f"{shows('came too late')} && {shows('Connected')} && !{shows('✓')}")
    assert await is_on_screen(ann, ALERT)


async def check_that_the_game_ends(ann: Tab, ben: Tab) -> None:
    for _ in range(7):  # the best of three snacks is worth at least 3 points
        await tap(ben, WORST)
        await ann.until(shows("Ben ✓"))
        await tap(ann, BEST)
        await ben.until(f"!{TIMER}")
        if await ben.run(shows(f"{WIDE} wins!")):
            break
        await tap(ben, button("Next round"))
    assert not await scrolls_sideways(ben)
    await tap(ann, button("Play again"))
    await ben.until("[...document.querySelectorAll('li b')].every((score) => score.textContent === '0')")
    assert not await ann.run(f"Boolean({ALERT})")


async def check_that_a_player_can_leave(ann: Tab, ben: Tab) -> None:
    await tap(ann, BEST)
    await ben.run("window.confirm = () => true")
    await tap(ben, button("Leave"))
    await ben.until(shows("Join"))
    await ann.until(f"!{shows('Ben')} && {shows('Next round')}")
