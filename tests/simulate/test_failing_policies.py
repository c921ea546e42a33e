"""Tests that a failing gate or policy denies access and reports the author's line, whichever operation evaluated it."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.handlers.increments import IncrementBatch, IncrementResult, decode_added, encode_additions
from cluster.documents.runtime import ADDED_CHANNEL, Code, Invocation
from cluster.errors import PermissionDenied
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, Principal
from cluster.simulate.document import files_of
from cluster.simulate.importing import load
from cluster.tools.devserver.development_node import DevelopmentNode
from cluster.tools.rpc.next_steps import next_step

SOURCE = """
from cluster import Command, Document, Event, Presence, Principal, Record, Tally, field, on, read


class Shown(Event):
    n: int


class Seat(Record):
    row: int


class Stage(Document):
    broken: str = field.private("")

    def check(self, what: str) -> bool:
        return {"": True}[what if self.broken == what else ""]

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.check("gate")

    @read.policy
    def may_act(self, who: Principal) -> bool:
        return self.check("allow")

    @read.policy
    def may_hear(self, who: Principal) -> bool:
        return self.check("event")

    @read.policy
    def may_see_seats(self, who: Principal) -> bool:
        return self.check("presence")

    @read.policy
    def may_clap(self, who: Principal) -> bool:
        return self.check("tally")

    seats: Presence[Seat] = field.visible(may_see_seats)
    claps: Tally = field.public(add=may_clap)

    @on.message
    def break_(self, ctx: Command, what: str) -> None:
        self.broken = what

    @on.message(allow=may_act)
    def act(self, ctx: Command) -> None:
        ctx.emit(Shown(1), to=self.may_hear)
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "stage.py"
    path.write_text(SOURCE)
    return path


@pytest.mark.parametrize(
    ("what", "policy", "denied"),
    [
        ("gate", "enter", "gate raised an error"),
        ("allow", "may_act", "`allow` policy raised an error"),
        ("event", "may_hear", ""),
        ("presence", "may_see_seats", ""),
    ],
)
def test_the_failing_line_appears_in_the_errors(file: Path, what: str, policy: str, denied: str) -> None:
    stage = load(file).simulate(by="ann@acme")
    ann = stage.visitor("ann@acme")
    screen = ann.watch()
    ann.break_(what=what)
    if denied:
        with pytest.raises(PermissionDenied, match=denied) as refused:
            ann.act()
        assert refused.value.__notes__ == [stage.errors[-1]], "the test that fails shows it too"
        assert "moot space errors" in next_step(refused.value)
    else:
        ann.act()
    assert len(screen.events) == (what == "presence"), "what fails admits nobody"
    assert stage.errors, "and it is told"
    assert all(f"in {policy}\n" in error and f"KeyError: '{what}'" in error for error in stage.errors)


def test_the_failing_line_is_reported_once_for_coalesced_increments(file: Path) -> None:
    cls = load(file)
    program = BundleLoader().load(files_of(cls)[0].encode())
    stage = program.new(DocumentId("stage", "main"))
    additions = encode_additions(IncrementBatch("claps", {"ann@acme": 1, "ben@acme": 2}))
    for index, (channel, payload) in enumerate(
        (("", b"{}"), ("break_", b'{"what":"tally"}'), (ADDED_CHANNEL, additions), ("break_", b'{"what":""}')), 1
    ):
        outcome = stage.run(Invocation(channel, payload, Principal("ann", "acme"), 1_000, bytes(32), index))
        if channel == ADDED_CHANNEL:
            denied = {"by": "allow", "error_id": outcome.error_id}
            assert decode_added(outcome.answer) == IncrementResult(None, {"ann@acme": denied, "ben@acme": denied})
            assert outcome.error.endswith("KeyError: 'tally'")
        else:
            assert (outcome.code, outcome.error) == (Code.OK, "")


def test_a_policy_that_denies_is_not_an_error(tmp_path: Path, file: Path) -> None:
    (tmp_path / "strict.py").write_text(SOURCE.replace('return self.check("allow")', "return False"))
    stage = load(tmp_path / "strict.py").simulate(by="ann@acme")
    with pytest.raises(PermissionDenied, match="`allow` policy denied"):
        stage.visitor("ann@acme").act()
    assert stage.errors == []


def test_moot_dev_prints_the_failing_line(file: Path) -> None:
    printed: list[str] = []
    node = DevelopmentNode(file, lambda: 1_800_000_000_000, 1, printed.append)
    node.look_at_files()
    main = node.document("", "main")
    for kind, channel, payload in (
        (Kind.CREATE, "", b"{}"),
        (Kind.SEND, "break_", b'{"what": "allow"}'),
        (Kind.SEND, "act", b"{}"),
        (Kind.SEND, "break_", b'{"what": ""}'),
    ):
        node.submit("ann", main, kind, channel, payload)
    (told,) = printed
    assert told.startswith("stage/main: act failed for ann@local\n")
    assert told.endswith('in check\n    return {"": True}[what if self.broken == what else ""]\nKeyError: \'allow\'\n')
