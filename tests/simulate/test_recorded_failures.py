"""Tests that every place that runs read-only author code records its failures."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from moot import read

import cluster
from cluster.errors import ClusterError
from cluster.node.core.clients.listings import check_may_list
from cluster.simulate import load, simulate

ANN = "ann@acme"
SOURCE = """from moot import Aggregate, Command, Document, Principal, Record, Table, field, link, measure, on, read
def run(place: str, who: Principal | None = None) -> bool:
    if place == PLACE and (who is None or who.agent == "ann"):
        BUG
    return True
class Secret(Record):
    @read.policy
    def shows(self, who: Principal) -> bool:
        return run("record", who)
    text: str = field.visible(shows, default="")
class Row(Record):
    text: str = ""
class Room(Document):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return run("gate", who)
    @read.listing
    def lists(self, who: Principal) -> bool:
        return run("listing", who)
    @read.policy
    def sees(self, who: Principal) -> bool:
        return run("field", who)
    @read.policy
    def sees_row(self, row: Row, who: Principal) -> bool:
        return run("row", who)
    @read.export
    def size(self) -> int:
        return int(run("export"))
    note: str = field.visible(sees, default="")
    rows: Table[Row] = field.visible(sees_row)
    other = link(size, key=lambda self: "" if run("link") else "")
    @on.construct
    def begin(self, ctx: Command) -> None:
        self.rows.put(Row())
    @on.message
    def tell(self, ctx: Command) -> Secret:
        return Secret()
    @read.view
    def best(self) -> bool:
        return run("view")
    @read.http("/")
    def page(self) -> str:
        return str(run("http"))
class Rooms(Aggregate, source=Room.size):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return run("aggregate", who)
    @read.feed
    def follows(self, who: Principal) -> bool:
        return run("feed", who)
    count = measure.count()
"""


def view(room):
    room.visitor(ANN).view()


def list_keys(room):
    core = room.node.core
    secure = Mock(space=core.metadata.space, suspends=core.metadata.suspends)
    secure.current.access.allows.return_value = False
    check_may_list(secure, core.programs, core.clients.streams._gates, room.document.space, ANN)


PLACES = {
    "gate": ("gate", view),
    "aggregate": ("gate", lambda room: room.aggregate("Rooms", by=ANN)),
    "feed": ("feed", lambda room: room.feed("Rooms", by=ANN)),
    "listing": ("listing", list_keys),
    "field": ("policy", view),
    "row": ("policy", view),
    "record": ("policy", lambda room: room.visitor(ANN).tell()),
    "export": ("export", lambda room: room.aggregate("Rooms")),
    "link": ("export", lambda room: None),
    "view": ("view", view),
    "http": ("http", lambda room: room.visitor(ANN).http.get("/")),
}
"""For each place, the decorator of `read` that it belongs to, and how to make it run."""


@pytest.mark.parametrize(
    ("bug", "error"), [("1 // 0", "ZeroDivisionError"), ("sum(range(10**9))", "BudgetExceeded")], ids=["raises", "overruns"]
)
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.slow
def test_a_failure_is_recorded_with_its_line(place, bug, error, tmp_path):
    (tmp_path / "room.py").write_text(SOURCE.replace("PLACE", repr(place)).replace("BUG", bug))
    room = simulate(load(tmp_path / "room.py"), by="bob@acme")
    with suppress(ClusterError):
        PLACES[place][1](room)
    assert room.errors
    assert all(f"line 4, in run\n    {bug}\n{error}" in text for text in room.errors), room.errors


def test_every_decorator_has_a_place():
    decorators = {name for name in dir(read) if not name.startswith("_")} - {"policy_of"}  # it decorates no function
    assert decorators == {decorator for decorator, _ in PLACES.values()}


def test_no_other_module_starts_author_code():
    """A new module that starts the meter must pass its failures to `record_failure`, and needs a place above."""
    root = Path(cluster.__file__).parent
    starting = {
        path.relative_to(root).as_posix()
        for path in root.rglob("*.py")
        if re.search(rb"(METER|meter)\.begin\(", path.read_bytes())
    }
    assert starting == {
        "documents/declaration/stateless_gate.py",  # `GateResult.failure`
        "documents/views/evaluator.py",  # `Instance.read_failures`
        "documents/execution/command_gate.py",  # `Outcome.error`
        "documents/execution/instance.py",  # `Outcome.error`
        "documents/execution/repairs.py",  # the operator receives the error
        "documents/deploy/loader.py",  # the deployment is rejected
    }
