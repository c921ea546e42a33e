"""The tools of a test: a document under simulated time, its visitors, and what they see.

Views, answers and refusals are those of a real client, decoded from JSON. Refusals are raised as the author's own classes. A
visitor's call waits for its answer in simulated time, so a test is plain synchronous code.

Invariant: everything depends on the arguments and the calls only, so a test that fails will fail again.
"""

from __future__ import annotations

import ast
import base64
import itertools
import sys
import weakref
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from enum import Enum
from pathlib import Path
from typing import Any, Final

import msgspec

from cluster.documents.declaration.aggregates import Aggregate
from cluster.documents.declaration.document import Document
from cluster.documents.declaration.refusals import made_again
from cluster.documents.deploy.bundle import decode, from_path, origins
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.same_code import as_deployed
from cluster.documents.deploy.spelling import spelt_for
from cluster.documents.deploy.version_check import author_file, check_successor, handlers_lost, keeps_state
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.context import EPOCH
from cluster.documents.handlers.flow_status import FlowStatus, flows_in
from cluster.documents.http.requests import BadRequest
from cluster.documents.refusal import refusal_of
from cluster.documents.runtime import HTTP_CHANNEL, OpenAsk, Settings
from cluster.documents.sandbox.author_types import PREFIX
from cluster.documents.source import parsed, walk
from cluster.documents.state import Blob, BlobReference, Record, Refused
from cluster.documents.state.annotations import json_form
from cluster.documents.state.blob import BLOB_BYTES_MAX, DEFAULT_MEDIA_TYPE, as_sent, downloaded, uploaded_blob
from cluster.documents.views.indexes import PAGE_SIZE_DEFAULT, Question
from cluster.errors import (
    ClusterError,
    HandlerRefused,
    InvalidBundle,
    InvalidName,
    Unavailable,
    UnknownChannel,
    UnknownDocument,
)
from cluster.ids import DocumentId, Position, Principal, check_space
from cluster.replay.file import read_export
from cluster.replay.timeline import end, views_of
from cluster.replay.verify import Verdict, instance_in, replay
from cluster.session.failures import error_of
from cluster.session.operations import Counted, Failure, FeedChange, Found, Kind, Reply
from cluster.shard.system.spaces import version_stands
from cluster.simulate.connection import Arguments, Connection, Screen
from cluster.simulate.http import Http
from cluster.simulate.importing import inside
from cluster.simulate.node import SimulatedNode
from cluster.simulate.working import Answering, SimulatedWorkers
from cluster.storage.files import part_count
from cluster.workers.functions import Function

SPACE: Final = "simulated"
"""Where documents are whose class has a name that cannot be that of a space."""
KEY: Final = "document"
NOON: Final = datetime(2030, 1, 1, 12, tzinfo=UTC)
AUTHORS_PACKAGES: Final = ("moot", "cluster")
"""What every author imports from. It is never part of a bundle."""
CREATOR: Final = "creator@test"
OPERATOR: Final = "operator@test"
LIVING: Final[weakref.WeakSet[Simulation]] = weakref.WeakSet()
"""The simulations of this process that are still in use. The report of a failing test shows them."""
_NUMBERS: Final = itertools.count()


def simulate(
    cls: type[Document],
    *,
    by: str | None = CREATOR,
    key: str | None = None,
    now: datetime | None = None,
    seed: int = 0,
    settings: Settings | None = None,
    history: Path | str | None = None,
    parameters: dict[str, Any] | None = None,
) -> Simulation:
    """Start a cluster of one node with one document of `cls`, created by `by`. See `Document.simulate`.

    parameters: of the constructor. history: a file of `moot doc log --export` or `moot doc fork`. The document then continues
    from its end and is not created. Raises InvalidBundle with every reason why the class cannot be deployed, what the
    constructor raises, or InvalidRequest for a history that cannot be read. Nothing is left over then.
    """
    past = read_export(Path(history)) if history is not None else None
    if key is None:
        key = KEY if past is None else DocumentId.parse(past["document"]).key
    simulation = Simulation(cls, key, now, seed, settings, past)
    if past is None and by is not None:
        simulation._create(by, parameters or {}, ("by", "key", "now", "seed", "settings", "history"))
    return simulation


