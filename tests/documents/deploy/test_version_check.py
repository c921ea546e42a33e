"""Tests for the version check: which changes need no upgrade hook, and which are rejected, with their locations."""

from __future__ import annotations

import textwrap

import pytest

from cluster.documents.deploy.version_check import (
    check_successor,
    fields_dropped,
    goes_back,
    keeps_state,
    names_gone,
    values_lost,
)
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle
from tests.documents.conftest import loaded

pytestmark = pytest.mark.slow

HEAD = """from enum import Enum
from typing import Literal
from cluster import Command, Document, OrderedSet, Principal, Record, Table, Text, anyone, field, on, read

class Bid(Record):
    who: str
    cents: int = 0

class Colour(Enum):
    RED = "red"
    BLUE = "blue"

"""


CONSTRUCT = """
    @on.construct
    def begin(self, ctx: Command) -> None: pass
"""


def program(body: str, version: int = 1, head: str = HEAD) -> DocumentProgram:
    source = (
        f"{head}class Note(Document, version={version}):\n    gate = anyone\n{textwrap.indent(textwrap.dedent(body), '    ')}"
    ) + ("" if "on.construct" in body else CONSTRUCT)
    return loaded(source, name="note")


def refusal(old: DocumentProgram, new: DocumentProgram, *armed: str) -> str:
    with pytest.raises(InvalidBundle) as caught:
        check_successor([old], new, clients=old, armed=armed)
    return caught.value.message


FREE = [
    ("a: int = 0", "a: int = 0\nb: str = 'x'"),
    ("a: int = 0\nb: str = 'x'", "a: int = 0"),
    ("a: int = 0", "b: int = field.private(0, was='a')"),
    ("a: int = 0", "a: int | None = None"),
    ("a: int", "a: int"),
    ("a: Table[Bid] = field.public(key='who')", "a: Table[Bid] = field.private(key='who')"),
    ("a: list[dict[str, Bid]]", "a: list[dict[str, Bid]]"),
    ("a: Literal['x'] = 'x'", "a: Literal['x', 'y'] = 'x'"),
    ("a: int = 0", "a: int = 0\n@on.message\ndef go(self, ctx: Command) -> None: pass"),
    (
        "@on.message\ndef go(self, ctx: Command, a: int) -> None: pass",
        "@on.message\ndef go(self, ctx: Command, a: int | None, b: str = '') -> None: pass",
    ),
]


@pytest.mark.parametrize(("old", "new"), FREE)
def test_compatible_changes_need_no_hook(old: str, new: str) -> None:
    before, after = program(old), program(new, 2)
    check_successor([before], after, clients=before)


HOOKED = [
    ("a: int = 0", "a: str = ''", "field a: the type changed from int to str", 15),
    ("a: int | None = None", "a: int = 0", "field a: the type changed from int | None to int", 15),
    ("a: int = 0", "a: int = 0\nb: str", "field b is new and has no default", 16),
    ("a: int = 0", "b: str = field.private(was='c')", "field b is renamed from c", 15),
    ("a: list[int]", "a: list[str]", "field a: the type changed from int to str", 15),
    ("a: Table[Bid]", "a: Table[Bid] = field.private(key='who')", "field a: the key of its rows changed", 15),
    ("a: Literal['x', 'y'] = 'x'", "a: Literal['x'] = 'x'", "no longer has", 15),
    ("a: int = 0", "b: int = field.private(0, was='a')\nc: int = field.private(0, was='a')", "are renamed from a", 16),
]


@pytest.mark.parametrize(("old", "new", "told", "line"), HOOKED)
def test_incompatible_changes_need_a_hook(old: str, new: str, told: str, line: int) -> None:
    before = program(old)
    message = refusal(before, program(new, 2))
    assert told in message
    assert message.startswith(f"note.py:{line}: upgrade: "), message
    hook = "\n@on.upgrade(since=1)\ndef lead(self, ctx: Command) -> None: "
    check_successor([before], program(f"{new}{hook}sets = ('a', 'b', 'c')", 2), clients=before)
    forgotten = refusal(before, program(f"{new}{hook}pass", 2))
    assert told in forgotten
    assert "; set it in lead" in forgotten


