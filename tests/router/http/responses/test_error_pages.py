"""Tests that a rejected HTTP request returns an error page to browsers and JSON to programs."""

from __future__ import annotations

from html.parser import HTMLParser

import pytest

from cluster import errors
from cluster.foundation.session.failures import failure_of
from cluster.router.http.responses.error_pages import POLICY
from cluster.router.http.responses.errors import error_answer
from tests.router.http_serving import browsing

OPENS_A_PAGE = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
SOURCE = """
from cluster import Document, anyone, read

class Pages(Document):
    gate = anyone

    @read.http("/")
    def page(self) -> str:
        return str(1 // 0)
"""


class Shown(HTMLParser):
    """The text of a page, and the names of its elements."""

    def __init__(self, page: bytes) -> None:
        super().__init__()
        self.text = ""
        self.elements: set[str] = set()
        self.feed(page.decode())

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self.elements.add(tag)

    def handle_data(self, data: str) -> None:
        self.text += data


async def test_browsers_get_errors_as_pages_and_programs_as_json() -> None:
    async with browsing() as browser:
        browser.backend.deploy("pages", SOURCE)
        browser.backend.create("pages", "a", "alice@acme")
        browser.who = ""
        for path, status, told in (
            ("/pages/a/", 401, "Who are you?"),
            ("/pages/a/?as=alice@acme", 500, "This page is broken"),
            ("/pages/none/?as=alice@acme", 404, "Page not found"),
            ("/pages/a/-blob/" + "a" * 64 + "?as=alice@acme", 404, "Page not found"),
        ):
            page = await browser.get(path, {"accept": OPENS_A_PAGE})
            assert (page.status, page.headers["content-type"]) == (status, "text/html; charset=utf-8")
            assert page.headers["content-security-policy"] == POLICY.decode(), "nothing else would let its style count"
            shown = Shown(page.body)
            assert told in shown.text
            assert not shown.elements & {"script", "link", "img"}
            program = await browser.get(path, {"accept": "*/*"})
            assert (program.status, program.error["reason"] in shown.text) == (status, True)
        foreign = await browser.get("/pages/a/", {"accept": OPENS_A_PAGE, "host": "evil.example"})
        assert (foreign.status, "do not have access" in Shown(foreign.body).text) == (403, True)


@pytest.mark.parametrize("text", ["<script>alert(1)</script>", "</title><b>", "{title} %s &amp;"])
def test_text_from_a_request_or_document_is_escaped(text: str) -> None:
    failure = failure_of(errors.HandlerRefused(text, name="Full"))
    _, _, body = error_answer(failure, OPENS_A_PAGE)
    shown = Shown(body)
    assert shown.text.count(text) == 2, "for people, and for the author"
    assert not shown.elements & {"script", "b"}
