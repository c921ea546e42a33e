"""Changes random classes, exchanges real messages between the versions, and compares the misreadings with the effects."""

import itertools
import json
import re
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from google.protobuf import json_format

from cluster.documents.declaration.renames import renames_along
from cluster.router.grpc.typed.changes import typed_changes
from cluster.router.grpc.typed.translator import Translator
from cluster.v1.documents_pb2 import LeasedAsk
from tests.router.grpc.typed.random_classes import HEAD, LEAVES, Author, ValueType, load

IMPORTS = "from typing import NamedTuple\nfrom moot import Aggregate, Maybe, measure\n"
HANDLER = "    @on.message\n    def put(self, ctx: Command"
ANSWERED = "    @on.answer\n    def done(self, ctx: Command, got: Maybe[{}]) -> None: ...\n"
EXPORT = """
    @read.export
    def row(self) -> Box | None:
        return None
class All(Aggregate, source=Thing.row):
    gate = anyone
    size = measure.count()
"""
COLLIDING = ("a2884", "a12051")
"""As integers, these have the same field number."""
INTEGER = ValueType("int", lambda: LEAVES["int"][1])


class Place(NamedTuple):
    """A use of the changed class. path: the fields that lead to it in the message, with None for a list of one item."""

    code: str
    message: str
    path: tuple[str | None, ...]

    @property
    def is_sent(self) -> bool:
        return self.message.endswith("Request")


PLACES = {
    "document": Place("", "ReadResponse", ("view",)),
    "view": Place("    box: Box | None = field.public(None)\n", "ReadResponse", ("view", "box", "it")),
    "parameter": Place(f"{HANDLER}, box: Box) -> None: ...\n", "PutRequest", ("box", "it")),
    "result": Place(f"{HANDLER}) -> Box | None: ...\n", "PutResponse", ("result", "it")),
    "event": Place("class Rang(Event):\n    it: Subject\n", "WatchResponse", ("events", None, "rang", "it")),
    "refusal": Place("class No(Refused):\n    def __init__(self, it: Subject): ...\n", "NoRefusal", ("it",)),
    "ask": Place(
        f"{HANDLER}, box: Box) -> None:\n        ctx.ask(ctx.sender, box, then=self.done, within=timedelta(hours=1))\n"
        + ANSWERED.format("bool"),
        "AsksResponse",
        ("done", "it"),
    ),
    "answer": Place(ANSWERED.format("Box"), "AnswerDoneRequest", ("value", "it")),
    "feed": Place(EXPORT, "FeedAllResponse", ("changes", None, "value", "it")),
}


class Member(NamedTuple):
    """One member of the changed class. meaning: stays the same when `was` renames it."""

    name: str
    meaning: object
    kind: ValueType
    was: str | None = None

    def renamed(self, name: str) -> "Member":
        return self._replace(name=name, was=self.name)

    def draw(self) -> tuple:
        """Return a value other than None, in both JSON forms."""
        return next(each for each in iter(self.kind.draw, None) if each[0] is not None)

    def samples(self) -> Iterator[dict]:
        """Yield a message with only this member, and one with its null flag."""
        yield {self.name: self.draw()[1]}
        if self.kind.nullable:
            yield {f"{self.name}_is_null": True}


def nullable(kind):
    return kind if kind.nullable else kind._replace(annotation=f"{kind.annotation} | None", nullable=True)


def successors(author, members, is_tuple):
    """Yield the members after each kind of change. A tuple has no `was`, so a new name is a new member."""
    one, other = author.random.sample(members[1:3], 2)  # they have the same type, so only their names tell them apart
    changes = [
        {author.random.choice(members): []},
        {one: [one, Member("added", object(), author.kind(0))]},
        {one: [other], other: [one]},
        {one: [one._replace(kind=author.kind(0))]},
        {one: [one._replace(kind=nullable(one.kind))]},
        {members[0]: [Member(COLLIDING[1], object(), INTEGER)]},
    ]
    if not is_tuple:
        changes += [
            {one: [one.renamed("renamed")]},
            {one: [one.renamed("renamed"), Member(one.name, object(), one.kind)]},
            {one: [one.renamed(other.name)], other: [other.renamed(one.name)]},
            {one: [one.renamed(other.name)], other: []},
        ]
    for change in changes:
        yield [each for member in members for each in change.get(member, [member])]


