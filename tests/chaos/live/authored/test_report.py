"""Tests for the report of a live chaos run: the failures that it lists, its time axis, and the escaping of markup."""

from __future__ import annotations

import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest

from chaos.live.authored.record import FailedCheck, Fault, HandlerRun, LeaderChange, LiveCall, LiveRecord
from chaos.live.authored.report import page
from chaos.live.authored.report.stats import longest_pause, rates
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.gestures import PHONE, resize, scrolls_sideways

MARKUP = "</script><script>alert(1)</script><!-- \"' & \u202e \ud800"


def call(began_s: float, ended_s: float, outcome: str = "done", text: str = "hello", actor: int = 0) -> LiveCall:
    parameters = {text: [text]}
    applied = outcome == "done"
    return LiveCall(
        actor=actor,
        channel=text,
        parameters=parameters,
        began_s=began_s,
        ended_s=ended_s,
        outcome=outcome,
        applied=applied,
        answer=text,
    )


def violated(text: str = "hello", **changed: Any) -> FailedCheck:
    known = {"check": text, "what": text, "at_s": 31.5, "position": text, "state": {text: text}, "before": [text]}
    return FailedCheck(**known | changed)


def record(text: str = "hello", **changed: Any) -> LiveRecord:
    """A run of a minute in which every text is the given one."""
    known = {
        "test": text,
        "version": text,
        "seed": 7,
        "seconds": 60.0,
        "began": text,
        "schedule": text,
        "nodes": [text],
        "actors": [text, text],
        "faults": [Fault(what=text, nodes=[text], began_s=30, ended_s=45)],
        "leads": [LeaderChange(node=text, term=2, began_s=0)],
        "calls": [call(1, 2, text=text), call(2, 4, "unknown", text), call(3, 4, text, text, actor=1)],
        "ran": [HandlerRun(what=text, at_s=5)],
        "positions": 2,
        "violations": [],
    }
    return LiveRecord(**known | changed)


class Outline(HTMLParser):
    """The elements of a page in order, and its texts outside of scripts and styles."""

    def __init__(self, source: str) -> None:
        super().__init__()
        self.elements: list[str] = []
        self.texts: list[str] = []
        self.feed(source)

    def handle_starttag(self, tag: str, attributes: Any) -> None:
        self.elements.append(" ".join([tag, *(name for name, _ in attributes)]))

    def handle_data(self, data: str) -> None:
        if self.elements and not self.elements[-1].startswith(("script", "style")):
            self.texts.append(data)


def test_the_command_that_repeats_a_run_names_its_cluster() -> None:
    again = "moot chaos live hello --schedule faults.toml --seed 7"
    assert again in Outline(page(record())).texts
    assert f"{again} --context staging" in Outline(page(record(context="staging"))).texts


def test_no_text_of_a_run_becomes_markup() -> None:
    plain, marked = (page(record(text, violations=[violated(text)])) for text in ("hello", MARKUP))
    assert Outline(marked).elements == Outline(plain).elements
    assert "\u202e" not in marked, "it would turn around what follows"
    marked.encode()


def test_the_report_loads_no_external_resources() -> None:
    source = page(record())
    assert "default-src 'none'" in source
    assert set(re.findall(r'(?:src|href)="(\w+:|)', source)) == {"data:"}


def test_the_report_shows_the_failure_first() -> None:
    broken = violated(
        check="no_card_is_dealt_twice", what="51 < 51", position="1.17", state={"stock": 3}, before=["deal() -> done"]
    )
    texts = Outline(page(record(violations=[broken]))).texts
    assert texts[0].startswith("Failed: no_card_is_dealt_twice"), "the title"
    assert texts[1:4] == ["✕", "Failed: no_card_is_dealt_twice", "51 < 51"]
    assert "".join(texts[4:]).count(" at position 1.17, after 31.5 s, during hello") == 1
    assert '{"stock": 3}' in texts
    assert "deal() -> done" in texts
    assert Outline(page(record())).texts[1:3] == ["✓", "Passed"]


def test_a_run_in_which_nothing_happened_does_not_look_like_a_success() -> None:
    assert Outline(page(record(calls=[]))).texts[1:4] == ["!", "Inconclusive", "No message took effect."]
    assert "Inconclusive" not in Outline(page(record())).texts


def test_all_events_share_one_time_axis() -> None:
    source = page(record(violations=[violated()], calls=[call(59, 64)]))
    assert 'data-seconds="64.000"' in source, "the last answer came when the run was over"
    assert set(re.findall(r'viewBox="([\d.]+ \d+ [\d.]+) ', source)) == {"0 0 64.000"}
    assert '<i class="fault" style="--at: 30.000; --for: 15.000">' in source
    assert '<i class="broken" style="--at: 31.500; --for: 0.000">' in source
    assert 'd="M59.000 3v10h5.000v-10z"' in source


def test_the_longest_pause_is_measured_between_document_responses() -> None:
    calls = [call(0, 1), call(1, 2, "NotYourTurn"), call(2, 3, "Unavailable"), call(3, 5.5, "unknown"), call(2, 6), call(6, 9)]
    assert longest_pause(calls) == (2, 6)
    assert longest_pause([call(1, 8, "unknown")]) == (1, 8)
    assert longest_pause([]) is None
    assert rates([call(0, 0.5), call(0, 1.5), call(0, 5)], 2) == [1, 0, 0.5]


@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed; this test is about a page in a browser")
async def test_details_are_accessible_by_pointer_and_keyboard(tmp_path: Path) -> None:
    long = "long_name_" * 9
    calls = [call(20, 21, text="one"), call(40, 50, text="two"), call(1, 2, text=long, actor=1)]
    (tmp_path / "report.html").write_text(page(record(MARKUP, test=long, actors=[MARKUP, long], ran=[], calls=calls)))
    async with browsing((tmp_path / "report.html").as_uri(), tmp_path, ready="document.querySelector('.ticks b')") as tab:
        actor = "document.querySelectorAll('[data-row]')[2]"
        await tab.run(f"{actor}.scrollIntoView()")
        left, width, top = await tab.run(f"(({{ left, width, top }}) => [left, width, top])({actor}.getBoundingClientRect())")
        await tab.call("Input.dispatchMouseEvent", type="mouseMoved", x=left + width * 45 / 60, y=top + 5)
        await tab.until("document.querySelector('.tip').textContent.startsWith('two(')")

        await tab.run(f"{actor}.focus()")
        for key in ("Home", "ArrowRight", "ArrowLeft"):
            await tab.call("Input.dispatchKeyEvent", type="keyDown", key=key)
        assert (await tab.run("document.activeElement.ariaValueText")).startswith("one(")

        await tab.run("document.querySelector('.tools button').click()")
        assert await tab.run("document.querySelector('svg').getAttribute('viewBox')") == "15 0 30 16"

        await resize(tab, PHONE)
        assert not await scrolls_sideways(tab)
        assert await tab.run("[...document.querySelectorAll('.who, th')].every((name) => name.scrollWidth <= name.clientWidth)")
        assert tab.complaints == []
