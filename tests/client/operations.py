"""Everything that a client can do to a document, and where each client and tool offers it. test_operations.py checks the table.

A cell names the member that offers the operation, or gives the reason why the tool lacks it:

python, python_kit, actor  `Class.member`, or `Class.member(parameter)`
browser, typescript_kit    `Interface.member`, or `Interface.member(option)`, as declared in moot.d.ts and test.d.ts
dev                        a fragment of the scripts of the development page
cli                        a command, optionally with one option
typed                      `Method`, `Method(request field)` or `Method -> response field`, in the gRPC services of TYPED_CLASS
"""

from typing import NamedTuple


class Lacks(NamedTuple):
    """The reason why a tool does not offer an operation."""

    reason: str


class Offers(NamedTuple):
    """Where each tool offers one operation."""

    python: str | Lacks
    browser: str | Lacks
    python_kit: str | Lacks
    typescript_kit: str | Lacks
    actor: str | Lacks
    dev: str | Lacks
    cli: str | Lacks
    typed: str | Lacks


ONE_LIFE = Lacks("a chaos test follows one document, which exists from before the run to its end")
ONE_DOCUMENT = Lacks("actors see only the document under test")
DEFAULT_VIEW = Lacks("an actor has one watch, whose views with the default arguments are what `@shown` checks")
NO_QUERIES = Lacks("the development page shows one document; an author's own page can query")
FOR_BACKENDS = Lacks("it serves backends and operators, not pages")
NO_DECLINING = Lacks("not supported; a timeout also gives the handler an empty answer")
SMALL_FILES = Lacks("files of up to 256 KiB are message parameters, and larger ones are not supported")
STATEFUL = Lacks("it needs a stateful library on the generic `Session`; a typed client starts another watch")

