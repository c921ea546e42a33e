"""Generates the Python source of a document class from the dimensions in `classes.py`.

Its handlers store, copy and blank secrets, and only the step `decide` branches on one. Its policies read only state that is
equal in both worlds.
"""

from __future__ import annotations

from textwrap import indent
from typing import Final

from chaos.privacy.classes import EXITS, IS_MEMBER, OWNER, PLACES, RECORD, RULES, SPELLINGS, TALLY, TEXT, VIEWER, Level, Shape
from chaos.privacy.model import LONG

WINDOWS: Final = (2, 4)
"""The window sizes before and after an upgrade."""
_HEADER: Final = """from copy import deepcopy
from datetime import timedelta
from typing import Annotated

from moot import Aggregate, Blob, Command, Document, Event, OrderedSet, Presence, Principal, Record, Refused, Table, Tally, Text
from moot import anyone, field, latest, link, measure, on, read

WINDOW = {window}

class Declined(Refused):
    pass

class Step(Record):
    name: str
    value: str
"""
_OUTER: Final = "class Outer(Record):\n    inner: Note\n"
_HANDLERS: Final = """@on.construct
def begin(self, ctx: Command) -> None:
    self.owner = ctx.sender
{begin}

@on.delete
def remove(self, ctx: Command) -> bool:
    return ctx.sender == self.owner

def copied(self) -> Note:
    return {copied}

def made(self, value: str) -> Note:
    return Note("one", len(self.members) > 0, self.label, 0, {made})

def store(self, note: Note) -> None:
{store}

def admit(self, inside: bool) -> None:
    for who in (Principal.parse("{viewer}"), Principal("document:reader/document", "moot")):
        if inside:
            self.members.add(who)
        else:
            self.members.discard(who)
{admit}

@on.message
def run(self, ctx: Command, steps: list[Step]) -> None:
    for step in steps:
        value = step.value
        if step.name == "label":
            self.label = value
        elif step.name == "write":
            self.store(self.made(value))
        elif step.name == "erase":
            self.store(self.made(""))
        elif step.name == "draft":
            self.draft = {drafted}
        elif step.name == "decide":
            if len(value) >= {long}:
                self.draft = {drafted}
        elif step.name == "ask":
            {ask}
        elif step.name == "copy":
            self.store({noted}(deepcopy(self.draft)))
        elif step.name == "move":
            note, self.draft = self.draft, None
            self.store({noted}(note))
        elif step.name == "amend":
{amend}
        elif step.name == "wipe":
{wipe}
        elif step.name == "refuse":
            raise Declined()
        else:
            self.admit(step.name == "show")
    {after}
"""
_EDIT: Final = """@on.message
def edit(self, ctx: Command, base: int) -> None:
    {0}.edit([(0, 0, "late")], base=base)

async def consult(self, ctx: Command) -> None:
    base = ctx.index
    word = await ctx.ask(Principal.parse("{viewer}"), "a word", str, within=timedelta(days=1))
    {0}.edit([(0, 0, word.get(""))], base=base)
"""


def source_of(shape: Shape, *, upgraded: bool = False) -> str:
    """Return the source of a module with the class `Subject`, or with its next version if `upgraded` is set."""
    writer = _Writer(shape)
    parts = [
        _HEADER.format(window=WINDOWS[upgraded]),
        writer.note(),
        _OUTER,
        writer.row(),
        EXITS[shape.exit].before,
        writer.subject(),
    ]
    return "\n".join([*parts, EXITS[shape.exit].beside.format(**writer.guards()), ""])


