"""Tests for rollbacks in a simulation: renames are undone, and whatever is lost is announced."""

from __future__ import annotations

import itertools
import json
import random
from datetime import timedelta

import pytest

from cluster.errors import DocumentSuspended, InvalidBundle, InvalidRequest
from cluster.replay.dropped_values import regained
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.rollbacks import RollbackEffects
from tests.seeds import share
from tests.simulate.conftest import Define

HEAD = "from cluster import Command, Document, Record, Table, anyone, field, on\n"
NAMES = ("a", "b", "c", "d")


def declared(fields, kind="str", default='""'):
    """Return the declarations of fields that are written as `name` or `name<was`."""
    lines = []
    for each in fields:
        name, _, was = each.partition("<")
        lines.append(f"    {name}: {kind} = field.public({default}{f', was={was!r}' if was else ''})\n")
    return "".join(lines)


def flat(version, *fields, **options):
    """Return a class with these fields, whose message `fill` writes each field's name into it."""
    writes = "".join(f"        self.{name} = {name!r}\n" for name in (each.partition("<")[0] for each in fields))
    head = f"{HEAD}class Board(Document, version={version}):\n    gate = anyone\n"
    return f"{head}{declared(fields, **options)}    @on.message\n    def fill(self, ctx: Command) -> None:\n{writes}"


@pytest.mark.parametrize(
    ("versions", "expected", "dropped", "reset"),
    [
        (["a", "b<a"], {"a": "b"}, set(), set()),
        (["a", "b<a", "c<b"], {"a": "c"}, set(), set()),
        (["a", "b<a", "b x"], {"a": "b"}, {"x"}, set()),
        (["a b", "a<b b<a"], {"a": "b", "b": "a"}, set(), set()),
        (["a b", "a<b b<a", "a<b b<a x"], {"a": "b", "b": "a"}, {"x"}, set()),
        (["a b", "b<a"], {"a": "b", "b": ""}, set(), {"b"}),
        (["a", "b<a", "a<b"], {"a": "a"}, set(), set()),
        (["a", "b<a", "b a"], {"a": "b"}, {"a"}, set()),
        (["a", "x", "a<x"], {"a": ""}, {"a", "x"}, {"a"}),
    ],
)
def test_rollbacks_undo_the_renames_of_all_versions(define: Define, versions, expected, dropped, reset) -> None:
    first, *later = [define(flat(version, *fields.split())).Board for version, fields in enumerate(versions, 1)]
    board = first.simulate()
    for cls in later:
        board.deploy(cls)
    ann = board.visitor("ann@acme")
    ann.fill()
    effects = [board.rollback() for _ in later][-1]
    assert ann.view() == expected
    assert (set(effects.fields_dropped), set(effects.fields_reset)) == (dropped, reset)
    assert board.replay().equal


def test_a_rollback_that_needs_no_renames_logs_the_command_of_earlier_releases(define: Define, monkeypatch) -> None:
    monkeypatch.setattr(ClusterMetadata, "log_version", 8)
    board = define(flat(1, "a")).Board.simulate()
    ann = board.visitor("ann@acme")
    board.deploy(define(flat(2, "a", "x")).Board)
    ann.fill()
    board.rollback()
    assert ann.view() == {"a": "a"}
    upgrades = [row for row in board.node.history(board.document)["commands"] if row["kind"] == "upgrade"]
    assert [list(json.loads(row["payload"])) for row in upgrades] == [["before", "deployment"]] * 2


def test_before_log_version_9_a_renamed_and_widened_field_is_reset_and_can_be_recovered(define: Define, monkeypatch) -> None:
    monkeypatch.setattr(ClusterMetadata, "log_version", 8)
    board = define(flat(1, "a", "c")).Board.simulate()
    wider = define(flat(2, "b<a", "d<c").replace("b: str", "b: str | None")).Board
    board.deploy(wider)
    ann = board.visitor("ann@acme")
    ann.fill()
    assert board.rollback() == RollbackEffects(True, ("b",), ("a",))
    assert ann.view() == {"a": "", "c": "d"}

    board.deploy(wider)
    assert ann.view() == {"b": "", "d": "d"}
    live = board.node.document(board.document)
    recovered = regained(board.history(), live.program, live.instance.dump(), {})
    assert recovered.patch == [{"op": "replace", "path": "/b", "value": "b"}]
    assert board.replay().equal