@pytest.mark.parametrize(
    ("record", "told"),
    [
        ("    who: str\n    cents: str = ''\n", "Bid.cents: the type changed from int to str"),
        ("    who: str\n    cents: int = 0\n    more: int\n", "Bid.more is new and has no default"),
    ],
)
def test_a_record_inside_of_a_field_is_compared_too(record: str, told: str) -> None:
    head = HEAD.replace("    who: str\n    cents: int = 0\n", record)
    assert told in refusal(program("a: dict[str, Bid]"), program("a: dict[str, Bid]", 2, head))


def test_a_record_that_contains_itself_is_refused_in_every_field() -> None:
    head = f'{HEAD}class Comment(Record):\n    text: str\n    replies: list["Comment"] = field.public()\n'
    fields = "pinned: Comment | None = None\ncomments: list[Comment] = field.public()"
    hook = "\n@on.upgrade(since=1)\ndef lead(self, ctx: Command) -> None: self.pinned = None"
    told = refusal(program(fields, head=head), program(fields + hook, 2, f"{head}    likes: int\n"))
    assert "field comments: Comment.likes is new and has no default; set it in lead" in told


def test_a_record_that_contains_itself_keeps_its_state_while_its_fields_stay() -> None:
    def comments(*fields: str) -> DocumentProgram:
        record = "\n    ".join(["class Comment(Record):", "text: str", 'replies: list["Comment"] = field.public()', *fields])
        return program("a: list[Comment] = field.public()", head=f"from decimal import Decimal\n{HEAD}{record}\n")

    assert keeps_state(comments(), comments())
    assert not keeps_state(comments("likes: int = 0"), comments("likes: Decimal = Decimal(0)"))


@pytest.mark.parametrize("mark", ["alarm", "connect"])
def test_the_first_handler_of_a_kind_needs_no_new_version(mark: str) -> None:
    """The runtime has a field for these handlers, which is no field of the author's."""
    first = program(f"a: int = 0\n@on.{mark}\ndef handle(self, ctx: Command) -> None: pass")
    assert first.declaration.fields.keys() != program("a: int = 0").declaration.fields.keys()
    assert keeps_state(program("a: int = 0"), first)
    assert keeps_state(first, program("a: int = 0"))


def test_an_enum_may_gain_members_and_not_lose_one() -> None:
    more, fewer = HEAD.replace('"blue"\n', '"blue"\n    GREEN = "green"\n'), HEAD.replace('    BLUE = "blue"\n', "")
    before = program("a: Colour = Colour.RED")
    check_successor([before], program("a: Colour = Colour.RED", 2, more))
    assert "no longer has 'blue'" in refusal(before, program("a: Colour = Colour.RED", 2, fewer))


@pytest.mark.parametrize("field", ["a: list[Cell]", "a: dict[Cell, int]", "a: Cell | None = None"])
def test_the_members_of_a_named_tuple_keep_their_names_and_places(field: str) -> None:
    def cell(members: str) -> str:
        return f"from typing import NamedTuple\n{HEAD}class Cell(NamedTuple):\n    {members}\n"

    before = program(field, head=cell("row: int; col: int"))
    longer = program(field, 2, cell("row: int; col: int; level: int = 0"))
    check_successor([before], longer)
    assert not keeps_state(before, longer)
    for names in ("col, row", "row, height", "row, col, level", "row"):
        after = program(field, 2, cell(f"{names.replace(',', ': int;')}: int"))
        assert f"field a: the type changed from Cell(row, col) to Cell({names}); write a hook" in refusal(before, after)
        assert not keeps_state(before, after)


PHASES = (
    HEAD.replace("import Enum", "import Enum, auto")
    + """class Phase(Enum):
    OPEN = auto()
    DONE = auto()

class Job(Record):
    phase: Phase

"""
)
IN_THE_MIDDLE = PHASES.replace("    DONE", "    PAUSED = auto()\n    DONE")