class _Writer:
    """The generator of the Python source for one privacy test class.

    _slot: the expression for the secret's container, or for the secret itself if there is no container.
    _secret: the expression for the secret.
    """

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._place, self._rule, self._exit = PLACES[shape.place], RULES[shape.rule], EXITS[shape.exit]
        self._leaf = self._place.leaf
        self._in_record = self._rule.level is Level.RECORD
        self._holder = self._place.holder or (RECORD if self._in_record else None)
        self._in_row = self._rule.level is Level.ROW and not (self._holder and self._holder.is_table)
        self._slot = 'self.slot["one"].inner' if self._in_row else "self.slot"
        self._note = self._holder.note.format(self._slot) if self._holder else ""
        self._secret = f"{self._note}.secret" if self._holder else self._slot
        self._type, self._default = (self._holder or self._leaf).type, (self._holder or self._leaf).default

    def note(self) -> str:
        """Generate the record that holds the secret."""
        head = 'name: str\nopen: bool\nlabel: str = ""\nrank: int = 0\n'
        if not self._in_record:
            return f"class Note(Record):\n{_members(head, _field('secret', self._leaf.type, 'public', self._leaf.default))}"
        policies = [("is_reader(self, who: Principal)", self._rule.condition)] * bool(self._rule.condition)
        marker = ("visible", "is_reader") if self._rule.condition else ("private",)
        declared = _declarations("secret", self._leaf.type, marker, self._leaf.default, "")
        return self._spelt("Note", "Record", policies, head, declared, "")

    def row(self) -> str:
        """Generate the row that wraps a non-table container, so that a row policy can guard it."""
        inner = _field("inner", self._type, "public", self._default)
        return f"class Row(Record):\n{_members('name: str', 'open: bool', inner)}" if self._in_row else ""

    def subject(self) -> str:
        """Generate the document class."""
        rule = self._rule
        policies = [("may_see(self, who: Principal)", IS_MEMBER if rule.condition else "who == self.owner")]
        options = self._holder.options if self._holder else "add=anyone" * (self._leaf is TALLY)
        kind, default = self._type, self._default
        if self._in_row:
            kind, default, options = "Table[Row]", "", 'key="name"'
        marker: tuple[str, ...] = ("private",) if self._shape.hides_its_table else ("public",)
        if rule.level is Level.ROW:
            policies.append((f"may_see_row(self, row: {'Row' if self._in_row else 'Note'}, who: Principal)", rule.condition))
            marker = ("visible", "may_see_row")
        elif rule.level is Level.FIELD:
            marker = ("visible", "may_see") if rule.condition and not rule.only_at_exit else ("private",)
        head = "owner: Principal = field.public()\nmembers: OrderedSet[Principal] = field.private()\n"
        draft = "str" if self._place.plain_draft else "Note"
        head += f'label: str = field.public("")\ndraft: {draft} | None = field.private(None)\n'
        declared = _declarations("slot", kind, marker, default, options)
        if rule.level is Level.GATE:
            head += declared[0]
            declared = (*rule.gates, "")
        else:
            head += "gate = anyone\n"
        return self._spelt("Subject", "Document", policies, head, declared, self._handlers())

    def guards(self) -> dict[str, str]:
        """Return the values for the placeholders in an exit's source."""
        guarded = not self._in_record
        inside = guarded and self._rule.level is not Level.GATE  # a gate already guards everything except exports
        return {
            "slot": self._type,
            "place": self._slot,
            "who": "who: Principal, " * inside,
            "view": "Note | None" if inside else self._type,
            "viewed": "self.copied() if self.may_see(who) else None" if inside else self._slot,
            "allow": "allow=may_see" * inside,
            "to": "to=may_see" * guarded,
            "to_self": "to=self.may_see" * inside,
            "informs": "self.may_see(viewer)" if guarded else "True",
            "presence": "field.visible(may_see)" if inside else "field.public()",
            "asks": f'who == "{OWNER}"' if guarded else "True",
        }

    def _handlers(self) -> str:
        holder, leaf, guards = self._holder, self._leaf, self.guards()
        begin = ['self.slot.put(Row("one", False))'] * self._in_row + ([holder.begin.format(self._slot)] if holder else [])
        admit = ['self.slot["one"].open = inside'] * self._in_row + [f"{self._note}.open = inside"] * bool(holder)
        amend, wipe = leaf.amend.format(self._secret), leaf.wipe.format(self._secret)
        if self._place.keyed:
            amend, wipe = f"self.store(self.made({self._secret} + value))", 'self.store(self.made(""))'
        is_text = leaf.type == TEXT.type
        handlers = _HANDLERS.format(
            drafted="value" if self._place.plain_draft else "self.made(value)",
            noted="self.made" * self._place.plain_draft,
            long=LONG,
            ask="ctx.start(self.consult)" if is_text else "pass",
            viewer=VIEWER,
            begin=indent("\n".join([*begin, 'self.store(self.made(""))']), " " * 4),
            copied=f"deepcopy({self._note})" if holder else f'Note("one", True, self.label, 0, {leaf.copy.format(self._slot)})',
            made=leaf.made,
            store=indent(
                holder.store.format(self._slot) if holder else f"{self._slot} = {leaf.copy.format('note.secret')}", " " * 4
            ),
            admit=indent("\n".join(admit), " " * 4),
            amend=indent(amend, " " * 12),
            wipe=indent(wipe, " " * 12),
            after=self._exit.after.format(**guards),
        )
        return "\n".join([self._exit.members.format(**guards), _EDIT.format(self._secret, viewer=VIEWER) * is_text, handlers])

    def _spelt(
        self, name: str, parent: str, policies: list[tuple[str, str]], head: str, declared: tuple[str, str, str], rest: str
    ) -> str:
        """Generate a class, using the shape's spelling if the class declares the rule, and the plain spelling otherwise."""
        spelling = self._shape.spelling if (name == "Note") == self._in_record else "plain"
        return SPELLINGS[spelling].classes.format(
            name=name,
            parent=parent,
            policies=_members(*(_policy(signature, condition) for signature, condition in policies)),
            wide=_members(*(_policy(signature, "True") for signature, _ in policies)),
            unmarked=_members(*(_policy(*policy).removeprefix("@read.policy\n") for policy in policies)),
            policy="is_reader" if name == "Note" else "may_see",
            head=_members(head),
            declared=_members(declared[0]),
            public=_members(declared[1]),
            annotated=_members(declared[2]),
            rest=_members(rest),
        )


def _policy(signature: str, condition: str) -> str:
    return f"@read.policy\ndef {signature} -> bool:\n    return {condition}\n"


def _marker(visibility: str, *arguments: str) -> str:
    return f"field.{visibility}({', '.join(filter(None, arguments))})"


def _field(name: str, kind: str, *marker: str) -> str:
    return f"{name}: {kind} = {_marker(*marker)}\n"


def _declarations(name: str, kind: str, marker: tuple[str, ...], default: str, options: str) -> tuple[str, str, str]:
    """Return three declarations of a field: as intended, as public, and with its marker inside `Annotated`."""
    annotated = f"{name}: Annotated[{kind}, {_marker(*marker, options)}]{f' = {default}' * bool(default)}\n"
    return _field(name, kind, *marker, default, options), _field(name, kind, "public", default, options), annotated


def _members(*members: str) -> str:
    return "".join(indent(f"{member}\n", " " * 4) for member in members)