def test_a_renamed_and_widened_field_keeps_a_value_that_fits(define: Define) -> None:
    source = f"""{HEAD}
class Row(Record):
    key: str = field.public("")
    a: str = field.public("")

class Board(Document, version=1):
    gate = anyone
    rows: Table[Row] = field.public(key="key")

    @on.message
    def fill(self, ctx: Command) -> None:
        self.rows.put(Row("k", "x"))
"""
    renamed = source.replace("version=1", "version=2").replace("rows", "lines").replace('key="key"', 'key="title", was="rows"')
    renamed = renamed.replace('key: str = field.public("")', 'title: str = field.public("", was="key")')
    renamed = renamed.replace('a: str = field.public("")', 'b: str | None = field.public(None, was="a")')
    board = define(source).Board.simulate()
    board.deploy(define(renamed).Board)
    ann = board.visitor("ann@acme")
    ann.fill()
    effects = board.rollback()
    assert (effects.returns, effects.fields_dropped, effects.fields_reset) == (True, (), ())
    assert "hold None in place of str cannot revert" in effects.warnings[0]
    assert ann.view() == {"rows": {"k": {"key": "k", "a": "x"}}}
    assert board.replay().equal


def test_a_renamed_and_widened_field_keeps_a_value_that_does_not_fit(define: Define) -> None:
    board = define(flat(1, "a")).Board.simulate()
    wider = flat(2, "b<a", kind="str | None").replace("= 'b'", "= None")
    board.deploy(define(wider).Board)
    ann = board.visitor("ann@acme")
    ann.fill()
    board.rollback()
    assert ann.view() == {"b": None}
    with pytest.raises(InvalidBundle, match=r"on.upgrade\(since=2\)"):
        board.deploy(define(flat(3, "a")).Board)
    board.deploy(define(wider.replace("version=2", "version=3")).Board)
    assert ann.view() == {"b": None}


def test_documents_keep_a_field_whose_type_cannot_go_back(define: Define) -> None:
    board = define(flat(1, "a")).Board.simulate()
    with pytest.raises(InvalidRequest, match="no earlier deployment"):
        board.rollback()
    board.deploy(define(flat(2, "a", kind="str | None", default="None").replace("= 'a'", "= None")).Board)
    ann = board.visitor("ann@acme")
    ann.fill()
    assert "hold None in place of str cannot revert" in board.rollback().warnings[0]
    assert ann.view() == {"a": None}


FILL_IN = "    @on.upgrade(since=2)\n    def fill_in(self, ctx: Command) -> None:\n        self.a = 'none'\n"


@pytest.mark.parametrize(
    ("later", "view"),
    [
        (flat(3, "a", kind="str | None"), {"a": None}),
        (flat(3, "b<a", kind="str | None"), {"b": None}),
        (flat(3, "a") + FILL_IN, {"a": "none"}),
    ],
    ids=["type", "renamed", "hook"],
)
def test_code_after_a_partial_revert_must_take_over_the_values_that_did_not_fit(define: Define, later, view) -> None:
    board = define(flat(1, "a")).Board.simulate()
    board.deploy(define(flat(2, "a", kind="str | None").replace("= 'a'", "= None")).Board)
    ann = board.visitor("ann@acme")
    ann.fill()
    assert board.rollback().returns

    with pytest.raises(InvalidBundle, match="write version=3"):
        board.deploy(define(flat(2, "a")).Board)
    for narrow in ("a", "b<a"):
        with pytest.raises(InvalidBundle, match=r"on.upgrade\(since=2\)"):
            board.deploy(define(flat(3, narrow)).Board)
    board.deploy(define(later).Board)
    assert ann.view() == view


@pytest.mark.parametrize(
    ("last", "view"),
    [
        (flat(4, "a") + FILL_IN.replace("since=2", "since=3"), {"a": "none"}),
        (flat(4, "a", "x", kind="str | None"), {"a": None, "x": ""}),
    ],
    ids=["narrower", "wider audience"],
)
def test_a_document_that_did_not_revert_skips_to_no_code_that_cannot_take_it_over(define: Define, last, view) -> None:
    board = define(flat(1, "a")).Board.simulate()
    wider = flat(2, "a", "x", kind="str | None").replace("= 'a'", "= None")
    board.deploy(define(wider.replace("x: str | None = field.public", "x: str | None = field.private")).Board)
    ann = board.visitor("ann@acme")
    ann.fill()
    board.rollback()
    assert ann.view() == {"a": None}

    for source in (flat(3, "a", kind="str | None"), last):
        board.deploy(define(source).Board)
    assert ann.view() == view