OPERATIONS = {
    "create": Offers(
        python="Document.create",
        browser="LiveDocument.create",
        python_kit="Visitor.create",
        typescript_kit="Visitor.create",
        actor=ONE_LIFE,
        dev="document.create(",
        cli="doc create",
        typed="Create",
    ),
    "delete": Offers(
        python="Document.delete",
        browser="LiveDocument.delete",
        python_kit="Visitor.delete",
        typescript_kit="Visitor.delete",
        actor=ONE_LIFE,
        dev="document.delete(",
        cli="doc delete",
        typed="Delete",
    ),
    "send a message": Offers(
        python="Document.send",
        browser="LiveDocument.send",
        python_kit="Visitor.send",
        typescript_kit="Visitor.send",
        actor="Actor.send",
        dev="document.send(",
        cli="doc send",
        typed="Unlock",
    ),
    "add to a tally, which is also a message": Offers(
        python="Document.add",
        browser="LiveDocument.add",
        python_kit="Visitor.send",
        typescript_kit="Visitor.send",
        actor="Actor.send",
        dev="document.send(",
        cli="doc send",
        typed="Visits",
    ),
    "edit a text, whose edits are messages": Offers(
        python="Document.edit_text",
        browser="LiveDocument.text",
        python_kit="Visitor.send",
        typescript_kit="Visitor.send",
        actor="Actor.send",
        dev="document.send(",
        cli="doc send",
        typed="Unlock",
    ),
    "identify": Offers(
        python="Document.identify",
        browser="LiveDocument.identify",
        python_kit="Visitor.identify",
        typescript_kit="Visitor.identify",
        actor="Actor.identify",
        dev="document.identify(",
        cli="doc identify",
        typed="Identify",
    ),
    "adopt a guest": Offers(
        python=Lacks("only a browser keeps a guest's token"),
        browser="LiveDocument.adoptGuest",
        python_kit="Visitor.adopt_guest",
        typescript_kit="Visitor.adoptGuest",
        actor=Lacks("an actor keeps one principal for the whole run"),
        dev=Lacks("the development page has no guest; an author's own page can adopt one"),
        cli=Lacks("only a browser keeps a guest's token"),
        typed=Lacks("only a browser keeps a guest's token"),
    ),
    "read": Offers(
        python="Document.read",
        browser="LiveDocument.read",
        python_kit="Visitor.view",
        typescript_kit="Visitor.view",
        actor="Actor.view",
        dev="document.subscribe(",
        cli="doc read",
        typed="Read",
    ),
    "watch": Offers(
        python="Document.watch",
        browser="LiveDocument.subscribe",
        python_kit="Visitor.watch",
        typescript_kit="Visitor.watch",
        actor="Actor.view",
        dev="document.subscribe(",
        cli="doc watch",
        typed="Watch",
    ),
    "wait for the document": Offers(
        python="Document.watch(wait)",
        browser="Client.document(wait)",
        python_kit="Visitor.watch(wait)",
        typescript_kit="Visitor.watch(wait)",
        actor=ONE_LIFE,
        dev="lookAgain(",
        cli="doc watch --wait",
        typed=Lacks("no gRPC service waits; a client library repeats the watch"),
    ),
    "change view arguments": Offers(
        python="Watch.show",
        browser="LiveDocument.show",
        python_kit="Screen.show",
        typescript_kit="Screen.show",
        actor=DEFAULT_VIEW,
        dev="document.show(",
        cli=Lacks("a command cannot take new input while it streams"),
        typed=STATEFUL,
    ),
    "receive events": Offers(
        python="Change.events",
        browser="LiveDocument.on",
        python_kit="Screen.events",
        typescript_kit="Screen.events",
        actor=Lacks("faults may drop any event, so a check cannot rely on one"),
        dev="document.on(",
        cli="doc watch",
        typed="Watch -> events",
    ),
    "publish presence": Offers(
        python="Watch.present",
        browser="LiveDocument.present",
        python_kit="Screen.present",
        typescript_kit="Screen.present",
        actor=Lacks("presence never reaches the state that invariants check"),
        dev=Lacks("presence follows a pointer or keyboard, so it takes an author's own page"),
        cli=Lacks("presence ends with the connection, and a command cannot take new input while it streams"),
        typed="Watch(presence)",
    ),
    "receive asks": Offers(
        python="Client.asks",
        browser=Lacks("a page finds the IDs of its asks in its view"),
        python_kit="Visitor.asks",
        typescript_kit="Visitor.asks",
        actor="Actor.asks",
        dev="showAsks(",
        cli="doc answer",
        typed="Asks(key)",
    ),
    "answer an ask": Offers(
        python="Document.answer",
        browser="LiveDocument.answer",
        python_kit="Visitor.answer",
        typescript_kit="Visitor.answer",
        actor="Question.answer",
        dev="document.answer(",
        cli="doc answer",
        typed="AnswerOpened(value)",
    ),
    "decline an ask": Offers(
        python="Client.refuse",
        browser=NO_DECLINING,
        python_kit="Asked.refuse",
        typescript_kit=NO_DECLINING,
        actor="Question.refuse",
        dev=NO_DECLINING,
        cli=NO_DECLINING,
        typed="Refuse",
    ),
    "upload a file": Offers(
        python="Document.upload",
        browser="LiveDocument.upload",
        python_kit="Visitor.upload",
        typescript_kit=SMALL_FILES,
        actor=SMALL_FILES,
        dev="document.upload(",
        cli=SMALL_FILES,
        typed="Upload",
    ),
    "download a file": Offers(
        python="Document.blob",
        browser="LiveDocument.blob",
        python_kit="Visitor.blob",
        typescript_kit=Lacks("not supported; the view has the file's hash and size"),
        actor=Lacks("a file never changes, so the hash in the view stands for it"),
        dev="/api/blob",
        cli="doc blob",
        typed="Download",
    ),
    "send an HTTP request": Offers(
        python=Lacks("any HTTP library can"),
        browser=Lacks("`fetch` can"),
        python_kit="Visitor.http",
        typescript_kit="Visitor.http",
        actor="Actor.http",
        dev="own.href",
        cli=Lacks("curl can"),
        typed=Lacks("any HTTP library can"),
    ),
    "query an aggregate": Offers(
        python="Client.aggregate",
        browser="Client.query",
        python_kit="Simulation.aggregate",
        typescript_kit="Visitor.aggregate",
        actor=ONE_DOCUMENT,
        dev=NO_QUERIES,
        cli="space aggregate",
        typed="AggregateFleet",
    ),
    "query an index": Offers(
        python="Client.find",
        browser="Client.query",
        python_kit="Simulation.find",
        typescript_kit="Visitor.find",
        actor=ONE_DOCUMENT,
        dev=NO_QUERIES,
        cli="space find",
        typed="FindFleetDoors(page_token)",
    ),
    "watch a query": Offers(
        python="Client.query",
        browser="Client.query",
        python_kit=Lacks("a test repeats the query, whose result is always current"),
        typescript_kit=Lacks("a test repeats the query, whose result is always current"),
        actor=ONE_DOCUMENT,
        dev=NO_QUERIES,
        cli="space find --watch",
        typed="WatchFleetDoors",
    ),
    "follow a feed": Offers(
        python="Client.feed",
        browser=FOR_BACKENDS,
        python_kit="Simulation.feed",
        typescript_kit=Lacks("the JavaScript client has no feeds"),
        actor=ONE_DOCUMENT,
        dev=NO_QUERIES,
        cli="space feed",
        typed="FeedFleet(after)",
    ),
    "read a feed until it has caught up": Offers(
        python="Client.feed_pages",
        browser=FOR_BACKENDS,
        python_kit="Simulation.feed_pages",
        typescript_kit=Lacks("the JavaScript client has no feeds"),
        actor=ONE_DOCUMENT,
        dev=NO_QUERIES,
        cli="space feed --once",
        typed="FeedFleet -> more",
    ),
    "list documents": Offers(
        python="Client.list",
        browser=FOR_BACKENDS,
        python_kit=Lacks("a test knows its documents"),
        typescript_kit=Lacks("a test knows its documents"),
        actor=ONE_DOCUMENT,
        dev=NO_QUERIES,
        cli="doc list",
        typed="List",
    ),
}

