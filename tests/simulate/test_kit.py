"""Tests for `moot testkit`, the simulator backend for tests written in other languages."""

from __future__ import annotations

import json
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from cluster.simulate.importing import load
from cluster.simulate.kit import TestKit
from cluster.tools.local.examples import example
from tests.cli.terminal import called

SELLER, ANN, BOB = "seller@acme", "ann@acme", "bob@acme"
MINUTE_MS = 60_000


@pytest.fixture(scope="module")
def auction() -> TestKit:
    return TestKit(load(example("auction")))


def ask(kit: TestKit, do: str, **request: Any) -> dict[str, Any]:
    """The answer to a line."""
    answer: dict[str, Any] = json.loads(kit.answer(json.dumps({"do": do, **request}).encode()))
    return answer


def test_responses_carry_the_changes_of_screens(auction: TestKit) -> None:
    of = ask(auction, "simulate", who=SELLER, args={"title": "A vase"})["ok"]
    opened = ask(auction, "watch", of=of, who=BOB)
    number = str(opened["ok"])
    assert opened["screens"][number]["view"]["bids"] == {}
    assert ask(auction, "send", of=of, who=BOB, name="bid", args={"cents": 5})["screens"][number]["view"]["bidders"] == 1
    assert ask(auction, "view", of=of, who=ANN)["ok"]["bids"] == {}
    assert "screens" not in ask(auction, "state", of=of)
    ask(auction, "restart", of=of)
    before = datetime.fromisoformat(ask(auction, "now", of=of)["ok"])
    later = ask(auction, "advance", of=of, ms=10 * MINUTE_MS)["screens"][number]["view"]
    assert datetime.fromisoformat(ask(auction, "now", of=of)["ok"]) - before == timedelta(minutes=10)
    assert (later["closed"], later["bids"][BOB]["cents"]) == (True, 5)
    (asked,) = ask(auction, "asks", of=of, who="payments@acme")["ok"]
    assert asked["request"] == {"bidder": BOB, "cents": 5}
    ask(auction, "answer", of=of, who="payments@acme", name=asked["id"], value="paid")
    assert ask(auction, "state", of=of)["ok"]["paid"] is True
    assert ask(auction, "replay", of=of) == {"ok": True}


def test_refusals_have_the_form_that_pages_get(auction: TestKit) -> None:
    of = ask(auction, "simulate", who=SELLER, args={"title": "A vase", "minutes": 0})["ok"]
    ask(auction, "advance", of=of, ms=1)
    refused = ask(auction, "send", of=of, who=BOB, name="bid", args={"cents": 5})["error"]
    assert (refused["reason"], refused["message"], refused["applied"]) == ("HANDLER_REFUSED", "Too late.", "no")
    assert refused["details"]["name"] == "Closed"
    assert ask(auction, "send", of=of, who=BOB, name="buy")["error"]["reason"] == "UNKNOWN_CHANNEL"


def test_a_screen_shows_something_until_it_is_closed() -> None:
    page = TestKit(load(example("cursors")))
    of = ask(page, "simulate")["ok"]
    ann, bob = (ask(page, "watch", of=of, who=who)["ok"] for who in (ANN, BOB))
    shown = ask(page, "present", of=of, screen=ann, value={"at": 3})["screens"][str(bob)]["view"]["cursors"]
    assert [cursor["at"] for cursor in shown.values()] == [3]
    assert ask(page, "close", of=of, screen=ann)["screens"][str(bob)]["view"]["cursors"] == {}


def test_a_screen_is_notified_that_the_gate_has_closed(tmp_path: Path) -> None:
    (tmp_path / "door.py").write_text(
        "from moot import Command, Document, Principal, on, read\nclass Door(Document):\n shut: bool = False\n"
        " @read.gate\n def enter(self, who: Principal) -> bool:\n  return not self.shut\n"
        " @on.message\n def close(self, ctx: Command) -> None:\n  self.shut = True"
    )
    door = TestKit(load(tmp_path / "door.py"))
    of = ask(door, "simulate")["ok"]
    assert "ended" not in ask(door, "watch", of=of, who=BOB)["screens"]["0"]
    assert ask(door, "send", of=of, who=ANN, name="close")["screens"]["0"]["ended"]["reason"] == "PERMISSION_DENIED"


