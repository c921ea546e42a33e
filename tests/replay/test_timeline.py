"""Tests for reconstructing a document's earlier states from its history: views, diffs, causes and audits."""

from __future__ import annotations

import base64
import copy
import json
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.errors import ClusterError, InvalidRequest, PermissionDenied, UnknownDocument
from cluster.examples.album import Album
from cluster.examples.chat import Room
from cluster.examples.counter import Counter
from cluster.examples.poll import Poll
from cluster.examples.tictactoe import CellTaken, Game
from cluster.ids import Position, Principal
from cluster.replay.altered_values import another
from cluster.replay.audit import audit
from cluster.replay.file import read_export
from cluster.replay.timeline import ABSENT, at, causes, cut, difference, end, repaired, seen_by, shown
from cluster.replay.verify import Replay, replay
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.simulate import Simulation
from tests.simulate.conftest import Define

ANN, BEN = Principal("ann", "acme"), Principal("ben", "acme")


@pytest.fixture(name="game")
def played_game() -> Simulation:
    game = Game.simulate(by="ann@acme")
    ann, ben = game.visitor("ann@acme"), game.visitor("ben@acme")
    ben.join()
    for number, cell in enumerate((4, 0, 2)):
        (ann, ben)[number % 2].play(cell=cell)
    with pytest.raises(CellTaken):
        ben.play(cell=4)
    ben.play(cell=6)
    return game


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_history_is_read_as_shells_and_editors_write_it(game: Simulation, tmp_path: Path, encoding: str) -> None:
    exported = game.history() | {"note": "café"}
    file = tmp_path / "game.json"
    file.write_text(json.dumps(exported, ensure_ascii=False), encoding=encoding)
    assert read_export(file) == exported


def test_an_unknown_command_kind_is_refused(game: Simulation, tmp_path: Path) -> None:
    file = tmp_path / "game.json"
    file.write_text(json.dumps(game.history()).replace('"create"', '"CREATE"'))
    with pytest.raises(InvalidRequest, match=r"unknown command kind 'CREATE'.*commands\[0\]"):
        read_export(file)


def test_an_invalid_history_file_is_rejected_with_its_name_and_the_cause(game: Simulation, tmp_path: Path) -> None:
    exported = game.history()
    row = {name: value for name, value in exported["commands"][0].items() if name != "answer"}
    file = tmp_path / "game.json"
    for written, why in (
        ("", "line 1"),
        ("[]", "not a JSON object"),
        ("{}", "no 'format'"),
        (json.dumps(exported | {"commands": [row]}), "`answer`"),
    ):
        file.write_text(written)
        with pytest.raises(InvalidRequest, match=f"{file.name}.*{why}"):
            read_export(file)


def test_every_position_shows_the_view_that_it_had_then() -> None:
    room = Room.simulate(by="ann@acme", title="tea")
    ann, ben = room.visitor("ann@acme"), room.visitor("ben@acme")
    seen: list[tuple[int, Any, Any]] = []

    def look() -> None:
        assert ann.position is not None
        seen.append((ann.position.index, ann.view(), ben.view()))

    look()
    for text in ("one", "two"):
        ann.say(text=text)
        look()
    ann.invite(who="ben@acme")
    look()
    ann.expel(who="ben@acme")
    look()
    history = room.history()
    for index, to_ann, to_ben in seen:
        position, instance = at(history, index)
        assert position == Position(1, index)
        assert shown(instance, ANN) == to_ann
        assert shown(instance, BEN) == to_ben
    assert shown(at(history, 0)[1], None)["members"] == ["ann@acme"]


def test_difference_is_the_patch_between_two_positions(game: Simulation) -> None:
    before, after, patch = difference(game.history(), 2, 4, ANN)
    assert (before, after) == (Position(1, 2), Position(1, 4))
    assert {(each["op"], each["path"], each["value"]) for each in patch} == {
        ("replace", "/board/4", "X"),
        ("replace", "/board/0", "O"),
        ("replace", "/moves", 2),
    }


def without_beginning(history: dict[str, Any], commands: int) -> dict[str, Any]:
    """The history as it is left when nodes have deleted so many commands."""
    live = end(cut(history, Position(1, commands)))
    record = base64.b64encode(live.record()).decode()
    return history | {"commands": history["commands"][commands:], "whole": False, "record": record}