class Simulation:
    """One document in a cluster of one node.

    space, key: the document's. seed: of all randomness. number: increases with every simulation of the process.
    errors: the author's frames of every handler that failed, oldest first.
    messages: those of all versions that were deployed here, each with its parameters. A document may keep an earlier one.
    answering: answers what the document asks; None if only the test does.
    """

    def __init__(
        self,
        cls: type[Document],
        key: str,
        now: datetime | None,
        seed: int,
        settings: Settings | None,
        past: dict[str, Any] | None = None,
        beside: Simulation | None = None,
    ) -> None:
        self.key = key
        self.space = space_of(cls)
        self.seed = seed
        self.number = next(_NUMBERS)
        self._settings = settings
        began = (None if past is None else ended(past)) or now or NOON
        self._node = SimulatedNode(seed, _milliseconds(began), settings) if beside is None else beside.node
        self._together: list[Simulation] = [] if beside is None else beside._together
        """All simulations of this cluster."""
        self._together.append(self)
        LIVING.add(self)  # now it can be shown, whatever fails below
        self._visitors: dict[str, Visitor] = {}
        self.answering: Answering | None = None
        self._program: DocumentProgram | None = None
        self.messages: dict[str, str] = {}
        self._refusals: dict[str, type[Exception]]
        if past is not None:
            self._restore(past, bundle_of(cls)[1])
        self.deploy(cls)
        if past is not None:
            self._node.restart()  # a new leader finds out what the document waits for
            self._node.now_ms = max(self._node.now_ms, _milliseconds(now or began))

    def _restore(self, exported: dict[str, Any], root: Path) -> None:
        """Restore the document at the end of a history: its state, position and code.

        root: the folder of the author's files, see `bundle.origins`.
        """
        live = end(exported)
        live.id = self.document
        bundles = {name: base64.b64decode(bundle) for name, bundle in exported["bundles"].items()}
        self._node.plant(live, bundles.values())
        if live.alive:
            code = bundles[live.code_hash.hex()]
            self._program = BundleLoader(self._settings).load(code, origins(code, root))
            self._node.deploy(self.space, code)

    def deploy(self, cls: type[Document], *, force: bool = False) -> None:
        """Deploy new code to the space. A document takes it up when it is next used. Raises InvalidBundle if the code cannot
        follow the present one, for example because fields changed and the version did not rise, or a hook is missing. Nothing
        is changed then.

        force: deploy it even if messages for the earlier version would be refused.
        """
        bundle, root = bundle_of(cls)
        if self._program is not None:
            bundle = as_deployed(bundle, self._node.core.bundle(self._program.code_hash))
        program = BundleLoader(self._settings).load(bundle, origins(bundle, root))
        before = self._program
        if before is not None and before.code_hash != program.code_hash:
            if program.declaration.version == before.declaration.version and not keeps_state(before, program):
                deployed = self._node.core.metadata.space(self.space)
                raise version_stands(deployed, program.declaration.version, file=author_file(program))
            try:
                check_successor([before], program, clients=None if force else before)
            except InvalidBundle as error:
                error.message = error.message.replace("--force", spelt_for(author_file(program), "force=True"))
                error.args = (error.message,)
                raise
            armed = self._node.pending(self.space, handlers_lost(before, program))
            check_successor([], program, armed=armed, waiting=[before])
        self._node.deploy(self.space, bundle)
        self._program = program
        for other in program.declaration.documents:
            if (space := space_of(other)) != SPACE:
                self._node.offer(space, replace(decode(bundle), entry=f"{inside(other)}:{other.__name__}").encode())
        for name, channel in program.declaration.channels.items():
            self.messages[name] = ", ".join(f"{parameter.name}=..." for parameter in channel.parameters)
        self._refusals = refusals_of(self._program, cls.__module__)

    # other documents

    @property
    def document(self) -> DocumentId:
        """The address of the document."""
        return DocumentId(self.space, self.key)

    def beside(self, cls: type[Document], *, by: str | None = CREATOR, key: str = KEY, **parameters: Any) -> Simulation:
        """Create another document in the same cluster, for documents that link to each other or send each other something. It
        is in the space of its class. Time passes for both. See `simulate` for what it takes and raises.
        """
        other = Simulation(cls, key, self.now, self.seed, self._settings, beside=self)
        if by is not None:
            other._create(by, parameters, ("by", "key"))
        return other

    def part(self, other: Simulation) -> None:
        """Let nothing pass between this document and another one of its cluster, until `join`. Both go on."""
        self._node.partition.part(self.document, other.document)

    def join(self) -> None:
        """Let everything pass between this document and all others again. Messages that waited arrive."""
        self._node.join(self.document)
        self.settle()

    def aggregate(self, aggregate: type[Aggregate] | str, *, by: str = CREATOR) -> Counted:
        """The result of an aggregate, or of the one of that name, over all documents in the space of this one. by: who asks.
        Raises PermissionDenied if its gate does not admit them.
        """
        return self._node.query(self.space, aggregate if isinstance(aggregate, str) else aggregate.__name__, by)

    def find(
        self,
        index: str,
        where: Mapping[str, Any] | None = None,
        *,
        start: Any = None,
        stop: Any = None,
        limit: int = PAGE_SIZE_DEFAULT,
        reverse: bool = False,
        after: str = "",
        by: str = CREATOR,
    ) -> Found:
        """A page of an index over all documents in the space of this one: `find("Market.listed", {"closed": False})`. See
        `Client.find`. by: who asks.
        """
        return self._node.find(self.space, index, Question(dict(where or {}), start, stop, limit, reverse, after), by)

    def feed(self, aggregate: type[Aggregate] | str, *, after: str = "", by: str = CREATOR) -> list[FeedChange]:
        """What a feed of an aggregate has now. after: that of a change, to continue there. See `Client.feed`. by: who asks."""
        changes, more = [], True
        while more:
            page = self._node.feed(self.space, aggregate if isinstance(aggregate, str) else aggregate.__name__, after, by)
            for place, change in enumerate(page["changes"], 1):
                token = page["after"] if place == len(page["changes"]) else after
                changes.append(FeedChange(change["document"], change["value"], token))
            after, more = page["after"], page["more"]
        return changes

    def _create(self, by: str, parameters: dict[str, Any], taken: tuple[str, ...]) -> None:
        """Create the document. taken: arguments that never reach the constructor. Raises TypeError if it needs one of them."""
        construct = self._program.declaration.construct if self._program is not None else None
        for parameter in construct.parameters if construct is not None else ():
            if parameter.required and parameter.name in taken:
                raise TypeError(
                    f"{parameter.name}= is an argument of the simulation, and the constructor needs one of that name: simulate "
                    f'with by=None, and then call .visitor("{by}").create({parameter.name}=...)'
                )
        Visitor.create(self.visitor(by), **parameters)

    # visitors

    def visitor(self, who: str | Principal) -> Visitor:
        """A principal with a connection of its own. The same name gives the same visitor."""
        name = str(who)
        found = self._visitors.get(name)
        if found is None:
            Principal.parse(name)
            found = self._visitors[name] = Visitor(self, name)
        return found

    def workers(self, *functions: Function[..., Any]) -> None:
        """From now on, let functions with @worker answer what this document asks. Attempts that fail are repeated as time
        passes. Raises ValueError if two of them may take the same question.
        """
        self.answering = SimulatedWorkers(self, functions, self.seed)
        self.settle()

    # time

    @property
    def now(self) -> datetime:
        """The simulated time."""
        return EPOCH + timedelta(milliseconds=self._node.now_ms)

    def advance(self, by: timedelta) -> None:
        """Let time pass. Everything that becomes due happens at its time, in order."""
        self.advance_to(self.now + by)

    def advance_to(self, until: datetime) -> None:
        """Let time pass until a moment. A moment in the past changes nothing."""
        until_ms = _milliseconds(until)
        while self._node.now_ms < until_ms:
            due = [_milliseconds(each.answering.due or EPOCH) for each in self._together if each.answering is not None]
            self._node.pass_time(min([until_ms, *(max(due_ms, self._node.now_ms + 1) for due_ms in due if due_ms)]))
            self.settle()

    def settle(self) -> None:
        """Do everything that needs no time. Tests rarely need this, because every call of a visitor does it."""
        while True:
            self._node.run()
            for simulation in self._together:
                for visitor in list(simulation._visitors.values()):
                    visitor._connection.look()
            busy = [each.answering.run() for each in self._together if each.answering is not None]
            if True not in busy:
                return

    # what happened

    @property
    def state(self) -> dict[str, Any]:
        """All fields as JSON, private ones too. Raises UnknownDocument if there is no document."""
        return {name: value for name, value in self._instance().state().items() if name.isidentifier()}

    def _instance(self) -> DocumentInstance:
        instance = instance_in(self._node.document(self.document))
        if instance is None:
            raise UnknownDocument(f"{self.document} does not exist")
        return instance

    @property
    def errors(self) -> list[str]:
        return [failure.traceback for failure in self._node.failures]

    @property
    def own_errors(self) -> list[str]:
        """Those of this document. The first simulation of a cluster also has those of documents without a simulation."""
        others = {each.document for each in self._together} - {self.document}
        shown = {self.document} if self is not self._together[0] else {each.document for each in self._node.failures} - others
        return [failure.traceback for failure in self._node.failures if failure.document in shown]

    def traceback(self, error_id: str) -> str:
        """The author's frames of the newest failure with this id. Empty if there is none."""
        return next((each.traceback for each in reversed(self._node.failures) if each.error_id == error_id), "")

    def restart(self) -> None:
        """Kill the node and start it again from its disk. Connections drop and come back on their own."""
        visitors = [visitor for simulation in self._together for visitor in simulation._visitors.values()]
        connected = [visitor for visitor in visitors if visitor._connection.connected]
        for visitor in connected:
            Visitor.drop(visitor)
        self._node.restart()
        for visitor in connected:
            Visitor.connect(visitor)

    def repair(
        self,
        patch: list[dict[str, Any]],
        *,
        reason: str,
        by: str = OPERATOR,
        expect: Position | None = None,
        thaw: bool = False,
    ) -> Position:
        """Change the state by hand, as `moot doc repair` does. Returns the new position. Raises InvalidPatch if the patch does
        not fit the state or the class, PositionMoved if the document is not at `expect`, and TooLarge. Nothing is changed then.

        thaw: whether a frozen document accepts commands again.
        """
        wanted = None if expect is None else [expect.epoch, expect.index]
        order: dict[str, object] = {"patch": patch, "reason": reason, "expect": wanted, "thaw": thaw}
        position = self._node.operator(Kind.REPAIR, self.document, by, order)
        self.settle()
        return position

    def history(self) -> dict[str, Any]:
        """Everything in the log, with its code: the content of `moot doc log --export`, which all of cluster.replay reads."""
        return self._node.history(self.document)

    def seen_by(self, who: str | Principal) -> list[dict[str, Any] | None]:
        """The view of a principal after each command, as `moot doc show --at --as` has it. None where the gate is closed."""
        principal = Principal.parse(str(who))
        views = list(views_of(self.history(), principal).values())
        self._note(principal, "history", views)
        return views

    def _note(self, who: Principal, channel: str, value: object) -> None:
        if self._node.recording is not None:
            self._node.recording.note(who, channel, self.document, self._node.now_ms, value)

    def replay(self) -> Verdict:
        """Run the whole log again, apart from the node. Compares outcomes, answers and the chain of writes."""
        return replay(self.history())

    def open_asks(self, who: Principal) -> list[OpenAsk]:
        """The asks that the document has for a principal now."""
        asks = self._node.document(self.document).open_asks(who)
        self._note(who, "asks", [{"id": ask.id, "request": msgspec.Raw(ask.request), "due_ms": ask.due_ms} for ask in asks])
        return asks

    def flows(self) -> list[FlowStatus]:
        """The flows of the document that wait, oldest first. Raises UnknownDocument if there is no document."""
        return flows_in(self._instance().dump())

    def failed(self, failure: Failure) -> Exception:
        """The exception for a failure, as the author's client raises it."""
        error = raised_by(failure, self._refusals)
        if isinstance(error, ClusterError) and (frames := self._node.frames_of(error)):
            error.add_note(frames)
        return error

    @property
    def node(self) -> SimulatedNode:
        """The node, for tests of the simulation."""
        return self._node


