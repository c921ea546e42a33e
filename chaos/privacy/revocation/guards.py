"""The document classes of the revocation tests. Each guard is one place where `Subject` decides access by a linked list."""

from __future__ import annotations

from dataclasses import dataclass
from textwrap import indent
from typing import Final

_MODULE: Final = """
from moot import Aggregate, Command, Document, Principal, Record, Refused, Table, anyone, field, link, measure, on, read

class NotStaff(Refused):
    "Only staff may do this."

class Line(Record):
    text: str
    readers: list[Principal] = field.private()
    name: str = "one"

class Staff(Document, space="staff"):
    gate = anyone
    people: list[Principal] = field.private()

    @on.message
    def appoint(self, ctx: Command, people: list[Principal]) -> None:
        self.people = people

    @read.export
    def listed(self) -> list[Principal]:
        return self.people

class Subject(Document, space="subjects"):
    staff = link(Staff.listed, key=lambda self: "document")
    last_staff = link(Staff.listed, key=lambda self: "document", stale_ok=True)
    padding: str = field.private("")

    @read.policy
    def is_staff(self, who: Principal) -> bool:
        return who.authority == "owners" or who in self.staff.get([])

    @on.message
    def pad(self, ctx: Command, length: int) -> None:
        assert self.last_staff.present
        self.padding = "x" * length

    @on.message
    def store(self, ctx: Command, text: str) -> None:
        {store}

{members}
{beside}
"""
_OPEN: Final = 'gate = anyone\nsecret: str = field.private("")\n\n'
_GATED: Final = """gate = read.gate(is_staff)
secret: str = field.public("")

@on.delete
def remove(self, ctx: Command) -> bool:
    return True

"""
_HANDLERS: Final = """@on.message({allow})
def erase(self, ctx: Command) -> None:
    self.secret = ""

@on.message({allow})
def discard(self, ctx: Command) -> None:
    ctx.delete()

@read.http("/secret", {allow})
def page(self) -> str:
    return self.secret
"""
_CHECKS: Final = """def check(self, who: Principal) -> None:
    if who not in self.staff.get([]):
        raise NotStaff()

"""
_CHECKING_HANDLERS: Final = """@on.message
def erase(self, ctx: Command) -> None:
    self.check(ctx.sender)
    self.secret = ""

@on.message
def discard(self, ctx: Command) -> None:
    ctx.start(self.discarding)

async def discarding(self, ctx: Command) -> None:
    self.check(ctx.sender)
    ctx.delete()

@read.http("/secret")
def page(self, who: Principal) -> str:
    self.check(who)
    return self.secret

@on.http("/secret")
def posted(self, ctx: Command) -> str:
    self.check(ctx.sender)
    return self.secret
"""
_CONNECT: Final = """gate = anyone
secret: str = field.public("")

@on.connect
def enter(self, ctx: Command) -> None:
    self.check(ctx.sender)
"""
_ROWS: Final = """gate = anyone

@read.policy
def shows(self, row: Line, who: Principal) -> bool:
    return who in self.staff.get([])

lines: Table[Line] = field.visible(shows, key="name")
"""
_VIEW: Final = """@read.view
def shown(self, who: Principal) -> str:
    return self.secret if who in self.staff.get([]) else ""
"""
_DELETE: Final = "@on.delete\ndef remove(self, ctx: Command) -> bool:\n    return ctx.sender in self.staff.get([])\n"
_LINE: Final = "@read.export\ndef line(self) -> Line:\n    return Line(self.secret, self.staff.get([]))\n"
_INDEX: Final = """class Lines(Aggregate, source=Subject.line):
    gate = anyone
    mine = measure.index("text", of="readers")
    searched = measure.index("text", of="readers", words="text")
"""
_SCOPED_LINE: Final = """@read.export
def line(self) -> Line:
    return Line(self.secret, [], self.own_key)

own_key: str = field.private("")
"""
_SCOPED_INDEX: Final = """class Lines(Aggregate, source=Subject.line):
    gate = anyone
    scoped = measure.index("text", scope="name", allow=Subject.is_staff)
"""
_READER: Final = """class Reader(Document, space="readers"):
    subject: str = field.private("")
    source = link(Subject.line, key=lambda self: self.subject)

    @on.construct
    def begin(self, ctx: Command, subject: str) -> None:
        self.subject = subject

    @read.view
    def text(self) -> str:
        return self.source.value.text if self.source.present else ""

"""
_KEEPS: Final = """    gate = anyone
    first: str = field.private("")

    @on.link(source)
    def keep(self, ctx: Command) -> None:
        if self.source.present and not self.first:
            self.first = self.source.value.text
"""
_RELAYED_GATE: Final = """    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.source.present and who in self.source.value.readers
"""


@dataclass(frozen=True, slots=True)
class Guard:
    """One place where a document's access depends on a link, as source fragments.

    members: the members of `Subject` that hold and guard the secret.
    probes: the names of the probes that the guard must stop.
    store: the statement that stores `text` as the secret.
    path: the JSON Pointer of the secret in the state.
    beside: the source of other classes.
    """

    members: str
    probes: tuple[str, ...]
    store: str = "self.secret = text"
    path: str = "/secret"
    beside: str = ""

    @property
    def is_open(self) -> bool:
        """Whether the gate reads no link, so that a message such as `pad` does not depend on the source."""
        return "gate = anyone" in self.members

    @property
    def source(self) -> str:
        """The source of a module with the classes `Staff` and `Subject`."""
        return _MODULE.format(store=self.store, members=indent(self.members, " " * 4), beside=self.beside)


_VIEWS: Final = ("read", "new watch", "open watch", "resumed watch")
_REQUESTS: Final = ("write", "deleting message", "http")
GUARDS: Final = {
    "linked gate": Guard(_GATED + _HANDLERS.format(allow=""), (*_VIEWS, *_REQUESTS, "deletion")),
    "linked field policy": Guard('gate = anyone\nsecret: str = field.visible(is_staff, "")\n', _VIEWS),
    "linked row policy": Guard(_ROWS, _VIEWS, store="self.lines.put(Line(text, []))", path="/lines/one/text"),
    "linked view": Guard(_OPEN + _VIEW, _VIEWS),
    "linked allow": Guard(_OPEN + _HANDLERS.format(allow="allow=is_staff"), _REQUESTS),
    "linked handler": Guard(_OPEN + _CHECKS + _CHECKING_HANDLERS, (*_REQUESTS, "post")),
    "linked connect handler": Guard(_CHECKS + _CONNECT, ("new watch",)),
    "linked delete handler": Guard(_OPEN + _DELETE, ("deletion",)),
    "linked index": Guard(_OPEN + _LINE, ("query", "search"), beside=_INDEX),
    "linked scope": Guard(
        _OPEN + _SCOPED_LINE,
        ("scoped query", "open query"),
        store="self.secret, self.own_key = text, text.split()[-1]",
        beside=_SCOPED_INDEX,
    ),
    "linked export": Guard(
        _OPEN + _LINE.replace("export", "export(to=is_staff)"), ("new link", "open link"), beside=_READER + _KEEPS
    ),
    "relayed gate": Guard(_OPEN + _LINE, ("relayed read",), beside=_READER + _RELAYED_GATE),
    "relayed last value": Guard(
        _OPEN + _LINE.replace("staff", "last_staff"), ("relayed read",), beside=_READER + _RELAYED_GATE
    ),
}