def test_code_after_a_rollback_that_reverts_nothing_must_continue_from_the_withdrawn_code(define: Define) -> None:
    required = (
        "    r: int = field.public()\n    @on.construct\n    def begin(self, ctx: Command) -> None:\n        self.r = 1\n"
    )
    board = define(flat(1, "a") + required).Board.simulate()
    board.deploy(define(flat(2, "a", kind="str | None", default="None")).Board, force=True)
    assert not board.rollback().returns
    with pytest.raises(InvalidBundle, match="write version=3"):
        board.deploy(define(flat(2, "a", "x")).Board)
    with pytest.raises(InvalidBundle, match=r"on.upgrade\(since=2\)"):
        board.deploy(define(flat(3, "b<a")).Board)


def test_a_rollback_warns_if_it_suspends_documents(define: Define) -> None:
    board = define(flat(1, "a")).Board.simulate()
    board.deploy(define(flat(2, "a", "x", kind="str | None", default="None").replace("= 'a'", "= None")).Board)
    ann = board.visitor("ann@acme")
    ann.fill()
    assert "suspended" in board.rollback().warnings[-1]
    with pytest.raises(DocumentSuspended):
        ann.view()


def test_withdrawn_code_can_be_deployed_again(define: Define) -> None:
    board = define(flat(1, "a")).Board.simulate()
    renamed = define(flat(2, "b<a")).Board
    ann = board.visitor("ann@acme")
    ann.fill()
    for _ in range(2):
        board.deploy(renamed)
        assert ann.view() == {"b": "a"}
        board.rollback()
        assert ann.view() == {"a": "a"}


def test_a_rollback_warns_if_the_old_name_has_more_viewers(define: Define) -> None:
    board = define(flat(1, "a")).Board.simulate()
    board.deploy(define(flat(2, "b<a").replace("public", "private")).Board)
    (warning,) = board.rollback().warnings
    assert "the audience of a grows" in warning


FLOW = f"""{HEAD}from datetime import timedelta

class Seat(Record):
    taken: str = field.public("")

class Hall(Record):
    seats: Table[Seat] = field.public()

class Board(Document, version=1):
    gate = anyone
    halls: Table[Hall] = field.public()

    @on.message
    def book(self, ctx: Command) -> None:
        ctx.start(self.wait)

    async def wait(self, ctx: Command) -> None:
        self.halls.put(Hall())
        next(iter(self.halls.values())).seats.put(Seat())
        seat = next(iter(next(iter(self.halls.values())).seats.values()))
        await ctx.sleep(timedelta(hours=1))
        seat.taken = "ann"
"""


def test_a_suspended_flow_keeps_its_row_in_a_renamed_table(define: Define) -> None:
    board = define(FLOW).Board.simulate()
    renamed = FLOW.replace("version=1", "version=2")
    for old, new, row in (("seats", "chairs", "Seat"), ("halls", "rooms", "Hall")):
        renamed = renamed.replace(old, new).replace(f"[{row}] = field.public()", f"[{row}] = field.public(was={old!r})")
    board.deploy(define(renamed).Board)
    ann = board.visitor("ann@acme")
    ann.book()
    board.rollback()
    board.advance(timedelta(hours=2))
    (hall,) = ann.view()["halls"].values()
    assert list(hall["seats"].values()) == [{"taken": "ann"}]


# Generated versions. Each field has an identity, which a rename keeps, and every write stores that identity as the value.


def evolve(source, fields, identities):
    """Return the next version of a class's fields, which map each name to its identity and its `was` option."""
    fields = {name: (identity, "") for name, (identity, _) in fields.items()}
    old = source.choice(sorted(fields))
    new = source.choice([name for name in NAMES if name != old])
    change = source.choice(["rename", "rename", "swap", "add", "none"])
    if change == "add" and new not in fields:
        fields[new] = (f"v{next(identities)}", "")
    elif change == "swap" and new in fields:
        fields |= {new: (fields[old][0], old), old: (fields[new][0], new)}
    elif change == "rename" and new not in fields:
        fields[new] = (fields.pop(old)[0], old)
    return fields


