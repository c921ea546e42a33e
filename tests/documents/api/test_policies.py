"""Tests that a policy name resolves like a method in every declaration that accepts one."""

from __future__ import annotations

import textwrap

import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.runtime import Code
from cluster.errors import InvalidBundle
from cluster.ids import Principal
from tests.documents.api.policy_documents import IMPORTS, PEOPLE, Subject, policy

BASE = f"""{IMPORTS}
class Row(Record):
    text: str = ""

class Rang(Event):
    how: str

class Base(Document):
    gate = anyone
{policy("ann bob")}
    @read.policy
    def may_row(self, row: Row, who: Principal) -> bool:
        return True

    text: str = field.visible(may, "")
    rows: Table[Row] = field.visible(may_row)
    likes: Tally = field.public(add=may)
    cursors: Presence[Row] = field.visible(may)

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.rows.put(Row())
        ctx.emit(Rang("by class"), to=Base.may)

    @on.message(allow=may)
    def quote(self, ctx: Command) -> None:
        pass

    @on.http("/write", allow=may)
    def write(self, ctx: Command) -> None:
        pass

    @read.http("/read", allow=may)
    def page(self) -> str:
        return ""

    @read.export(to=may)
    def card(self) -> str:
        return ""
"""
READS = ("field", "presence", "export", "get", "event")
COMMANDS = ("allow", "add", "post")


OVERRIDES = {
    "subclass": "class Sub(Base):\n" + policy("bob cat"),
    "grandchild": "class Middle(Base):\n" + policy("bob cat") + "class Sub(Middle):\n    pass\n",
    "mixin": "class Rules:\n" + policy("bob cat") + "class Sub(Rules, Base):\n    pass\n",
    "diamond": "class Left(Base):\n    pass\nclass Right(Base):\n" + policy("bob cat") + "class Sub(Left, Right):\n    pass\n",
    "borrowed": "class Other:\n" + policy("bob cat", "rule") + "class Sub(Base):\n    may = Other.rule\n",
}
MISFITS = {
    "not marked as one": "class Sub(Base):\n" + policy("bob", decorator=""),
    "not a function": "class Sub(Base):\n    may = False\n",
    "is not a function": "class Sub(Base):\n" + policy("bob", decorator="@staticmethod"),
    "different parameters": "class Sub(Base):\n" + policy("bob").replace("self, who", "self, row: Row, who"),
    "also refers to Base.may": "class Sub(Base):\n" + policy("bob") + "    more: str = field.visible(Base.may, '')\n",
    "its alias": "class Middle(Base):\n    other = Base.may\nclass Sub(Middle):\n" + policy("bob", "other"),
}


@pytest.mark.parametrize("way", OVERRIDES)
def test_an_override_applies_everywhere(way: str) -> None:
    admitted = Subject(BASE + OVERRIDES[way]).admitted(*READS, *COMMANDS)
    assert admitted.pop("event") == "bob", "a handler that names the policy by its class needs both"
    assert set(admitted.values()) == {"bob cat"}


@pytest.mark.parametrize("way", OVERRIDES)
def test_deployed_code_shows_what_both_admit_and_replays_its_commands(way: str) -> None:
    subject = Subject(BASE + OVERRIDES[way], format=3)
    assert subject.admitted(*READS) == dict.fromkeys(READS, "bob")
    assert subject.admitted(*COMMANDS) == dict.fromkeys(COMMANDS, "ann bob")
    assert subject.program.declaration.exposures == [
        f"{what} ignores the override of may" for what in ("add= of likes", "allow= of quote", "allow= of write")
    ]


@pytest.mark.parametrize("format", [3, FORMAT])
def test_a_mixin_after_the_base_overrides_nothing(format: int) -> None:
    subject = Subject(BASE + "class Rules:\n" + policy("cat") + "class Sub(Base, Rules):\n    pass\n", format)
    assert set(subject.admitted(*READS, *COMMANDS).values()) == {"ann bob"}
    assert subject.program.declaration.exposures == []


@pytest.mark.parametrize("format", [3, FORMAT])
def test_an_override_of_a_row_policy_may_call_super(format: int) -> None:
    override = """
        class Sub(Base):
            @read.policy
            def may_row(self, row: Row, who: Principal) -> bool:
                return super().may_row(row, who) and who.agent == "cat"
    """
    subject = Subject(BASE + textwrap.dedent(override), format)
    assert [name for name in PEOPLE if subject.view(name)["rows"]] == ["cat"]


def test_a_policy_of_an_unrelated_class_is_not_overridden() -> None:
    source = IMPORTS + "class Other:\n" + policy("ann") + "class Sub(Document):\n    gate = anyone\n" + policy("bob")
    assert Subject(source + "    text: str = field.visible(Other.may, '')\n").admitted("field") == {"field": "ann"}


@pytest.mark.parametrize("reason", MISFITS)
def test_an_override_that_cannot_decide_is_refused_and_widens_nothing_in_deployed_code(reason: str) -> None:
    with pytest.raises(InvalidBundle, match=rf"document.py:\d+: policy: .*{reason}"):
        Subject(BASE + MISFITS[reason])
    assert Subject(BASE + MISFITS[reason], format=3).admitted("field")["field"] in ("", "bob")