def test_a_history_without_its_beginning_shows_the_same_from_there_on(game: Simulation) -> None:
    history = game.history()
    left = without_beginning(history, 3)
    for index in (0, 3, 4, 5, 6):
        assert shown(at(left, index)[1], BEN) == shown(at(history, index)[1], BEN)
    assert difference(left, 3, 5, ANN) == difference(history, 3, 5, ANN)
    found = causes(left, "/board/0")
    assert [(each.position.index, each.before, each.after) for each in found] == [(4, "", "O")]
    assert causes(left, "/board/4") == []
    assert audit(left, ANN, 4, None).viewed == 4
    verdict = replay(left)
    assert (verdict.differences, verdict.chain) == ([], "verified")
    with pytest.raises(UnknownDocument, match=r"no position 1\.2 in this history: it begins at 1\.3"):
        at(left, 2)


def test_the_history_of_a_principal_omits_the_initial_checkpoint(game: Simulation) -> None:
    """The checkpoint has all private fields, and the file is for people who may not see the whole document."""
    history = game.history()
    assert seen_by(without_beginning(history, 3), BEN) == seen_by(history, BEN)


def test_a_document_whose_commands_are_all_deleted_shows_its_current_state(game: Simulation) -> None:
    history = game.history()
    left = without_beginning(history, len(history["commands"]))
    assert left["commands"] == []
    position, instance = at(left, 0)
    assert (position.index, shown(instance, ANN)) == (len(history["commands"]), shown(at(history, 0)[1], ANN))
    order = msgspec.json.encode({"patch": [{"op": "replace", "path": "/moves", "value": 0}], "reason": "again"})
    assert repaired(left, order, ANN)[1] == [{"op": "replace", "path": "/moves", "value": 0}]