class Version:
    """A document class with a keyed table of records, each of which holds a list of other records."""

    def __init__(self, number, source, identities, before=None):
        self.number = number
        self.parts = {part: {"a": (f"v{next(identities)}", "")} for part in ("Board", "Row", "Cell")}
        self.table = source.choice(["rows", "lines"])
        self.key = source.choice(["key", "title"])
        self.cell = source.choice(["Cell", "Box"])
        self.before = before or self
        if before is not None:
            self.parts = {part: evolve(source, fields, identities) for part, fields in before.parts.items()}
            # An option that equals the one in the previous version refers to the earlier rename.
            if any(was and was == before.parts[part].get(name, ("", ""))[1] for part, name, was in self._renames()):
                self.parts = before.parts

    def _renames(self):
        return [(part, name, was) for part, fields in self.parts.items() for name, (_, was) in fields.items()]

    def values(self, part):
        return {name: identity for name, (identity, _) in self.parts[part].items()}

    def source(self):
        fields = {part: declared(f"{name}<{was}" for name, (_, was) in each.items()) for part, each in self.parts.items()}
        writes = "".join(f"        self.{name} = {value!r}\n" for name, value in self.values("Board").items())
        cell = f"{self.cell}(**{self.values('Cell')})"
        return f"""{HEAD}
class {self.cell}(Record):
{fields["Cell"]}
class Row(Record):
    {self.key}: str = field.public(was={self.before.key!r})
    cells: list[{self.cell}] = field.public()
{fields["Row"]}
class Board(Document, version={self.number}):
    gate = anyone
    {self.table}: Table[Row] = field.public(key={self.key!r}, was={self.before.table!r})
{fields["Board"]}
    @on.message
    def fill(self, ctx: Command) -> None:
        self.{self.table}.put(Row({self.key}="k", cells=[{cell}], **{self.values("Row")}))
{writes}""".replace(f"was={self.key!r}", "").replace(f"was={self.table!r}", "")

    def check(self, view, written):
        """Check that each field has its own value if the document ever got one, and never that of another field."""
        row = view[self.table]["k"]
        for part, found in (("Board", view), ("Row", row), ("Cell", row["cells"][0])):
            for name, identity in self.values(part).items():
                if identity in written:
                    assert found[name] == identity, f"{part}.{name} of version {self.number}"


@pytest.mark.parametrize("seed", share(range(150), 4))
def test_values_follow_their_fields_through_random_deployments_and_rollbacks(define: Define, seed) -> None:
    source = random.Random(seed)
    identities = itertools.count()
    standing = [Version(1, source, identities)]
    board = define(standing[0].source()).Board.simulate()
    ann = board.visitor("ann@acme")
    ann.fill()
    filled = standing[0]

    for number in range(2, 12):
        if len(standing) > 1 and source.random() < 0.45:
            standing.pop()
            assert board.rollback().returns
        else:
            standing.append(Version(number, source, identities, standing[-1]))
            board.deploy(define(standing[-1].source()).Board)
        if source.random() < 0.5:  # otherwise the document stays at its version
            standing[-1].check(ann.view(), {identity for part in filled.parts for identity in filled.values(part).values()})
            ann.fill()
            filled = standing[-1]
    assert board.replay().equal


def test_a_rollback_brings_back_the_refusal_classes_that_the_test_imported(define: Define) -> None:
    source = flat(1, "a") + "        raise Full()\n"
    source = source.replace("class Board", "from cluster import Refused\nclass Full(Refused):\n    pass\nclass Board")
    first = define(source)
    board = first.Board.simulate()
    board.deploy(define(source + "# changed\n").Board)
    board.rollback()
    with pytest.raises(first.Full):
        board.visitor("ann@acme").fill()


def test_after_a_rollback_new_code_follows_the_restored_code(define: Define) -> None:
    board = define(flat(1, "a")).Board.simulate()
    board.deploy(define(flat(1, "a") + "    @on.message\n    def more(self, ctx: Command) -> None: ...\n").Board)
    board.rollback()
    board.deploy(define(flat(2, "a", "x")).Board)
    board.visitor("ann@acme").fill()
    assert board.state == {"a": "a", "x": "x"}
