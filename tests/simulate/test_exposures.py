"""Tests that `assert_hidden` finds a secret in every place that the viewer may read, even if the scenario never looks there."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from cluster.errors import HandlerFailed, HandlerRefused, PermissionDenied
from cluster.simulate import Inconclusive, Leak, Simulation, assert_hidden, load, readable
from tests.simulate import vault as source
from tests.simulate.vault import Vault

ANN, BOB = "ann@acme", "bob@acme"
SECRETS = [1, 2]
EXPOSED = {
    "field": "view from vault/document\n +field: +/shown\n +handler: +(keep|deal) by ann@acme",
    "row": "field: +/notes/.*/value",
    "view": "field: +/computed",
    "presence": "field: +/cursors/",
    "ask": "the asks from",
    "other document": "view from vault/other",
    "GET handler": "response to GET /page",
    "refusal": "response to GET /refusal",
    "key": "the keys from vault",
    "aggregate": "result of Counts",
    "index": r"rows of Entries\.public",
    "personal index": r"rows of Entries\.mine",
    "feed": "feed of Counts",
}
"""Each place that Bob may read, with a part of the report."""
HIDDEN = ("nowhere", "locked")
Scenario = Callable[[int], object]


def looked_at(seed: int = 0, cls: type[Vault] = Vault) -> Simulation:
    vault = cls.simulate(seed=seed)
    vault.visitor(BOB).view()
    return vault


def sent(place: str, cls: type[Vault] = Vault) -> Scenario:
    def scenario(secret: int) -> None:
        ann = looked_at(cls=cls).visitor(ANN)
        ann.keep(secret=secret, place=place)
        ann.watch().present({"value": secret if place == "presence" else 0})

    return scenario


def dealt(place: str) -> Scenario:
    def scenario(seed: int) -> None:
        vault = looked_at(seed)
        vault.visitor(ANN).deal(place=place)
        vault.restart()
        vault.visitor(ANN).watch().present({"value": 0})

    return scenario


def report(scenario: Scenario) -> str:
    """The report of a leak, or an empty string."""
    try:
        assert_hidden(scenario, secrets=SECRETS, viewer=BOB)
    except Leak as leak:
        return str(leak)
    return ""


@pytest.mark.parametrize(("origin", "place"), [*((sent, place) for place in EXPOSED), (dealt, "field"), (dealt, "row")])
def test_an_exposed_secret_is_found(origin: Callable[[str], Scenario], place: str) -> None:
    with pytest.raises(Leak, match=f"(?s)after the scenario.*{EXPOSED[place]}"):
        assert_hidden(origin(place), secrets=SECRETS, viewer=BOB)


@pytest.mark.parametrize("origin", [sent, dealt])
@pytest.mark.parametrize("place", HIDDEN)
def test_a_hidden_secret_passes(origin: Callable[[str], Scenario], place: str) -> None:
    assert report(origin(place)) == ""


def test_the_table_finds_a_reader_that_skips_feeds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readable.Reader, "_feed", lambda self, space, aggregate: None)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        test_an_exposed_secret_is_found(sent, "feed")


@pytest.mark.slow
def test_keys_and_full_feeds_need_their_grants(tmp_path: Path) -> None:
    text = Path(source.__file__).read_text()
    (tmp_path / "vault.py").write_text(text.replace("    listing = anyone\n", "").replace("    feed = anyone\n", ""))
    unlisted = load(tmp_path / "vault.py")
    assert report(sent("key", unlisted)) == report(sent("feed", unlisted)) == ""


@pytest.mark.slow
def test_every_page_of_an_index_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(secret: int) -> None:
        looked_at().beside(Vault, key="last").visitor(ANN).keep(secret=secret, place="personal index")

    monkeypatch.setattr(readable, "PAGE_SIZE_MAX", 1)
    assert "rows of Entries.mine" in report(scenario)


def test_a_seed_gives_the_same_random_values_as_outside_a_comparison() -> None:
    def deal(seed: int) -> tuple[int, list[str]]:
        vault = looked_at(seed)
        vault.visitor(ANN).deal(place="nowhere")
        vault.visitor(BOB).asks()  # their IDs must not differ either
        assert vault.replay().equal
        return vault.state["secret"], list(vault.visitor(BOB).view()["notes"])

    (first, ids), (second, _) = deal(1), deal(2)
    found = []
    assert report(lambda seed: found.append(deal(seed))) == ""
    assert found == [(first, ids), (first, ids), (second, ids)]


def forgotten(secret: int) -> None:
    ann = looked_at().visitor(ANN)
    ann.keep(secret=secret, place="nowhere")
    ann.forget()


def withdrawn(secret: int) -> None:
    screen = looked_at().visitor(ANN).watch()
    screen.present({"value": secret})
    screen.close()


@pytest.mark.parametrize("scenario", [forgotten, withdrawn, lambda secret: looked_at().visitor(ANN).whisper(secret=secret)])
def test_a_secret_need_not_be_in_the_final_state(scenario: Scenario) -> None:
    assert report(scenario) == ""


def guessed(ending: str) -> Scenario:
    def scenario(secret: int) -> None:
        vault = looked_at()
        vault.visitor(ANN).keep(secret=500, place="locked")
        with suppress(HandlerRefused, HandlerFailed, PermissionDenied):
            vault.visitor("cat@acme" if ending == "denial" else ANN).guess(secret=secret, ending=ending)

    return scenario


@pytest.mark.parametrize("ending", ["result", "refusal"])
def test_a_handler_need_not_store_the_secret(ending: str) -> None:
    assert report(guessed(ending)) == ""


@pytest.mark.parametrize(
    "scenario",
    [
        lambda secret: sent("nowhere")(500),
        lambda seed: looked_at(seed).visitor(ANN).forget(),
        guessed("denial"),
        guessed("failure"),
    ],
)
def test_a_secret_without_effect_is_inconclusive(scenario: Scenario) -> None:
    with pytest.raises(Inconclusive, match="same states"):
        report(scenario)


def test_states_that_differ_by_chance_are_inconclusive() -> None:
    values = iter(range(3))
    with pytest.raises(Inconclusive, match="not deterministic"):
        report(lambda secret: sent("nowhere")(next(values)))
