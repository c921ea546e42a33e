"""Tests for forks, which create a document from a past state.

A fork made as a principal contains nothing that was hidden from that principal.
"""

from __future__ import annotations

import base64
import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.deploy.bundle import code_hash, decode
from cluster.documents.state.values.blob import Blob
from cluster.errors import CodeMissing, DocumentExists, InvalidRequest, PermissionDenied, UnknownDocument
from cluster.examples.album import Album
from cluster.examples.auction import Auction
from cluster.examples.cards import Cards
from cluster.examples.text import SharedText
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, Position, Principal
from cluster.replay.timeline import at, cut, end, seen_by, shown
from cluster.replay.verify import replay
from cluster.simulate import Simulation
from tests.simulate.conftest import Define
from tests.stored_bundles import simulate_stored

BEN = Principal("ben", "acme")


@pytest.fixture(name="game")
def dealt_game() -> Simulation:
    game = Cards.simulate(by="ann@acme", seed=3)
    ann, ben = game.visitor("ann@acme"), game.visitor("ben@acme")
    ben.sit()
    ann.deal()
    ann.draw()
    ben.draw()
    return game


def order(history: dict[str, Any], **other: Any) -> dict[str, Any]:
    live = end(history)
    assert live.instance is not None
    return {
        "source": history["document"],
        "position": [live.epoch, live.index],
        "seen_by": "",
        "code": live.code_hash.hex(),
        "state": base64.b64encode(live.instance.dump()).decode(),
    } | other


def test_the_past_as_seen_by_a_principal_contains_nothing_hidden_from_them(game: Simulation) -> None:
    history = game.history()
    instance = at(history, 0)[1]
    past, left_out = seen_by(history, BEN)
    text = json.dumps(past)
    whole, seen = shown(instance, None), shown(instance, BEN)
    hidden = {name: held for name, held in whole["hands"].items() if held["owner"] != "ben@acme"}
    assert len(hidden) == 6
    for name in hidden:
        assert name not in text
    for row in history["commands"]:
        assert row["seed"] not in text
    assert "stock" not in past["seen"]["view"]
    assert json.dumps(whole["stock"][:3])[1:-1] not in text
    assert left_out == []
    again = end(past)
    assert again.position == Position(1, 5)
    assert shown(at(past, 0)[1], BEN) == seen | {"counts": {"ann@acme": 0, "ben@acme": 6}}, "views count what is there"
    assert shown(at(past, 0)[1], None)["stock"] == []


def test_a_secret_does_not_affect_the_file_of_a_principal_who_cannot_see_it() -> None:
    files = []
    for seed in (1, 2):
        auction = Auction.simulate(by="seller@acme", title="A vase", minutes=10, seed=0)
        auction.visitor("ann@acme").bid(cents=100 * seed)
        files.append(seen_by(auction.history(), BEN)[0])
    assert files[0] == files[1]


@pytest.mark.slow
def test_a_test_continues_from_the_view_of_a_principal(game: Simulation, tmp_path: Path) -> None:
    past, _ = seen_by(game.history(), BEN)
    file = tmp_path / "seen.json"
    file.write_text(json.dumps(past))
    forked = Cards.simulate(history=str(file))
    assert forked.key == game.key
    ben = forked.visitor("ben@acme")
    assert ben.view()["hands"] == game.visitor("ben@acme").view()["hands"]
    assert len(ben.view()["hands"]) == 6
    with pytest.raises(UnknownDocument):
        at(past, 2)
    assert replay(past).commands == 0


def test_a_principal_whom_the_gate_refused_saw_nothing() -> None:
    auction = Auction.simulate(by="seller@acme", title="A vase", minutes=10)
    with pytest.raises(PermissionDenied):
        seen_by(auction.history(), Principal("eve", "elsewhere"))


def test_a_fork_in_a_cluster_begins_where_its_source_was_and_its_history_replays(game: Simulation) -> None:
    history = cut(game.history(), Position(1, 4))
    copy = DocumentId(game.space, "copy")
    assert game.node.operator(Kind.FORK, copy, "root@acme", order(history)) == Position(1, 5)
    live = game.node.document(copy)
    assert live.instance is not None
    assert json.loads(live.instance.view(BEN)) == shown(at(history, 4)[1], BEN)
    made = game.node.history(copy)
    assert [(row["kind"], row["sender"], row["position"]["index"]) for row in made["commands"]] == [("fork", "root@acme", 5)]
    assert (replay(made).equal, replay(made).chain) == (True, "verified")
    with pytest.raises(DocumentExists):
        game.node.operator(Kind.FORK, copy, "root@acme", order(history))
    game.restart()
    assert game.node.document(copy).instance is not None
    assert game.visitor("ben@acme").position == Position(1, 5), "the source is where it was"


def test_a_fork_has_the_blobs_of_its_source() -> None:
    album = Album.simulate(by="ann@acme")
    tea = Blob(b"tea" * 100, "image/png")
    name = album.visitor("ann@acme").hang(picture=tea)
    copy = DocumentId(album.space, "copy")
    album.node.operator(Kind.FORK, copy, "root@acme", order(album.history()))
    album.key = copy.key
    album.restart()
    assert album.visitor("ann@acme").blob(name).data == tea.data


def test_a_fork_has_no_armed_alarms_and_repeats_no_asks() -> None:
    auction = Auction.simulate(by="seller@acme", title="A vase", minutes=10)
    auction.visitor("ann@acme").bid(cents=100)
    history = auction.history()
    copy = DocumentId(auction.space, "copy")
    auction.node.operator(Kind.FORK, copy, "root@acme", order(history))
    made = auction.node.document(copy)
    assert made.due_ms is None
    auction.advance(timedelta(hours=1))
    assert auction.visitor("ann@acme").view()["closed"]
    assert [row["kind"] for row in auction.node.history(copy)["commands"]] == ["fork"]