@pytest.mark.parametrize(("format", "exposures"), [(FORMAT, []), (3, ["other documents that add to likes receive its sum"])])
def test_a_hidden_tally_of_deployed_code_is_reported(format: int, exposures: list[str]) -> None:
    source = IMPORTS + "class Sub(Document):\n    gate = anyone\n    likes: Tally = field.private(add=anyone)\n"
    assert Subject(source, format).program.declaration.exposures == exposures


CLUB = (
    IMPORTS
    + "class Base(Document):\n"
    + policy("ann bob")
    + "    {0}\n    @on.message\n    def go(self, ctx: Command) -> None:\n        pass\n"
)


@pytest.mark.parametrize(("format", "readers", "senders"), [(FORMAT, "bob cat", "bob cat"), (3, "bob", "ann bob")])
def test_an_override_applies_to_the_gate(format: int, readers: str, senders: str) -> None:
    subject = Subject(CLUB.format("gate = read.gate(may)") + OVERRIDES["subclass"], format)
    assert [name for name in PEOPLE if subject.instance.admits(Principal(name, "acme"))] == readers.split()
    assert [name for name in PEOPLE if subject.run("go", name).code is Code.OK] == senders.split()
    assert bool(subject.program.declaration.exposures) == (format == 3)


def test_an_unmarked_override_of_the_gate_is_not_ignored() -> None:
    source = CLUB.format("gate = read.gate(may)") + "class Sub(Base):\n" + policy("bob cat", "gate", decorator="")
    with pytest.raises(InvalidBundle, match="policy: gate is overridden"):
        Subject(source)
    assert [name for name in PEOPLE if Subject(source, 3).instance.admits(Principal(name, "acme"))] == ["bob"]


def test_an_unmarked_override_denies_all_deletions() -> None:
    rule = "    def removable(self, ctx: Command) -> bool:\n        return True\n"
    base, override = IMPORTS + "class Base(Document):\n    gate = anyone\n", "class Sub(Base):\n" + rule
    assert Subject(base + "    @on.delete\n" + rule + override).program.declaration.delete is None
    with pytest.raises(InvalidBundle, match="policy: removable is overridden"):
        Subject(base + rule + "    delete = on.delete(removable)\n" + override)


def test_a_policy_that_is_also_the_gate_is_one_gate() -> None:
    subject = Subject(CLUB.format("gate = read.gate(may)") + "class Sub(Base):\n    pass\n")
    assert [name for name in PEOPLE if subject.instance.admits(Principal(name, "acme"))] == ["ann", "bob"]


@pytest.mark.parametrize(("format", "admitted"), [(FORMAT, ["bob", "cat"]), (3, ["bob"])])
def test_an_override_applies_to_listing_and_aggregate_queries(format: int, admitted: list[str]) -> None:
    rest = "gate = anyone\n    listing = read.listing(may)\n    @read.export\n    def one(self) -> int:\n        return 1"
    total = "class Total(Aggregate, Rules, source=Sub.one):\n    gate = read.gate(Rules.may)\n    count = measure.count()\n"
    source = CLUB.format(rest) + OVERRIDES["subclass"] + "class Rules:\n" + policy("ann bob") + total + policy("bob cat")
    program = Subject(source, format).program
    for admits in (program.lists_to, program.aggregates["Total"].admits):
        assert [name for name in PEOPLE if admits(Principal(name, "acme"))] == admitted


NOTES = f"""{IMPORTS}
class Note(Record):
{policy("ann bob")}
    text: str = field.visible(may, "secret")

{{0}}
class Sub(Document):
    gate = anyone
    notes: list[{{1}}] = field.public()

    @on.message
    def add(self, ctx: Command) -> {{1}}:
        notes = [Personal()]
        self.notes.extend(notes)
        return Personal()
"""


@pytest.mark.parametrize("way", OVERRIDES)
@pytest.mark.parametrize(("format", "viewers", "callers"), [(FORMAT, "bob cat", "bob cat"), (3, "bob", "ann bob")])
def test_an_override_applies_in_a_record(way: str, format: int, viewers: str, callers: str) -> None:
    subject = Subject(NOTES.format(OVERRIDES[way].replace("Sub", "Personal").replace("Base", "Note"), "Personal"), format)
    assert [name for name in PEOPLE if b"secret" in subject.run("add", name).answer] == callers.split()
    assert [name for name in PEOPLE if "secret" in str(subject.view(name))] == viewers.split()
    assert bool(subject.program.declaration.exposures) == (format == 3)


def test_a_record_cannot_escape_its_override_in_a_field_of_its_base() -> None:
    subject = Subject(NOTES.format("class Personal(Note):\n" + policy("cat"), "Note"))
    assert subject.run("add", "ann").code is Code.FAILED
    assert subject.view("ann") == {"notes": []}


def test_a_policy_of_a_record_cannot_choose_who_receives_an_event() -> None:
    source = NOTES.format("class Rang(Event):\n    pass\n", "Note").replace(
        "notes = [", "ctx.emit(Rang(), to=Note().may)\n        notes = ["
    )
    assert "a policy of the document" in Subject(source.replace("Personal", "Note")).run("add", "ann").error