@pytest.mark.parametrize(
    "field",
    [
        "a: Phase = Phase.OPEN",
        "a: Phase | None = None",
        "a: dict[Phase, int]",
        "a: dict[str, list[Phase]]",
        "a: tuple[int, Phase] = (1, Phase.OPEN)",
        "a: Table[Job]",
        "a: Table[Job] = field.public(key='phase')",
    ],
)
def test_a_stored_value_stays_the_same_member_of_its_enum(field: str) -> None:
    before = program(field, head=PHASES)
    message = refusal(before, program(field, 2, IN_THE_MIDDLE))
    assert "2 changed from Phase.DONE to Phase.PAUSED; add new members at the end" in message
    assert message.startswith(f"note.py:{IN_THE_MIDDLE.count(chr(10)) + 3}: upgrade: field a: "), message
    for allowed in (
        PHASES.replace("DONE = auto()", "DONE = auto()\n    PAUSED = auto()"),
        IN_THE_MIDDLE.replace("PAUSED = auto()", "PAUSED = 3").replace("DONE = auto()", "DONE = 2"),
        PHASES.replace("DONE", "FINISHED"),
    ):
        check_successor([before], program(field, 2, allowed), clients=before)
    hook = "\n@on.upgrade(since=1)\ndef lead(self, ctx: Command) -> None: self.a = self.a"
    check_successor([before], program(field + hook, 2, IN_THE_MIDDLE), clients=before)


@pytest.mark.parametrize("kind", ["message", "alarm"])
def test_an_argument_stays_the_same_member_of_its_enum(kind: str) -> None:
    handler = f"@on.{kind}\ndef go(self, ctx: Command, a: Phase) -> None: pass"
    message = refusal(program(handler, head=PHASES), program(handler, 2, IN_THE_MIDDLE))
    assert (
        "message: go.a: 2 changed from Phase.DONE to Phase.PAUSED; keep its type and values, or deploy with --force" in message
    )


GO = "@on.message\ndef go(self, ctx: Command, a: int, b: str = '') -> None: pass"


@pytest.mark.parametrize(
    ("new", "told"),
    [
        ("", "channel go was removed"),
        (GO.replace("a: int, ", ""), "go no longer takes a"),
        (GO.replace("a: int", "a: str"), "go.a: the type changed from int to str"),
        (GO.replace("b: str = ''", "b: str"), "go now requires b"),
        (GO.replace("a: int", "a: int, c: int"), "go now requires c"),
    ],
)
def test_messages_of_the_version_before_must_be_accepted_unless_forced(new: str, told: str) -> None:
    before, after = program(GO), program(new, 2)
    message = refusal(before, after)
    assert told in message
    assert ": message: " in message
    check_successor([before], after, clients=None)


def test_a_hook_for_one_version_does_not_serve_documents_of_another() -> None:
    first, second = program("a: int = 0"), program("a: float = 0.0", 2)
    third = "a: str = ''\n@on.upgrade(since=2)\ndef lead(self, ctx: Command) -> None: self.a = 'x'"
    check_successor([second], program(third, 3))
    with pytest.raises(InvalidBundle, match=r"since=1"):
        check_successor([first, second], program(third, 3))


def test_a_pending_call_of_a_handler_that_is_gone_refuses_the_deployment() -> None:
    before = program(GO)
    after = program("", 2)
    with pytest.raises(InvalidBundle, match="handler go was removed"):
        check_successor([before], after, armed=["go"])
    check_successor([before], after, armed=[])


def test_a_rollback_without_a_hook_reports_what_it_loses() -> None:
    first, wider, other = program("a: int = 0"), program("a: int = 0\nb: int = 0", 2), program("a: str = ''", 2)
    assert goes_back(wider, first)
    assert fields_dropped(wider, first) == ("b",)
    assert not goes_back(other, first)


def test_a_possibly_renamed_field_is_reported_with_the_fix() -> None:
    old = program("title: str = field.public('')\nstars: int = 0\nbids: Table[Bid]")
    head = HEAD.replace("    cents: int", "    price: int")
    new = program("stars: int = 0\nheadline: str = field.public('')\nother: int = 0\nbids: Table[Bid]", 2, head)
    refused = values_lost([old], new, ["title", "Bid.cents"])
    assert refused is not None
    record, field = refused.message.splitlines()
    assert record.startswith("note.py:7: upgrade: Bid.cents was removed")
    assert 'write was="cents" on Bid.price;' in record
    assert field.startswith("note.py:16: upgrade: title was removed")
    assert 'write was="title" on headline;' in field
    assert values_lost([old], new, []) is None


