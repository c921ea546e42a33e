"""Tests for the history of a document that handles HTTP requests: replay, causes, audits, restarts and upgrades."""

from __future__ import annotations

import sys
import textwrap
from pathlib import Path

import pytest

from cluster.documents.api.document import Document
from cluster.documents.http.requests import BadRequest
from cluster.errors import HandlerFailed, InvalidBundle, InvalidRequest, PermissionDenied, UnknownRoute
from cluster.ids import Principal
from cluster.replay.audit import audit
from cluster.replay.timeline import causes
from cluster.simulate import Simulation, Visitor
from cluster.simulate.importing import load

FIRST = """
    from cluster import Command, Document, Principal, Record, Request, anyone, field, on, read

    class Secret(Record):
        words: str
        rank: int = 0

    class Box(Document, version=1):
        gate = anyone
        owner: Principal = field.public()
        secrets: list[Secret] = field.private([])
        sizes: list[int] = field.public([])

        @on.construct
        def open(self, ctx: Command) -> None:
            self.owner = ctx.sender

        @on.http("/secrets")
        def add(self, ctx: Command, request: Request) -> int:
            secret = request.json(Secret) if request.media_type == "application/json" else Secret(request.form()["words"])
            self.secrets.append(secret)
            self.sizes.append(len(secret.words))
            return len(self.secrets)

        @read.http("/secrets/{at}")
        def one(self, who: Principal, at: int) -> Secret | None:
            return self.secrets[at] if who == self.owner else None
"""
SECOND = FIRST.replace("version=1", "version=2").replace("return len(self.secrets)", "return 100 + len(self.secrets)")
GONE = FIRST.replace("version=1", "version=3").replace('@on.http("/secrets")', '@on.http("/elsewhere")')
ANN, BEN = "ann@acme", "ben@acme"


def box(source: str, folder: Path) -> type[Document]:
    file = folder / "box.py"
    file.write_text(textwrap.dedent(source))
    sys.modules.pop("box", None)
    return load(file)


@pytest.fixture(name="ann_box")
def box_of_ann(tmp_path: Path) -> Simulation:
    made = box(FIRST, tmp_path).simulate(by=ANN)
    made.visitor(ANN).http.post("/secrets", json={"words": "open sesame", "rank": 3})
    made.visitor(BEN).http.post("/secrets", form={"words": "abracadabra"})
    return made


def test_requests_are_in_the_history_and_run_again_from_it(ann_box: Simulation) -> None:
    assert [row["channel"] for row in ann_box.history()["commands"]] == ["", "-http", "-http"]
    assert ann_box.replay().equal
    ann_box.restart()
    assert ann_box.visitor(ANN).http.get("/secrets/1").json == {"words": "abracadabra", "rank": 0}
    assert ann_box.visitor(BEN).http.get("/secrets/1").json is None


def test_an_answer_has_the_headers_that_a_browser_gets(ann_box: Simulation) -> None:
    ann = ann_box.visitor(ANN)
    secret = ann.http.get("/secrets/1")
    assert secret.headers["Content-Type"] == secret.headers["content-type"] == secret.media_type == "application/json"
    assert "ETag" in secret.headers
    assert secret.headers.get("Cache-Control") == "private, no-cache"
    assert ann.http.head("/secrets/1").headers == secret.headers
    again = ann.http.get("/secrets/1", headers={"If-None-Match": secret.headers["etag"]})
    assert (again.status, again.body) == (304, b"")
    posted = ann.http.post("/secrets", json={"words": "open"})
    assert posted.headers == {"cache-control": "no-store", "content-type": "application/json", "content-length": "1"}


def test_a_change_by_a_request_is_attributed_to_its_cause(ann_box: Simulation) -> None:
    (cause,) = [cause for cause in causes(ann_box.history(), "/sizes") if cause.after == [11, 11]]
    assert (cause.row["sender"], cause.row["channel"]) == (BEN, "-http")


def test_an_audit_varies_the_request_data_and_names_the_pages_that_see_everything(ann_box: Simulation) -> None:
    for index, was, became in ((2, "open sesame", "bcra frfnzr"), (3, "words=abracadabra", "words=noenpnqnoen")):
        found = audit(ann_box.history(), Principal("eve", "acme"), index, None)
        assert was in found.was
        assert became in found.became
        assert '"path":"/secrets"' in found.became
        assert found.hidden, "as long as it is as long"
        assert found.views == ["GET /secrets/{at}"]
    longer = ann_box.history()["commands"][1]["payload"].replace("open sesame", "open")
    assert not audit(ann_box.history(), Principal("eve", "acme"), 2, longer).hidden