class Asked:
    """An open ask. id: stays the same. request: as JSON. deadline: when it ends without an answer."""

    def __init__(self, visitor: Visitor, ask: OpenAsk) -> None:
        self.id = ask.id
        self.request: Any = msgspec.json.decode(ask.request)
        self.deadline = EPOCH + timedelta(milliseconds=ask.due_ms)
        self._visitor = visitor

    def answer(self, value: Any) -> Any:
        """Answer it. See Visitor.answer."""
        return self._visitor.answer(self.id, value)

    def refuse(self, reason: str) -> Any:
        """End it without an answer, as `Client.refuse` does. Returns what the handler answers."""
        return self._visitor._ask(Kind.ANSWER, "", {"ask": self.id, "refused": reason})


class NoSuchMessage(UnknownChannel, AttributeError):
    """A visitor has no such attribute: it is no message of the document either. `send` gets UnknownChannel from the node."""


class Visitor:
    """A principal with one session. Every message is a method: `alice.bid(cents=500)`. `send` is for messages with the name
    of a member of this class. To call such a method of this class would be ambiguous, so it raises TypeError.

    who: the principal. position: the document's position at the last answer.
    """

    def __init__(self, simulation: Simulation, who: str) -> None:
        self.who = who
        self.position: Position | None = None
        self._simulation = simulation
        self._connection = Connection(simulation.node, simulation.space, simulation.key, who, simulation.failed)
        self._connection.connect()

    def __getattribute__(self, name: str) -> Any:
        if name in _NEWER and name in object.__getattribute__(self, "_simulation").messages:
            return Visitor.__getattr__(self, name)
        if name in _AMBIGUOUS and name in object.__getattribute__(self, "_simulation").messages:
            raise TypeError(
                f"{name} is a message of the document and a method of Visitor: "
                f'visitor.send("{name}", {{...}}) sends the message, Visitor.{name}(visitor) calls the method'
            )
        return object.__getattribute__(self, name)

    def __getattr__(self, channel: str) -> Callable[..., Any]:
        if channel.startswith("_"):
            raise AttributeError(channel)
        messages = self._simulation.messages
        if channel not in messages:
            known = ", ".join(sorted(messages)) or "none"
            raise NoSuchMessage(f"the document has no message {channel}; its messages: {known}")

        def message(*unnamed: Any, **parameters: Any) -> Any:
            if unnamed:
                raise TypeError(f"parameters of messages have names: {channel}({messages[channel]})")
            return self.send(channel, parameters)

        return message

    def send(self, channel: str, parameters: dict[str, Any] | None = None) -> Any:
        """Send a message and return its answer. Raises the class's refusals, HandlerFailed with the author's frames as a note,
        and all other errors of cluster.errors."""
        return self._ask(Kind.SEND, channel, parameters or {})

    def create(self, **parameters: Any) -> Any:
        """Create the document. `simulate` has already done that, so this is for one that was deleted."""
        return self._ask(Kind.CREATE, "", parameters)

    def delete(self) -> None:
        """Delete the document. Raises PermissionDenied if the class does not allow it."""
        self._ask(Kind.DELETE, "", {})

    def view(self, arguments: Arguments | None = None) -> Any:
        """The visitor's present view, with these arguments. Raises PermissionDenied if the gate refuses the visitor, and
        InvalidArguments."""
        return self._ask(Kind.READ, "", dict(arguments or {}))

    def blob(self, blob: BlobReference | str, arguments: Arguments | None = None) -> Blob:
        """The blob with this hash, with its bytes. Raises UnknownBlob unless the visitor's view shows it, whether or not it
        exists."""
        hash = blob if isinstance(blob, str) else blob.hash
        shown = self._ask(Kind.READ, hash, dict(arguments or {}))
        if "data" in shown:
            return Blob(base64.b64decode(shown["data"]), shown["media_type"])
        parts = [f"{hash}/{number + 1}" for number in range(part_count(shown["size"]))]
        data = [base64.b64decode(self._ask(Kind.READ, part, dict(arguments or {}))["data"]) for part in parts]
        return downloaded(b"".join(data), shown["media_type"])

    def upload(self, data: bytes, media_type: str = DEFAULT_MEDIA_TYPE) -> Blob:
        """A file for a message, however large it is: `alice.hang(film=alice.upload(data, "video/mp4"))`. Raises TooLarge if the
        space takes no file of this size, and PermissionDenied if the gate refuses the visitor.
        """
        if len(data) <= BLOB_BYTES_MAX:
            return Blob(data, media_type)
        simulation = self._simulation
        told = simulation.node.upload(DocumentId(simulation.space, simulation.key), self.who, data)
        return uploaded_blob(told["hash"], len(data), media_type, told["upload"])

    def watch(self, arguments: Arguments | None = None) -> Screen:
        """Watch the document: a screen that updates itself. Raises PermissionDenied if the gate refuses the visitor, and
        InvalidArguments."""
        screen = self._connection.watch(msgspec.json.encode(arguments or {}))
        self._simulation.settle()
        if screen.ended is not None:
            raise screen.ended
        return screen

    def asks(self) -> list[Asked]:
        """The open asks for this visitor, oldest first. The visitor is the worker, or the person, who answers them."""
        return [Asked(self, ask) for ask in self._simulation.open_asks(Principal.parse(self.who)) if not ask.is_undo]

    def answer(self, ask: str, value: Any) -> Any:
        """Answer an ask by its id. Returns what the handler answers. Raises AskClosed if it was answered or has timed out."""
        return self._ask(Kind.ANSWER, "", {"ask": ask, "value": value})

    def drop(self) -> None:
        """Lose the connection. Nothing that was sent is lost. Screens stay as they are."""
        self._connection.drop()
        self._simulation.settle()

    def connect(self) -> None:
        """Connect again. Screens continue where they were."""
        self._connection.connect()
        self._simulation.settle()

    @property
    def http(self) -> Http:
        """Requests to the class's HTTP handlers and files: `alice.http.get("/feed")`."""
        return Http(lambda method, payload: self._run(Kind.READ if method == "GET" else Kind.SEND, HTTP_CHANNEL, payload))

    def _ask(self, kind: Kind, channel: str, content: Any) -> Any:
        return self._run(kind, channel, msgspec.json.encode(with_members(content), enc_hook=plain))

    def _run(self, kind: Kind, channel: str, payload: bytes) -> Any:
        reply = self._reply(kind, channel, payload)
        if reply.failure is not None:
            raise self._simulation.failed(reply.failure)
        self.position = Position(reply.epoch, reply.index)
        return msgspec.json.decode(reply.payload) if reply.payload else None

    def _reply(self, kind: Kind, channel: str, payload: bytes) -> Reply:
        ticket = self._connection.submit(kind, channel, payload)
        self._simulation.settle()
        while (reply := self._connection.reply(ticket)) is None:
            wake_ms = self._connection.wake_at_ms
            if wake_ms is None:
                raise Unavailable(f"{self.who} has no connection")
            self._simulation.advance_to(EPOCH + timedelta(milliseconds=wake_ms + 1))
        return reply