@pytest.mark.parametrize(("body", "head"), [("title: str", HEAD), ("bids: Table[Bid]", HEAD.replace("    who", "    name"))])
def test_a_new_field_without_a_default_may_be_an_old_one(body: str, head: str) -> None:
    before = body.replace("title", "name")
    said = refusal(program(before), program(body, 2, head))
    assert ('add was="name" if it was renamed' in said) or ('add was="who" if it was renamed' in said), said


def test_removed_names_that_clients_read_are_reported() -> None:
    old = program("title: str = field.public('')\nown: int = field.private(0)\n@read.view\ndef sum(self) -> int: return 1")
    new = program("headline: str = field.public('', was='title')", 2)
    told = names_gone(old, new)
    assert [line.text.partition("; ")[0].rpartition(" read ")[2] for line in told] == ["sum", "title"]
    assert names_gone(old, old) == []


MATCH = """from dataclasses import dataclass
from typing import NamedTuple
from cluster import Command, Document, Maybe, Record, anyone, on

{kind}
    rounds: int
    seconds: int = 60

class Match(Record):
    name: str
    rules: Rules

"""


@pytest.mark.parametrize("kind", ["class Rules(Record):", "@dataclass(frozen=True)\nclass Rules:", "class Rules(NamedTuple):"])
@pytest.mark.parametrize("taken", ["Rules", "dict[str, list[Rules | None]]", "Match"])
@pytest.mark.parametrize("by", ["construct", "message", "alarm", "answer"])
def test_every_handler_still_takes_the_members_that_clients_know(by: str, taken: str, kind: str) -> None:
    head = MATCH.format(kind=kind)
    body = f"@on.{by}\ndef play(self, ctx: Command, rules: {f'Maybe[{taken}]' if by == 'answer' else taken}) -> None: pass"
    before = program(body, head=head)
    seconds = "    seconds: int = 60\n"
    lost = refusal(before, program(body, 2, head.replace(seconds, "")))
    assert lost.startswith("note.py:")
    assert "Rules no longer has seconds" in lost
    assert "Rules.seconds no longer has a default" in refusal(before, program(body, 2, head.replace(" = 60", "")))
    check_successor([before], program(body, 2, head.replace(seconds, f"{seconds}    more: int = 0\n")), clients=before)


def test_a_constructor_must_accept_the_previously_valid_arguments() -> None:
    alone = "a: int = 0"
    taking = f"{alone}\n@on.construct\ndef play(self, ctx: Command, b: int) -> None: pass"
    without = loaded(f"{HEAD}class Note(Document):\n    gate = anyone\n    a: int = 0", name="note")
    assert "construct now requires b" in refusal(without, program(taking, 2))
    assert "construct no longer takes b" in refusal(program(taking), without)


@pytest.mark.parametrize(
    "body",
    [
        "(lambda: mend(self))()",
        "all(mend(self) for _ in 'x')",
        "[mend(self) for _ in 'x']",
        "self.one(); self.other()",
    ],
)
def test_a_hook_may_set_a_field_in_a_function_wherever_it_calls_that(body: str) -> None:
    head = f"{HEAD}def mend(note): note.a = ['x']\n"
    methods = "def one(self): mend(self)\ndef other(self): return lambda: mend(self)"
    hook = f"@on.upgrade(since=1)\ndef lead(self, ctx: Command) -> None: {body}"
    check_successor([program("a: list[int]")], program(f"a: list[str]\n{methods}\n{hook}", 2, head))


def test_names_inside_moot_functions_do_not_count_as_read_by_a_hook() -> None:
    hook = "@on.upgrade(since=1)\ndef lead(self, ctx: Command) -> None: self.a = deepcopy(1)"
    after = program(f"a: int = 0\n{hook}", 2, f"from copy import deepcopy\n{HEAD}")
    assert fields_dropped(program("a: int = 0\nsend: int = 0"), after) == ("send",)