def test_new_code_serves_requests_immediately_and_its_removed_routes_are_unknown(ann_box: Simulation, tmp_path: Path) -> None:
    ann = ann_box.visitor(ANN)
    ann_box.deploy(box(SECOND, tmp_path))
    assert ann.http.post("/secrets", json={"words": "x"}).json == 103
    with pytest.raises(InvalidBundle, match="POST /secrets was removed"):
        ann_box.deploy(box(GONE, tmp_path))
    ann_box.deploy(box(GONE, tmp_path), force=True)
    with pytest.raises(UnknownRoute):
        ann.http.post("/secrets", json={"words": "x"})
    assert ann.http.post("/elsewhere", json={"words": "x"}).json == 4
    assert ann_box.replay().equal


GUARDED = """
    from cluster import Command, Document, Principal, Request, anyone, field, on, read

    class Box(Document, version=1):
        gate = anyone
        owner: Principal = field.public()
        text: str = field.public("")

        @on.construct
        def open(self, ctx: Command) -> None:
            self.owner = ctx.sender

        @read.policy
        def owns(self, who: Principal) -> bool:
            return who == self.owner

        @read.http("/text", allow=owns)
        def shown(self) -> str:
            return self.text

        @on.http("/text", method="PUT", allow=owns)
        def put(self, ctx: Command, request: Request) -> None:
            self.text = request.text()

        @on.http("/text", method="PATCH")
        def add(self, ctx: Command, request: Request) -> None:
            self.text += request.text()

        @on.http("/text", method="DELETE")
        def clear(self, ctx: Command) -> None:
            self.text = ""

        @on.message(allow=owns)
        def lock(self, ctx: Command) -> None: ...
"""


def test_a_request_of_a_test_is_read_like_one_of_a_browser(tmp_path: Path) -> None:
    (tmp_path / "tags.py").write_text(
        textwrap.dedent("""
            from urllib.parse import quote

            from cluster import Command, Document, Request, Response, anyone, on, read

            class Tags(Document):
                gate = anyone

                @read.http("/tags/{tag}")
                def show(self, tag: str) -> Response:
                    return Response(tag, media_type="text/html")

                @on.http("/tags")
                def add(self, ctx: Command, request: Request) -> str:
                    return request.form()["tag"]

                @read.http("/link")
                def link(self, word: str = "") -> str:
                    return f"tags/{quote(word, safe='')}"

                @read.http("/fail")
                def fail(self, word: str = "") -> int:
                    return int(word) if word else [][0]
        """)
    )
    ann = load(tmp_path / "tags.py").simulate(by="ann@acme").visitor("ann@acme")
    shown = ann.http.get("/tags/gr%C3%BCner%20tee")
    assert (shown.text, shown.headers["Content-Type"]) == ("grüner tee", "text/html; charset=utf-8")
    assert ann.http.get("/link?word=C%23%20%2F%20%C3%BC").text == "tags/C%23%20%2F%20%C3%BC"
    form = "application/x-www-form-urlencoded; charset=UTF-8"
    assert ann.http.post("/tags", body=b"tag=a+b", media_type=form).text == "a b"
    with pytest.raises(TypeError, match="unknown argument data="):
        ann.http.post("/tags", data=b"tag=a")
    for path, line in (("/fail?word=x", "ValueError"), ("/fail", "IndexError")):
        with pytest.raises(HandlerFailed) as failed:
            ann.http.get(path)
        assert line in failed.value.__notes__[0]
    with pytest.raises(UnknownRoute, match=r"has no file static/a\.css"):
        ann.http.get("/static/a.css")


def test_each_method_of_http_has_a_method_of_its_own(tmp_path: Path) -> None:
    ann = box(GUARDED, tmp_path).simulate(by=ANN).visitor(ANN).http
    assert ann.put("/text", body=b"tea").status == 204
    ann.patch("/text", body=b" for two")
    assert (ann.get("/text").text, ann.head("/text").status, ann.head("/text").body) == ("tea for two", 200, b"")
    ann.delete("/text")
    assert ann.get("/text").text == ""


def test_a_caller_that_passes_the_gate_but_fails_a_policy_learns_which_denied_it(tmp_path: Path) -> None:
    made = box(GUARDED, tmp_path).simulate(by=ANN)
    ben = made.visitor(BEN)
    for ask in (lambda: ben.http.get("/text"), lambda: ben.http.put("/text", body=b"x"), ben.lock):
        with pytest.raises(PermissionDenied, match="`allow` policy") as refused:
            ask()
        assert refused.value.details["by"] == "allow"
    with pytest.raises(PermissionDenied, match="not allowed to delete"):
        Visitor.delete(ben)
    assert made.replay().equal


def test_an_audit_says_that_it_cannot_change_a_body_that_is_nested_too_deep(ann_box: Simulation) -> None:
    """The request is in the history although its handler refused it."""
    with pytest.raises(BadRequest):
        ann_box.visitor(BEN).http.post("/secrets", body=b"[" * 5_000, media_type="application/json")
    with pytest.raises(InvalidRequest, match="no payload values"):
        audit(ann_box.history(), Principal("eve", "acme"), 4, None)