_NEWER: Final = frozenset(("upload",))
"""Methods that older tests do not know: if the document has a message of this name, that is meant."""
_AMBIGUOUS: Final = (
    frozenset(name for name, member in vars(Visitor).items() if callable(member) and name[0] != "_") - {"send"} - _NEWER
)
"""Methods that a message could be mistaken for."""


def _milliseconds(moment: datetime) -> int:
    """Unix milliseconds. Raises ValueError for a moment without a zone."""
    if moment.tzinfo is None:
        raise ValueError("a moment needs a time zone: datetime(..., tzinfo=UTC)")
    return (moment - EPOCH) // timedelta(milliseconds=1)


def ended(exported: dict[str, Any]) -> datetime | None:
    """When a history ends. None if it does not say that."""
    latest_ms = max((row["time_ms"] for row in exported["commands"]), default=exported.get("seen", {}).get("time_ms"))
    return None if latest_ms is None else EPOCH + timedelta(milliseconds=latest_ms)


def with_members(value: Any) -> Any:
    """Parameters with members of an Enum as state holds them: msgspec takes their values, which may be of any type."""
    if isinstance(value, Enum):
        return json_form(value)
    if isinstance(value, dict):
        return {with_members(name): with_members(each) for name, each in value.items()}
    return [with_members(each) for each in value] if type(value) in (list, tuple) else value


