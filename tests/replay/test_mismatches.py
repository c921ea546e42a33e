"""Tests that no function returns a state that depends on a command whose replay differs from the log."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster import Principal
from cluster.documents.deploy.bundle import from_path
from cluster.errors import ReplayDiffers
from cluster.examples import counter
from cluster.examples.chat import Room
from cluster.foundation.session.operations import Kind
from cluster.replay import cursor, timeline
from cluster.replay.audit import audit
from cluster.replay.cursor import Cursor
from cluster.replay.verify import replay
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.replays import history_of
from tests.node.core.world import tallies

ANN = Principal("ann", "acme")
READERS = {
    "at": lambda history: timeline.at(history, 3),
    "end": timeline.end,
    "steps": lambda history: next(each for each in timeline.steps(history) if each.position.index == 3),
    "states": lambda history: next(at for at, _ in timeline.states(history) if at.index == 3),
    "views_of": lambda history: timeline.views_of(history, ANN),
    "seen_by": lambda history: timeline.seen_by(history, ANN),
    "difference": lambda history: timeline.difference(history, 1, 4, None),
    "causes": lambda history: timeline.causes(history, "/title"),
    "repaired": lambda history: timeline.repaired(history, b'{"reason": "r", "patch": []}', ANN),
    "audit": lambda history: audit(history, ANN, 2, None),
    "cursor": lambda history: Cursor(history).go_to(4),
}


def history_with(logged, *, recreated=False):
    """Return a history in which the log has other values for the command at 1.3."""
    room = Room.simulate(by="ann@acme", title="tea")
    ann = room.visitor("ann@acme")
    for text in "abc":
        ann.say(text=text)
    if recreated:
        ann.delete()
        ann.create(title="coffee")
    history = room.history()
    history["commands"][2] |= logged
    return history


@pytest.mark.parametrize(
    "logged", [{"code": "REFUSED"}, {"answer": '"other"'}, {"payload": '{"text":"other"}'}], ids=["code", "answer", "write"]
)
@pytest.mark.parametrize("reader", READERS)
def test_every_reader_names_the_command_that_differs(reader, logged):
    with pytest.raises(ReplayDiffers, match=r"differs from the log at 1\.3"):
        READERS[reader](history_with(logged))


def test_a_mismatch_is_reported_instead_of_the_error_that_follows_it():
    history = history_with({"code": "REFUSED"})
    history["commands"][3]["channel"] = "unknown"
    with pytest.raises(ReplayDiffers):
        timeline.end(history)


def test_states_that_do_not_depend_on_the_command_are_available(monkeypatch):
    monkeypatch.setattr(cursor, "RECORD_EVERY", 2)
    history = history_with({"code": "REFUSED"}, recreated=True)
    assert not replay(history).equal
    assert timeline.at(history, 2, 1)[1].state()["title"] == "tea"
    assert timeline.at(history, 0)[1].state()["title"] == "coffee"
    going = Cursor(history)
    for independent in (6, 2, 6):
        going.go_to(independent)
        with pytest.raises(ReplayDiffers):
            going.go_to(4)


def test_a_state_within_a_log_entry_is_confirmed_by_the_end_of_that_entry(monkeypatch):
    monkeypatch.setattr(cursor, "RECORD_EVERY", 1)
    world, client = tallies(nodes=1, shards=1, loader=lambda node: AnyLoader())
    client.deploy("counter", from_path(Path(counter.__file__)).encode())
    client.result(Kind.CREATE, "a", space="counter")
    client.submit_all(*[client.operation(Kind.SEND, "a", "add", {"amount": 1}, space="counter") for _ in range(3)])
    world.run(100)
    history = history_of(world, "counter", "a")
    assert ["chain" in row for row in history["commands"]] == [True, True, False, True]
    going = Cursor(history)
    for place in (4, 3, 4):
        going.go_to(place)
        assert going.instance.state() == timeline.at(history, place)[1].state()

    history["commands"][2]["time_ms"] += 1
    assert timeline.at(history, 2)[0].index == 2
    for read in (lambda: timeline.at(history, 3), lambda: Cursor(history).go_to(3)):
        with pytest.raises(ReplayDiffers, match=r"at 1\.3: the writes are not equal"):
            read()
