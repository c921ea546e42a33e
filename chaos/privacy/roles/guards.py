"""The document classes of the role tests. Each guard is one place where `Subject` uses a policy of `Organization`."""

from __future__ import annotations

from dataclasses import dataclass
from textwrap import indent
from typing import Final

SPELLINGS: Final = {"is_member": "self.is_member(who)", "not is_banned": "not self.is_banned(who)"}
_MODULE: Final = """
from datetime import timedelta

from moot import Aggregate, Before, Blob, Command, Document, Event, Identity, Maybe, Presence, Principal, Record, Refused
from moot import Request, Table, Tally, anyone, field, link, measure, on, read
{imports}

class NotStaff(Refused):
    "Only staff may do this."

class Line(Record):
    text: str
    name: str = "one"

class Said(Event):
    text: str

class Organization(Document, space="orgs", guests=True):
    members: list[Principal] = field.private()
    expelled: list[Principal] = field.private()
    is_broken: bool = field.private(False)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who not in self.expelled

    @on.message
    def appoint(self, ctx: Command, people: list[Principal]) -> None:
        self.members = people

    @on.message
    def expel(self, ctx: Command, who: Principal) -> None:
        self.expelled.append(who)

    @on.message
    def spoil(self, ctx: Command) -> None:
        self.is_broken = True

    @on.delete
    def dissolve(self, ctx: Command) -> bool:
        return True

    @read.policy(shared_with="subjects")
    def is_member(self, who: Principal) -> bool:
        assert not self.is_broken
        return who in self.members

    @read.policy(shared_with="subjects")
    def is_banned(self, who: Principal) -> bool:
        return not self.is_member(who)

    @read.export
    def size(self) -> int:
        return len(self.members)

class Subject({bases}, space="subjects", guests=True):
    is_member = read.policy_of(Organization.is_member, key="org")
    is_banned = read.policy_of(Organization.is_banned, key="org")
    org: str = field.private("document")

    @read.policy
    def is_staff(self, who: Principal) -> bool:
        return who.authority == "owners" or {spelling}

    def check(self, who: Principal) -> None:
        if not self.is_staff(who):
            raise NotStaff()

    @on.message
    def store(self, ctx: Command, text: str) -> None:
        {store}

{members}
{beside}
"""
OPEN: Final = 'gate = anyone\nsecret: str = field.private("")\n\n'
_GATED: Final = 'gate = read.gate(is_staff)\nsecret: str = field.public("")\n\n'
_HANDLERS: Final = """@on.message({allow})
def erase(self, ctx: Command) -> None:
    pass

@read.http("/secret", {allow})
def page(self) -> str:
    return self.secret

@on.http("/secret", {allow})
def posted(self, ctx: Command) -> str:
    return self.secret

"""
_DELETE: Final = "@on.delete\ndef remove(self, ctx: Command) -> bool:\n    return {}\n\n"
_ATTACH: Final = "@on.message\ndef attach(self, ctx: Command, file: Blob) -> None:\n    pass\n"
_CHECKING_PAGE: Final = """@read.http("/secret")
def page(self, who: Principal) -> str:
    self.check(who)
    return self.secret
"""
_FLOW: Final = """@on.message
def erase(self, ctx: Command) -> None:
    ctx.start(self.erasing)

async def erasing(self, ctx: Command) -> None:
    self.check(ctx.sender)
    await ctx.sleep(timedelta(seconds=1))
"""
_ROWS: Final = """gate = anyone

@read.policy
def shows(self, row: Line, who: Principal) -> bool:
    return self.is_staff(who)

lines: Table[Line] = field.visible(shows, key="name")
"""
_VIEW: Final = '@read.view\ndef shown(self, who: Principal) -> str:\n    return self.secret if self.is_staff(who) else ""\n'
_EVENT: Final = """@on.construct
def begin(self, ctx: Command) -> None:
    ctx.every(timedelta(seconds=1), self.announce)

@on.alarm
def announce(self, ctx: Command) -> None:
    ctx.emit(Said(self.secret), to=self.is_staff)
"""
_SENDER: Final = """class Sender(Document, space="senders"):
    gate = anyone
    was_accepted: bool = field.private(False)

    @on.message
    def relay(self, ctx: Command) -> None:
        self.was_accepted = False
        ctx.send(Subject.erase, "document", then=self.relayed)

    @on.answer
    def relayed(self, ctx: Command, done: Maybe[None]) -> None:
        self.was_accepted = done.present
"""
_ADOPT: Final = "@on.adopt\ndef adopt(self, ctx: Command, guest: Principal) -> None:\n    {}\n\n"
_ASK: Final = """asks: list[str] = field.private()

@on.construct
def begin(self, ctx: Command) -> None:
    for _ in range(2):
        self.asks.append(ctx.ask(Principal("bob", "acme"), "the secret", then=self.told, within=timedelta(days=1)))

@on.answer
def told(self, ctx: Command, value: Maybe[str]) -> None:
    {}

"""
_YJS: Final = """gate = anyone

@read.policy
def may_read(self, who: Principal) -> bool:
    return self.is_staff(who)

@read.policy
def may_edit(self, who: Principal) -> bool:
    return self.is_staff(who)
"""
_CHAT: Final = """gate = anyone

@read.policy
def may_chat(self, who: Principal) -> bool:
    return self.is_staff(who)
"""


