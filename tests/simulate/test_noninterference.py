"""Tests that `assert_hidden` detects a leak on every channel, names its field and handler, and rejects vacuous scenarios."""

from __future__ import annotations

import itertools
import json
from collections.abc import Callable

import pytest

from cluster.simulate import Inconclusive, Leak, Simulation, assert_hidden
from cluster.simulate.noninterference import _field
from tests.simulate.teller import No, Teller

ANN, BOB = "ann@acme", "bob@acme"
SECRETS = ["left", "right"]
Look = Callable[[Simulation], object]


def refused(teller: Simulation) -> None:
    with pytest.raises(No):
        teller.visitor(BOB).refuse()


KEEP = "handler: +keep by ann@acme at 1.2\n"
LOOKS: dict[str, tuple[str, Look, str]] = {
    "patch": ("field", lambda teller: None, f"the patch from teller/document\n +field: +/shown/length\n +{KEEP}"),
    "event": ("event", lambda teller: None, f"field: +/0/Told/length\n +{KEEP} +byte: +19 of the events"),
    "file": ("file", lambda teller: None, f"field: +/picture/.*\n +{KEEP}"),
    "view": ("field", lambda teller: teller.visitor(BOB).view(), f"the view .*\n +field: +/shown/length\n +{KEEP}"),
    "answer": ("answer", lambda teller: teller.visitor(BOB).tell(), "the answer to tell .*\n +handler: +tell by bob@acme"),
    "refusal": ("refusal", refused, "handler: +refuse by bob@acme.*\n.* of the error"),
    "http": ("http", lambda teller: teller.visitor(BOB).http.get("/"), "the HTTP response"),
    "ask": ("ask", lambda teller: teller.visitor(BOB).asks(), "the asks .*\n +field: +/0/request"),
    "aggregate": ("export", lambda teller: teller.aggregate("Lengths", by=BOB), "field: +/value/total"),
    "index": ("export", lambda teller: teller.find("Lengths.listed", by=BOB), "field: +/rows/0/value/length"),
    "feed": ("export", lambda teller: teller.feed("Lengths", by=BOB), "field: +/changes/0/value/length"),
    "history": ("field", lambda teller: teller.seen_by(BOB), "the history .*\n +field: +/1/shown/length"),
}
WATCHED = ("patch", "event", "file")


@pytest.mark.parametrize("name", LOOKS)
def test_a_length_is_found_on_every_channel(name: str) -> None:
    channel, look, report = LOOKS[name]

    def scenario(secret: str) -> None:
        teller = Teller.simulate()
        if name in WATCHED:
            teller.visitor(BOB).watch()
        teller.visitor(ANN).keep(secret=secret, channel=channel)
        teller.visitor(ANN).tell()
        look(teller)

    with pytest.raises(Leak, match=report):
        assert_hidden(scenario, secrets=SECRETS, viewer=BOB)


@pytest.mark.parametrize("shared", [[], ["/deadline"], ["/deadline", "/phase"]])
def test_an_operation_that_only_one_patch_has_is_named(shared: list[str]) -> None:
    patches = [
        json.dumps([{"op": "replace", "path": path, "value": 1} for path in ["/asked", *extra, *shared]]).encode()
        for extra in ([], ["/correct"])
    ]
    assert _field(*patches, is_patch=True) == _field(*reversed(patches), is_patch=True) == "/correct"


def test_what_only_others_receive_is_no_leak() -> None:
    def scenario(secret: str) -> None:
        teller = Teller.simulate()
        teller.visitor(BOB).watch()
        teller.visitor(ANN).keep(secret=secret, channel="nowhere")
        teller.visitor(ANN).watch().close()
        teller.restart()
        for _, look, _ in LOOKS.values():
            look(teller)
        teller.visitor(BOB).drop()
        teller.visitor(ANN).keep(secret=secret, channel="answer")
        assert teller.visitor(ANN).tell() == len(secret)

    assert_hidden(scenario, secrets=SECRETS, viewer=BOB)


def test_presence_and_a_message_that_only_one_world_has_are_found() -> None:
    def scenario(length: int) -> None:
        teller = Teller.simulate()
        teller.visitor(BOB).watch()
        if length:
            teller.visitor(ANN).watch().present({"length": length})

    with pytest.raises(Leak, match=r"field: +/cursors/ann@acme#.*/length"):
        assert_hidden(scenario, secrets=[1, 2], viewer=BOB)
    with pytest.raises(Leak, match=r"with 0: +nothing\n +with 1: +the patch"):
        assert_hidden(scenario, secrets=[0, 1], viewer=BOB)


def test_a_feed_continues_after_a_change() -> None:
    teller = Teller.simulate()
    (first,) = teller.feed("Lengths")
    assert teller.feed("Lengths", after=first.after) == []
    teller.visitor(ANN).keep(secret="left", channel="export")
    assert [change.value for change in teller.feed("Lengths", after=first.after)] == [{"length": 4}]


def test_a_scenario_that_can_show_nothing_fails() -> None:
    runs = itertools.count()

    def unsteady(secret: str) -> None:
        teller = Teller.simulate()
        teller.visitor(ANN).keep(secret="x" * next(runs), channel="field")
        teller.visitor(BOB).view()

    async def waiting(secret: str) -> None: ...

    with pytest.raises(Inconclusive, match=r"not deterministic(.|\n)*/shown/length"):
        assert_hidden(unsteady, secrets=SECRETS, viewer=BOB)
    with pytest.raises(Inconclusive, match="bob@acme received nothing"):
        assert_hidden(lambda secret: Teller.simulate().visitor(ANN).view(), secrets=SECRETS, viewer=BOB)
    with pytest.raises(Inconclusive, match="two secrets are equal"):
        assert_hidden(unsteady, secrets=["left", "right", "left"], viewer=BOB)
    with pytest.raises(Inconclusive, match="at least two"):
        assert_hidden(unsteady, secrets="left", viewer=BOB)
    with pytest.raises(TypeError, match="must not be `async`"):
        assert_hidden(waiting, secrets=SECRETS, viewer=BOB)


def test_an_ask_is_compared_although_the_scenario_never_looks_at_it() -> None:
    def scenario(secret: str) -> None:
        teller = Teller.simulate()
        teller.visitor(ANN).keep(secret=secret, channel="ask")
        teller.visitor(BOB).view()

    with pytest.raises(Leak, match="the asks"):
        assert_hidden(scenario, secrets=SECRETS, viewer=BOB)