def plain(value: object) -> object:
    """Encode values that authors use in tests and JSON does not have."""
    if isinstance(value, Principal):
        return str(value)
    if isinstance(value, Blob):
        return as_sent(value)
    if isinstance(value, Record):
        return json_form(value)
    raise TypeError(f"{type(value).__name__} cannot be a parameter")


def bundle_of(cls: type[Document]) -> tuple[bytes, Path]:
    """The bundle that defines a class, and the folder that its paths begin in. Raises TypeError if the class does not come
    from a file.
    """
    module = sys.modules.get(cls.__module__)
    source = getattr(module, "__file__", None)
    if source is None or not Path(source).is_file():
        raise TypeError(f"{cls.__qualname__} comes from no file that could be deployed")
    file = Path(source)
    if cls.__module__.startswith(PREFIX):  # a class of a loaded bundle: its module has a name below the bundle's
        name = inside(cls)
        root = file.parents[name.count(".") + (file.name == "__init__.py")]
        whole = file if root == file.parent else root / name.partition(".")[0]
        return from_path(whole, entry=f"{name}:{cls.__name__}").encode(), root
    top = cls.__module__.partition(".")[0]
    if not _imports(file, top):
        if file.name == "__init__.py":  # a package of one module, with the files that it serves over HTTP
            return from_path(file.parent, entry=f"{file.parent.name}:{cls.__name__}").encode(), file.parent.parent
        return from_path(file, entry=f"{file.stem}:{cls.__name__}").encode(), file.parent
    package = Path(str(sys.modules[top].__file__)).parent
    return from_path(package, entry=f"{cls.__module__}:{cls.__name__}").encode(), package.parent