def test_an_invalid_fork_order_creates_nothing(game: Simulation) -> None:
    history, copy = game.history(), DocumentId(game.space, "copy")
    wrong: list[tuple[dict[str, Any], str]] = [
        (order(history, state=base64.b64encode(b"nothing").decode()), "invalid document state"),
        (order(history, state=base64.b64encode(b"\x81\xa1x\x01").decode()), "cannot be loaded"),
        (order(history, position=[0, 0]), "position"),
        ({"source": "x"}, "invalid fork request"),
    ]
    for told, why in wrong:
        with pytest.raises(InvalidRequest, match=why):
            game.node.operator(Kind.FORK, copy, "root@acme", told)
    with pytest.raises(CodeMissing, match="is deployed"):  # a leader cannot know that it was never deployed
        game.node.operator(Kind.FORK, copy, "root@acme", order(history, code="00" * 32))
    assert game.node.document(copy).epoch == 0


def test_texts_of_a_fork_are_edited_at_the_positions_that_clients_see() -> None:
    """A text remembers the index of its last edit. If a fork's index began at 1 again, it would refuse edits for a while."""
    note = SharedText.simulate(by="ann@acme")
    ann = note.visitor("ann@acme")
    for number in range(5):
        ann.edit(patches=[{"at": 0, "insert": str(number)}])
    copy = DocumentId(note.space, "copy")
    position = note.node.operator(Kind.FORK, copy, "root@acme", order(note.history()))
    assert position == Position(1, 7)
    note.key = copy.key
    carl, dave = note.visitor("carl@acme"), note.visitor("dave@acme")
    carl.edit(patches=[{"at": 0, "insert": "> "}], base=position.index)
    dave.edit(patches=[{"at": 5, "insert": "!"}], base=position.index)
    assert carl.view()["body"] == "> 43210!"


LETTERS = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read


class Letter(Record):
    @read.policy
    def is_reader(self, who: Principal) -> bool:
        return who == self.reader

    reader: Principal
    body: str = field.visible(is_reader)


class Box(Document):
    gate = anyone
    letters: Table[Letter] = field.public()

    @on.message
    def send(self, ctx: Command, reader: Principal, body: str) -> None:
        self.letters.put(Letter(reader, body))
"""


def test_a_record_of_which_only_a_part_was_shown_is_left_out_and_named(define: Define) -> None:
    box = define(LETTERS).Box.simulate()
    ann = box.visitor("ann@acme")
    ann.send("send", {"reader": "ben@acme", "body": "to ben"})
    ann.send("send", {"reader": "cid@acme", "body": "to cid"})
    past, left_out = seen_by(box.history(), BEN)
    assert "to cid" not in json.dumps(past)
    letters = shown(at(past, 0)[1], None)["letters"]
    assert [letter["body"] for letter in letters.values()] == ["to ben"]
    (hidden,) = [name for name, letter in past["seen"]["view"]["letters"].items() if letter["reader"] == "cid@acme"]
    assert left_out == [f"/letters/{hidden}"]


def test_a_history_continues_at_its_end_and_its_alarms_fire_on_time(tmp_path: Path) -> None:
    began = datetime(2026, 5, 4, tzinfo=UTC)
    auction = Auction.simulate(by="seller@acme", title="A vase", minutes=10, now=began)
    (tmp_path / "auction.json").write_text(json.dumps(auction.history()))
    again = Auction.simulate(history=str(tmp_path / "auction.json"))
    assert again.now == began
    again.advance(timedelta(minutes=9))
    assert not again.state["closed"]
    again.advance(timedelta(minutes=2))
    assert again.state["closed"], "nobody has used it"


PLACE = {"position": {"epoch": 1, "index": 1}}


@pytest.mark.parametrize("commands", [5, [5], [{}], [PLACE], [PLACE | {"time_ms": 10**18}]])
def test_a_history_with_unreadable_commands_is_refused(game: Simulation, tmp_path: Path, commands: Any) -> None:
    (tmp_path / "cards.json").write_text(json.dumps(game.history() | {"commands": commands}))
    with pytest.raises(InvalidRequest, match="is not an exported history"):
        Cards.simulate(history=tmp_path / "cards.json")


def test_a_history_continues_if_its_code_was_deployed_without_the_name_of_the_class(game: Simulation, tmp_path: Path) -> None:
    """`moot space deploy cards cards.py` names the file only; a test has the class."""
    history = game.history()
    ((code, encoded),) = history["bundles"].items()
    deployed = replace(decode(base64.b64decode(encoded)), entry="cards").encode()
    text = json.dumps(history).replace(code, code_hash(deployed).hex()).replace(encoded, base64.b64encode(deployed).decode())
    assert code not in text
    (tmp_path / "cards.json").write_text(text)
    again = Cards.simulate(history=tmp_path / "cards.json")
    again.visitor("ann@acme").draw()
    assert again.visitor("ben@acme").view()["players"] == ["ann@acme", "ben@acme"]


def test_a_test_continues_a_history_of_an_earlier_format_under_the_current_rules(monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        simulate_stored(patch, 6, pinned=False)
        old = Cards.simulate(by="ann@acme")
        old.visitor("ben@acme").sit()
        (tmp_path / "cards.json").write_text(json.dumps(old.history()))
    game = Cards.simulate(history=tmp_path / "cards.json")
    game.visitor("ann@acme").deal()
    assert game.visitor("ben@acme").view()["hands"]