def program_of(author, place, members, is_tuple):
    lines = ""
    for each in members:
        marker = "" if is_tuple else f" = field.public(was={each.was!r})"
        lines += f"    {each.name}: {each.kind.annotation}{marker}\n"

    subject = f"class Subject({'NamedTuple' if is_tuple else 'Record'}):\n{lines}class Box(Record):\n    it: Subject\n"
    thing = "class Thing(Document):\n    gate = anyone\n"
    if place.code:
        thing += "    stored: Box | None = field.private(None)\n" + place.code  # only stored records have renames
    else:
        assignments = "".join(f"        self.{each.name} = {each.name}\n" for each in members)
        parameters = ", ".join(f"{each.name}: {each.kind.annotation}" for each in members)
        thing += f"{lines}    @on.construct\n    def begin(self, ctx: Command, {parameters}) -> None:\n{assignments}"
    return load(HEAD + IMPORTS + "".join(author.records) + subject + thing)


def received(place, sample, writer, reader):
    """Send a sample from one version to the other, and return the fields that arrive."""
    for step in reversed(place.path):
        sample = [sample] if step is None else {step: sample}
    data = json_format.ParseDict(sample, writer.classes[place.message]()).SerializeToString()
    found = json_format.MessageToDict(reader.classes[place.message].FromString(data), preserving_proto_field_name=True)
    for step in place.path:
        found = found[step or 0]
    return [name.removesuffix("_is_null") for name in found]


def open_asks_stay_typed(members, is_tuple, stubs, gateway):
    """Whether old stubs find the request in the asks that the old code has made."""
    for values in ([each.draw()[0] for each in members], [None if each.kind.nullable else each.draw()[0] for each in members]):
        subject = values if is_tuple else {each.name: value for each, value in zip(members, values, strict=True)}
        data = gateway.ask(LeasedAsk(handler="done", request=json.dumps({"it": subject}).encode()))
        if not stubs.classes["AsksResponse"].FromString(data).HasField("done"):
            return False
    return True


def misread_members(place, old_members, new_members, stubs, gateway):
    """Return the names of the members that old stubs get wrong."""
    writer, reader = (stubs, gateway) if place.is_sent else (gateway, stubs)
    written, read = (old_members, new_members) if place.is_sent else (new_members, old_members)
    meanings = {each.name: each.meaning for each in read}

    wrong = set()
    arrived = {each.name: [received(place, sample, writer, reader) for sample in each.samples()] for each in written}
    for member in written:
        for name in (name for names in arrived[member.name] for name in names):
            if meanings[name] != member.meaning:
                wrong.add(member.name if place.is_sent else name)
    if place is PLACES["ask"]:  # a worker takes whatever is unset for zero
        wrong |= meanings.keys() - {names[0] for samples in arrived.values() if all(samples) for names in samples}
    return wrong


def check_change(place, old_members, new_members, before, after, renames, is_tuple):
    """Check that the effects name exactly the misread members, and return whether there are any."""
    stubs, gateway = (Translator(each.schema(), "app") for each in (before, after))
    wrong = misread_members(place, old_members, new_members, stubs, gateway)
    effects = typed_changes(before, after, "app", renames).effects

    named = re.findall(r"existing stubs, \w+\.(\w+?)(?:_is_null)? ", "\n".join(effects))
    assert set(named) == wrong, (old_members, new_members, effects)
    if place is PLACES["ask"] and not wrong:
        has_effect = any("grpc-stubs" in each for each in effects)
        assert open_asks_stay_typed(old_members, is_tuple, stubs, gateway) != has_effect, (old_members, new_members, effects)
    return bool(wrong)


def cases():
    for where, seed in itertools.product(PLACES, range(4)):
        is_fast = seed == 0 and where in ("document", "view", "parameter", "ask")
        marks = [] if is_fast else [pytest.mark.slow, pytest.mark.extended]
        yield pytest.param(where, seed, False, marks=marks)
        if where != "document":
            yield pytest.param(where, seed, True, marks=marks)


@pytest.mark.parametrize(("where", "seed", "is_tuple"), list(cases()))
def test_exactly_the_members_that_old_stubs_misread_need_consent(where, seed, is_tuple):
    place = PLACES[where]
    author = Author(f"{where} {seed}")
    kind = author.kind(0 if is_tuple else 1)
    kinds = {COLLIDING[0]: INTEGER, "one": kind, "two": kind, "three": author.kind(0)}
    first = [Member(name, name, each) for name, each in kinds.items()]
    v1 = program_of(author, place, first, is_tuple)

    outcomes = set()
    for second in successors(author, first, is_tuple):
        v2 = program_of(author, place, second, is_tuple)
        back = renames_along([v2.declaration, v1.declaration], [v1.declaration])
        outcomes.add(check_change(place, first, second, v1, v2, {}, is_tuple))
        outcomes.add(check_change(place, second, first, v2, v1, back, is_tuple))
    assert outcomes == {False, True}