def _imports(file: Path, package: str) -> bool:
    """Whether a module imports other modules of its package. Then the whole package is deployed."""
    for node in walk(parsed(file.read_bytes())):
        if isinstance(node, ast.ImportFrom):
            module = node.module or ""
            if node.level or (module.partition(".")[0] == package and module not in AUTHORS_PACKAGES):
                return True
        elif isinstance(node, ast.Import) and any(name.name.partition(".")[0] == package for name in node.names):
            return True
    return False


def space_of(cls: type[Document]) -> str:
    """The space in which links of other documents look for this class."""
    try:
        check_space(cls._moot_space)
    except InvalidName:
        return SPACE
    return cls._moot_space


def raised_by(failure: Failure, refusals: dict[str, type[Exception]]) -> Exception:
    """The exception for a failure. refusals: the classes that a document refuses with, by name."""
    error = error_of(failure)
    if isinstance(error, HandlerRefused):
        name = error.details.get("name", "")
        cls = refusals.get(name) or (BadRequest if name == BadRequest.__name__ else None)
        if cls is not None:
            refusal = made_again(cls, msgspec.json.decode(error.details.get("arguments", "[]")))
            BaseException.__setattr__(refusal, "__cause__", error)  # it may be a frozen dataclass
            if cls.__str__ is Refused.__str__:  # an author's `__str__` would add its part a second time
                vars(refusal)["_moot_told"] = error.message
            return refusal
        return refusal_of(error.message, error.retry_after_ms, error.details)
    return error


def refusals_of(program: DocumentProgram, module: str) -> dict[str, type[Exception]]:
    """The refusals of a program, as the classes that the test has imported, or else those of the bundle. module: the name of
    the document's module in the test."""
    found: dict[str, type[Exception]] = {}
    own = program.declaration.cls.__module__
    beside = f"{module.partition('.')[0]}." if module.startswith(PREFIX) else ""  # where the test has the bundle's modules
    for refusal in program.declaration.refusals:
        inside = refusal.__module__.partition(".")[2]  # the name below the bundle's
        here = sys.modules.get(module if refusal.__module__ == own else beside + inside)
        known = getattr(here, refusal.__name__, None)
        found[refusal.__name__] = known if isinstance(known, type) and issubclass(known, Refused) else refusal
    return found