def test_documents_simulated_together_share_a_clock(auction: TestKit) -> None:
    of = ask(auction, "simulate", path=str(example("counter")))["ok"]
    other = ask(auction, "beside", of=of, key="vase", args={"title": "A vase"})["ok"]
    assert "title" not in ask(auction, "state", of=of)["ok"]
    ask(auction, "advance", of=of, ms=10 * MINUTE_MS)
    assert ask(auction, "state", of=other)["ok"]["closed"] is True


def test_other_code_is_deployed_as_in_a_cluster(tmp_path: Path) -> None:
    code = example("counter").read_text()
    (tmp_path / "counter.py").write_text(code.replace("def add(", "def raise_by("))
    counter = TestKit(load(example("counter")))
    of = ask(counter, "simulate", path=str(tmp_path / "counter.py"))["ok"]
    assert "raise_by was removed" in ask(counter, "deploy", of=of)["error"]["message"]
    assert ask(counter, "deploy", of=of, force=True) == {"ok": None}
    assert "ok" in ask(counter, "send", of=of, who=ANN, name="add", args={"amount": 1})
    assert ask(counter, "rollback", of=of) == {
        "ok": {"returns": True, "fieldsDropped": [], "fieldsReset": [], "workCancelled": []}
    }
    assert "ok" in ask(counter, "send", of=of, who=ANN, name="raise_by", args={"amount": 1})


def test_all_documents_are_measured_and_listed(tmp_path: Path) -> None:
    imports = "from moot import Aggregate, Document, anyone, measure, read"
    one = "class One(Document):\n gate = anyone\n @read.export\n def it(self) -> int:\n  return 1"
    both = "class All(Aggregate, source=One.it):\n gate = anyone\n sum = measure.sum()\n listed = measure.index()"
    (tmp_path / "one.py").write_text(f"{imports}\n{one}\n{both}\n")
    kit = TestKit(load(tmp_path / "one.py"))
    ask(kit, "beside", of=ask(kit, "simulate", key="a")["ok"], key="b")
    assert ask(kit, "aggregate", who=ANN, name="All", whole=True)["ok"]["value"] == {"sum": 2}, "as the package of 0.8.0 asks"
    first = ask(kit, "find", who=ANN, name="All.listed", args={"limit": 1})["ok"]
    second = ask(kit, "find", who=ANN, name="All.listed", args={"after": first["next"]})["ok"]
    assert [row["document"] for row in first["rows"] + second["rows"]] == ["a", "b"]


def test_http_requests_are_sent_and_answered() -> None:
    wall = TestKit(load(example("visitors")))
    of = ask(wall, "simulate")["ok"]
    form = {"path": "/sign", "form": {"text": "hello"}}
    assert ask(wall, "http", of=of, who=ANN, name="POST", args=form)["ok"]["status"] == 303
    page = ask(wall, "http", of=of, who=ANN, name="GET", args={"path": "/"})["ok"]
    assert (page["status"], page["media_type"]) == (200, "text/html; charset=utf-8")
    assert "hello" in page["text"]


@pytest.mark.parametrize("line", [b"", b"[]", b'{"do": "dance"}', b'{"do": "send", "of": 99}'])
def test_a_malformed_line_gets_an_error(auction: TestKit, line: bytes) -> None:
    ask(auction, "simulate", args={"title": ""})
    assert json.loads(auction.answer(line))["error"]["message"]


def test_the_command_is_ready_when_it_has_loaded_the_document(tmp_path: Path) -> None:
    done = called("testkit", str(example("counter")), cwd=tmp_path)
    assert (done.code, json.loads(done.out)) == (0, {"ok": "ready"})
    assert called("testkit", "none.py", cwd=tmp_path).code == 4