OTHER_METHODS = {
    "python": {"acting_as", "admin", "begin_adding", "call", "close", "document", "issue_checked", "send_nowait"},
    "browser": {"close", "forget", "login", "logout", "markUnsaved", "now"},
}
"""The names of the clients' methods that are not operations of their own."""

GENERIC_METHODS: dict[str, str | Lacks] = {
    "Create": "Create",
    "Send": "Unlock",
    "Read": "Read(consistency)",
    "ReadBlob": "Download(at_least)",
    "Delete": "Delete",
    "Watch": "Watch",
    "Work": "Work(finished)",
    "Answer": "AnswerOpened",
    "Refuse": "Refuse",
    "List": "List",
    "Aggregate": "AggregateFleet",
    "Find": "FindFleetDoors",
    "Feed": "FeedFleet",
    "Session": Lacks("pipelining, patches, and changing a running watch's arguments or presence need a stateful library"),
    "Sessions": Lacks("it carries the sessions of many users"),
}
"""The typed counterpart of each method of the generic gRPC service."""

TYPED_CLASS = """
from datetime import timedelta
from moot import Aggregate, Blob, Command, Document, Identity, Maybe, Presence, Record, Tally, anyone, field, measure, on, read

class Door(Record):
    number: int

class Bank(Document):
    gate = anyone
    visits: Tally = field.public(0, add=anyone)
    photo: Blob | None = field.public(None)
    here: Presence[Door] = field.public()

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        pass

    @on.message
    def unlock(self, ctx: Command) -> None:
        ctx.ask(ctx.sender, Door(1), then=self.opened, within=timedelta(days=1))

    @on.answer
    def opened(self, ctx: Command, is_open: Maybe[bool]) -> None:
        pass

    @read.export
    def site(self) -> Door:
        return Door(1)

class Fleet(Aggregate, source=Bank.site):
    gate = anyone
    banks = measure.count()
    doors = measure.index("number")
"""
"""A class with every feature that has a typed method."""