def checking(decorator: str, name: str, parameters: str = "", result: str = "") -> str:
    """Return the source of a handler that refuses its sender unless the role admits it. result: a string that it returns."""
    header = f"def {name}(self, ctx: Command{parameters}) -> {'str' if result else 'None'}:"
    return f"@{decorator}\n{header}\n    self.check(ctx.sender)\n    return {result}\n"


@dataclass(frozen=True, slots=True)
class Guard:
    """One place where a document uses a role, as source fragments.

    entry_point: its row in `ENTRY_POINTS`.
    members: the members of `Subject` that hold and guard the secret.
    probes: the names of the probes that the guard must stop.
    store: the statement that stores `text` as the secret.
    bases: the base classes and options of `Subject`.
    beside: the source of other classes.
    """

    entry_point: str
    members: str
    probes: tuple[str, ...] = ()
    store: str = "self.secret = text"
    bases: str = "Document"
    imports: str = ""
    beside: str = ""

    def source(self, spelling: str) -> str:
        """Return the source of a module with the classes `Organization` and `Subject`."""
        parts = {name: getattr(self, name) for name in ("store", "bases", "imports", "beside")}
        return _MODULE.format(members=indent(self.members, " " * 4), spelling=SPELLINGS[spelling], **parts)


_VIEWS: Final = ("read", "open watch", "offline page")
_REQUESTS: Final = ("write", "http", "post")
_VISIBILITY: Final = "the policy of a field, row or event"
GUARDS: Final = {
    "role in gate": Guard(
        "a gate",
        _GATED + _HANDLERS.format(allow="") + _DELETE.format(True) + _ATTACH,
        (*_VIEWS, *_REQUESTS, "new watch", "deletion", "upload", "guest's read", "document's message", "restore"),
        beside=_SENDER,
    ),
    "role in gate of adoption": Guard("a gate", _GATED + _ADOPT.format("pass"), ("adoption", "adopted guest")),
    "role in gate of ask": Guard("a gate", _GATED + _ASK.format("pass"), ("ask", "listed ask", "answer")),
    "role in gate of tally": Guard("a gate", _GATED + "likes: Tally = field.public(add=anyone)\n", ("tally",)),
    "role in field policy": Guard(
        _VISIBILITY,
        'gate = anyone\nsecret: str = field.visible(is_staff, "")\n',
        (*_VIEWS, "new watch", "typed watch", "guest's read", "fork", "import", "restore", "past view"),
    ),
    "role in file policy": Guard(
        _VISIBILITY,
        "gate = anyone\nfile: Blob | None = field.visible(is_staff, None)\n",
        ("download",),
        store='self.file = Blob(text.encode(), "text/plain")',
    ),
    "role in row policy": Guard(_VISIBILITY, _ROWS, (*_VIEWS, "typed watch"), store="self.lines.put(Line(text))"),
    "role in presence policy": Guard(_VISIBILITY, OPEN + "cursors: Presence[Line] = field.visible(is_staff)\n", ("presence",)),
    "role in event policy": Guard(_VISIBILITY, OPEN + _EVENT, ("event",)),
    "role in view": Guard("a view with `who`", OPEN + _VIEW, _VIEWS),
    "role in allow": Guard("an allow= policy", OPEN + _HANDLERS.format(allow="allow=is_staff"), _REQUESTS),
    "role in add": Guard("the add= policy of a tally", OPEN + "likes: Tally = field.public(add=is_staff)\n", ("tally",)),
    "role in message": Guard(
        "a message handler", OPEN + checking("on.message", "erase"), ("write", "document's message"), beside=_SENDER
    ),
    "role in flow": Guard("a flow that starts", OPEN + _FLOW, ("write",)),
    "role in page": Guard("an HTTP handler that reads", OPEN + _CHECKING_PAGE, ("http",)),
    "role in post": Guard(
        "an HTTP handler that writes", OPEN + checking('on.http("/secret")', "posted", result="self.secret"), ("post",)
    ),
    "role in webhook": Guard(
        "an HTTP handler that writes", OPEN + checking('on.webhook("hook")', "hooked", ", request: Request"), ("webhook",)
    ),
    "role in constructor": Guard("a constructor", OPEN + checking("on.construct", "begin"), ("creation",)),
    "role in first access": Guard(
        "a constructor", OPEN + checking("on.construct", "begin"), ("first access",), bases='Document, on_missing="create"'
    ),
    "role in delete": Guard("a delete handler", OPEN + _DELETE.format("self.is_staff(ctx.sender)"), ("deletion",)),
    "role in connect": Guard(
        "a connect handler", OPEN.replace("private", "public") + checking("on.connect", "enter"), ("new watch",)
    ),
    "role in adopt": Guard("an adopt handler", OPEN + _ADOPT.format("self.check(ctx.sender)"), ("adoption",)),
    "role in identify": Guard(
        "an identify handler", OPEN + checking("on.identify", "enter", ", user: Identity"), ("identification",)
    ),
    "role in answer": Guard("an answer handler", OPEN + _ASK.format("self.check(ctx.sender)"), ("answer",)),
    "role in Yjs": Guard(
        _VISIBILITY,
        _YJS,
        (*_VIEWS, "Yjs update"),
        store="self.append_update(ctx, text, None)",
        bases="YDocument",
        imports="from moot.yjs.ydocument import YDocument",
    ),
    "role in chat": Guard(
        _VISIBILITY,
        _CHAT,
        (*_VIEWS, "chat request"),
        store='self.add_message(ChatMessage("first", "", "user", ctx.sender, text, "done", "", []))',
        bases="ChatDocument",
        imports="from moot.ai.chat_document import ChatDocument, ChatMessage",
    ),
}