def test_a_difference_replays_the_history_once(game: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[int] = []
    step = Replay.step

    def counted(replay: Replay, row: dict[str, Any]) -> Any:
        ran.append(row["position"]["index"])
        return step(replay, row)

    monkeypatch.setattr(Replay, "step", counted)
    history = game.history()
    difference(history, 2, 4, ANN)
    assert ran == [1, 2, 3, 4]
    for first, last in ((0, 4), (9, 0), (2, 99), (4, 2)):
        with pytest.raises(UnknownDocument):
            difference(history, first, last, ANN)


def test_causes_are_the_commands_that_changed_a_value_and_no_others(game: Simulation) -> None:
    (cell,) = causes(game.history(), "/board/4")[1:]
    assert (cell.position, cell.row["sender"], cell.before, cell.after) == (Position(1, 3), "ann@acme", "", "X")
    moves = causes(game.history(), "/moves")
    assert [(cause.position.index, cause.after) for cause in moves] == [(1, 0), (3, 1), (4, 2), (5, 3), (7, 4)]
    assert moves[0].before is ABSENT
    assert causes(game.history(), "/nothing/here") == []
    with pytest.raises(InvalidRequest):
        causes(game.history(), "board")


def test_a_position_that_does_not_exist_is_refused(game: Simulation) -> None:
    history = game.history()
    for index, epoch in ((8, 0), (99, 0), (1, 2)):
        with pytest.raises(UnknownDocument):
            at(history, index, epoch)
    broken = copy.deepcopy(history)
    del broken["commands"][0]
    with pytest.raises(InvalidRequest):
        at(broken, 3)
    broken = copy.deepcopy(history)
    del broken["commands"][2]["seed"]
    with pytest.raises(InvalidRequest):
        at(broken, 3)


def test_a_deleted_document_has_earlier_states_and_no_newest_one() -> None:
    room = Room.simulate(by="ann@acme", title="tea")
    ann = room.visitor("ann@acme")
    ann.delete()
    with pytest.raises(UnknownDocument):
        at(room.history(), 0)
    assert shown(at(room.history(), 1)[1], ANN)["title"] == "tea"
    ann.create(title="coffee")
    assert shown(at(room.history(), 0)[1], ANN)["title"] == "coffee"
    assert shown(at(room.history(), 1, epoch=1)[1], ANN)["title"] == "tea"


def test_the_end_of_an_epoch_has_nothing_of_the_epoch_after_a_recovery() -> None:
    counter = Counter.simulate(by="ann@acme")
    ann = counter.visitor("ann@acme")
    for _ in range(3):
        ann.add(amount=1)
    history = counter.history()
    for row in history["commands"][2:]:
        row["position"]["epoch"] += EPOCHS_SKIPPED
        del row["chain"]  # it covers the epoch
    position, instance = at(history, 0, epoch=1)
    assert (position, instance.state()["total"]) == (Position(1, 2), 1)
    assert difference(history, 1, 0, None, epoch=1)[1:] == (
        Position(1, 2),
        [{"op": "replace", "path": "/total", "value": 1}],
    )
    assert at(history, 0)[1].state()["total"] == 3


def test_a_denied_deletion_is_part_of_the_history() -> None:
    """A class without @on.delete denies it, and the command stays in the history."""
    counter = Counter.simulate(by="ann@acme")
    ann = counter.visitor("ann@acme")
    with pytest.raises(PermissionDenied):
        ann.delete()
    ann.add(amount=3)
    assert at(counter.history(), 0)[1].state()["total"] == 3
    assert counter.replay().equal


def test_an_audit_finds_no_difference_if_the_viewer_may_not_see_the_secret() -> None:
    poll = Poll.simulate(by="ann@acme", question="?", options=["red", "blue"])
    ann, ben = poll.visitor("ann@acme"), poll.visitor("ben@acme")
    ann.vote(option="red")
    ben.vote(option="red")
    hidden = audit(poll.history(), BEN, 2, '{"option": "blue"}')
    assert hidden.hidden
    assert (hidden.viewed, hidden.views) == (3, ["voters", "result", "mine"])
    ann.close()
    seen = audit(poll.history(), BEN, 2, '{"option": "blue"}')
    assert (seen.hidden, seen.differing, seen.first) == (False, 1, Position(1, 4))
    assert {operation["path"] for operation in seen.seen} == {"/result/red", "/result/blue"}


def test_an_audit_without_a_payload_changes_the_words_of_the_command() -> None:
    room = Room.simulate(by="ann@acme", title="tea")
    room.visitor("ann@acme").say(text="The plan: 9 o'clock")
    found = audit(room.history(), BEN, 2, None)
    assert found.hidden
    assert json.loads(found.became) == {"text": "Gur cyna: 0 b'pybpx"}
    assert not audit(room.history(), ANN, 2, None).hidden
    with pytest.raises(InvalidRequest):
        audit(room.history(), BEN, 7, None)
    with pytest.raises(ClusterError):
        audit(room.history(), BEN, 2, '{"no such": 1}')


BELL = """
from datetime import timedelta

from cluster import Command, Document, Maybe, Refused, anyone, field, on

class Empty(Refused):
    pass

class Bell(Document):
    gate = anyone
    secret: str = field.private("")
    rings: int = field.public(0)
    guests: int = field.public(0)

    @on.construct
    def hang(self, ctx: Command, size: int = 1) -> None:
        if size < 0:
            raise Empty()

    @on.message
    def choose(self, ctx: Command, word: str) -> None:
        self.secret = word

    @on.message
    def guess(self, ctx: Command, word: str) -> bool:
        if word == self.secret:
            ctx.every(timedelta(seconds=1), self.ring, id="bell")
        return word == self.secret

    @on.message
    def stop(self, ctx: Command) -> None:
        ctx.cancel("bell")

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.rings += 1

    @on.message
    def ask(self, ctx: Command) -> None:
        ctx.ask(ctx.sender, self.secret, self.hear, timedelta(seconds=3))

    @on.answer
    def hear(self, ctx: Command, value: Maybe[str]) -> None:
        if value.get("") == self.secret:
            self.rings += 100

    @on.connect
    def come(self, ctx: Command) -> None:
        if self.secret == "closed":
            raise Empty()
        self.guests += 1
"""


@pytest.fixture(name="bell")
def hung_bell(define: Define) -> Simulation:
    bell = define(BELL).Bell.simulate(by="ann@acme", size=1)
    bell.visitor("ann@acme").choose(word="tea")
    return bell


def test_in_an_audit_alarms_fire_if_they_are_set_at_that_time(bell: Simulation) -> None:
    ann = bell.visitor("ann@acme")
    ann.guess(word="tea")
    bell.advance(timedelta(seconds=3))
    ann.stop()
    found = audit(bell.history(), BEN, 2, None)
    assert (found.first, found.seen) == (Position(1, 4), [{"op": "replace", "path": "/rings", "value": 0}])
    assert (found.differing, found.unmatched) == (4, 3)


def test_in_an_audit_alarms_fire_that_were_not_set_before(bell: Simulation) -> None:
    ann = bell.visitor("ann@acme")
    ann.guess(word="pie")
    bell.advance(timedelta(seconds=3))
    ann.stop()
    found = audit(bell.history(), BEN, 2, '{"word": "pie"}')
    assert (found.first, found.differing, found.unmatched) == (Position(1, 3), 2, 3)


def test_an_audit_compares_the_answers_that_the_viewer_got(bell: Simulation) -> None:
    bell.visitor("ben@acme").guess(word="coffee")
    found = audit(bell.history(), BEN, 2, '{"word": "coffee"}')
    assert found.seen == [{"op": "replace", "path": "/-answer", "value": True}]
    assert audit(bell.history(), ANN, 2, '{"word": "coffee"}').hidden


def test_an_audit_compares_the_events_that_the_viewer_was_sent(define: Define) -> None:
    room = define(WHISPER).Room.simulate(by="ann@acme")
    room.visitor("ann@acme").say(word="tea", to="ben@acme")
    assert audit(room.history(), Principal("eve", "acme"), 2, '{"word": "pie", "to": "ben@acme"}').hidden
    found = audit(room.history(), BEN, 2, '{"word": "pie", "to": "ben@acme"}')
    assert (found.first, found.seen) == (
        Position(1, 2),
        [{"op": "replace", "path": "/-events", "value": [{"Said": {"word": "pie", "to": "ben@acme"}}]}],
    )


WHISPER = """
from cluster import Command, Document, Event, Principal, anyone, on, read

class Said(Event):
    word: str
    to: Principal

class Room(Document):
    gate = anyone

    @read.policy
    def hears(self, said: Said, who: Principal) -> bool:
        return who == said.to

    @on.message
    def say(self, ctx: Command, word: str, to: Principal) -> None:
        ctx.emit(Said(word, to), to=self.hears)
"""


def test_an_audit_compares_the_events_of_alarms_that_only_the_changed_history_has(define: Define) -> None:
    source = BELL.replace("Document, Maybe", "Document, Event, Maybe").replace("self.rings += 1\n", "ctx.emit(Rang())\n")
    bell = define(source.replace("class Bell", "class Rang(Event):\n    pass\n\nclass Bell")).Bell.simulate(by="ann@acme")
    ann = bell.visitor("ann@acme")
    ann.guess(word="pie")
    bell.advance(timedelta(seconds=1.5))
    ann.stop()
    found = audit(bell.history(), BEN, 2, '{"word": ""}')
    assert found.seen == [{"op": "replace", "path": "/-events", "value": [{"Rang": {}}]}]


def test_an_audit_changes_the_answer_to_an_ask(bell: Simulation) -> None:
    ann = bell.visitor("ann@acme")
    ann.ask()
    (asked,) = ann.asks()
    asked.answer("tea")
    found = audit(bell.history(), BEN, 4, None)
    assert (json.loads(found.became)["value"], found.seen) == ("grn", [{"op": "replace", "path": "/rings", "value": 0}])


def test_an_audit_continues_despite_a_missing_ask_connection_or_document(bell: Simulation) -> None:
    ann = bell.visitor("ann@acme")
    ann.ask()
    ann.watch()
    ann.asks()[0].answer("tea")
    ann.drop()
    history = bell.history()
    assert [row["kind"] for row in history["commands"]] == ["create", "send", "send", "connect", "answer", "disconnect"]
    assert audit(history, BEN, 2, '{"word": "closed"}').first == Position(1, 4)
    assert audit(history, BEN, 5, None).seen == [{"op": "replace", "path": "/rings", "value": 0}]
    assert audit(history, BEN, 1, '{"size": -1}').differing == 6
    with pytest.raises(InvalidRequest, match="connect"):
        audit(history, BEN, 4, None)


WISHES = """
import enum
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Literal
from uuid import UUID

from cluster import Command, Document, Principal, Record, anyone, field, on

class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"

class Wish(Record):
    colour: Colour | None
    size: Literal[1, 2]
    by: Principal

class Wishes(Document):
    gate = anyone
    secret: str = field.private("")

    @on.message
    def wish(self, ctx: Command, what: list[Wish], when: datetime, takes: timedelta, costs: Decimal, id: UUID, big: int,
             data: bytes, by_day: dict[str, Colour]) -> None:
        self.secret = f"{what[0].colour} {when}"
"""


def test_an_audit_replaces_an_uploaded_file_by_another_one() -> None:
    album = Album.simulate(by="ann@acme")
    ann = album.visitor("ann@acme")
    film = ann.upload(bytes(300_000), "video/mp4")
    ann.hang(picture=film)
    became = json.loads(audit(album.history(), BEN, 2, None).became)["picture"]
    assert became["hash"] != film.hash
    assert (became["size"], became["media_type"]) == (film.size, film.media_type)


def test_an_audit_replaces_each_value_by_one_of_its_type(define: Define) -> None:
    wishes = define(WISHES).Wishes.simulate(by="ann@acme")
    given = {
        "what": [{"colour": "blue", "size": 1, "by": "ann@acme"}, {"colour": None, "size": 2, "by": "bo@acme"}],
        "when": "9999-12-31T23:59:59.000Z",
        "takes": "PT5S",
        "costs": "-9.50",
        "id": "00000000-0000-4000-8000-00000000000f",
        "big": str(2**63 - 1),
        "data": "AAE=",
        "by_day": {"mon": "red"},
    }
    wishes.visitor("ann@acme").send("wish", given)
    found = audit(wishes.history(), BEN, 2, None)
    assert found.hidden
    assert json.loads(found.became) == {
        "what": [{"colour": "red", "size": 2, "by": "naa@npzr"}, {"colour": None, "size": 1, "by": "ob@npzr"}],
        "when": "9999-12-30T23:59:59.000Z",
        "takes": "PT6S",
        "costs": "-0.61",
        "id": "11111111-1111-5111-9111-111111111110",
        "big": str(2**63 - 2),
        "data": "//4=",
        "by_day": {"zba": "blue"},
    }


NOTICE = """
from cluster import Command, Document, anyone, field, on


class Notice(Document):
    gate = anyone
    text: str = field.public("")
    sizes: dict[str, float] = field.public({})
    closed: bool = field.public(False)

    @on.message
    def pin(
        self, ctx: Command, cents: int, text: str = "", sizes: dict[str, float] | None = None, closed: bool = False
    ) -> None:
        self.text, self.sizes, self.closed = text, sizes or {}, closed
"""


@pytest.mark.parametrize(
    "public",
    [{"text": text} for text in ("4711", "секрет", "秘密", "👍", "?!")] + [{"sizes": {"tea": 1e300}}, {"closed": True}],
    ids=str,
)
def test_an_audit_never_reports_public_data_as_hidden(define: Define, public: dict[str, Any]) -> None:
    notice = define(NOTICE).Notice.simulate(by="ann@acme")
    notice.visitor("ann@acme").send("pin", {"cents": 5, **public})
    assert not audit(notice.history(), BEN, 2, None).hidden


@pytest.mark.parametrize("text", ["the 2nd plan", "секрет", "秘密", "👍", "?!"])
def test_an_audit_preserves_the_byte_length_of_a_string(text: str) -> None:
    other = another(text)
    assert other != text
    assert len(other.encode()) == len(text.encode())


CLUB = """
from cluster import Command, Document, Principal, field, on, read


class Club(Document):
    open: bool = field.public(True)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.open

    @on.message
    def close(self, ctx: Command) -> None:
        self.open = False
"""


def test_a_principal_that_the_gate_refused_then_is_refused_now(define: Define) -> None:
    club = define(CLUB).Club.simulate()
    club.visitor("ann@acme").close()
    assert shown(at(club.history(), 1)[1], ANN) == {"open": True}
    with pytest.raises(PermissionDenied):
        shown(at(club.history(), 2)[1], ANN)
    assert shown(at(club.history(), 2)[1], None) == {"open": False}


def test_replay_of_a_simulation_verifies_its_chain(game: Simulation) -> None:
    verdict = game.replay()
    assert (verdict.equal, verdict.chain, verdict.commands) == (True, "verified", 7)


def test_a_simulation_continues_from_the_end_of_a_history(game: Simulation, tmp_path: Path) -> None:
    history = game.history()
    history["commands"] = history["commands"][:5]
    history["position"] = {"epoch": 1, "index": 5}
    file = tmp_path / "game.json"
    file.write_text(json.dumps(history))
    forked = Game.simulate(history=str(file))
    ann, ben = forked.visitor("ann@acme"), forked.visitor("ben@acme")
    assert ben.view() == shown(at(game.history(), 5)[1], BEN)
    ben.play(cell=8)
    assert ann.view()["board"] == ["O", "", "X", "", "X", "", "", "", "O"]
    assert ben.position == Position(1, 6)
    forked.restart()
    assert ann.view()["moves"] == 4
