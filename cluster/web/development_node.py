"""`DevelopmentNode`: a node in memory with the author's code, and the principals that look at its documents.

Invariant: viewers get the same data and answers as clients of a real cluster, because the same code runs: the session protocol,
the log, apply and the fanout. This module does not know HTTP.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Any, Final

import msgspec

from cluster.documents.declaration.document import Document
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.version_check import OR_DROP, check_successor, fields_dropped, values_lost
from cluster.documents.runtime import OpenAsk
from cluster.errors import (
    ClusterError,
    InvalidArguments,
    InvalidBundle,
    InvalidRequest,
    Overloaded,
    PermissionDenied,
    Unavailable,
)
from cluster.gateway.codec import ShownBlob, ShownFile, shown_blob
from cluster.gateway.identity import whole_name
from cluster.ids import DocumentId, Position, Principal, check_key
from cluster.replay.timeline import shown, steps
from cluster.session.failures import error_of, failure_of
from cluster.session.operations import Delta, Kind, Operation, Reply
from cluster.simulate.connection import Arguments, Connection
from cluster.simulate.document import space_of
from cluster.simulate.node import SimulatedNode, to_stdout
from cluster.storage.files import part_count
from cluster.web.saved_code import SavedProgram, SavingLoader, deployments, read_files
from cluster.web.viewer import Viewer, error_body, shown_asks

SPACE: Final = "dev"
"""Stands for the space of the first document class, however that is called: `/dev/main/` is a page of it."""
ASLEEP_MS: Final = 60_000
"""After a longer pause the machine has slept. As in a cluster that was down, alarms do not make up for missed times."""
VIEWERS_MAX: Final = 32
PAYLOAD_SHOWN_MAX: Final = 2_000
"""Characters of a payload that the log shows. Payloads with files are long."""
FAILURES_KEPT_MAX: Final = 100
HISTORY_MAX: Final = 5_000
"""The longest history that the page can show. It is run again for each step; use `moot doc show` for a longer one."""
OWN_AUTHORITY: Final = "moot"


def principal_of(text: str) -> str:
    """`alice` and `alice@acme` as principals. Raises InvalidName, or PermissionDenied for the cluster's own."""
    principal = Principal.parse(whole_name(text))
    if principal.authority == OWN_AUTHORITY:
        raise PermissionDenied(f"nobody acts for {OWN_AUTHORITY} but the cluster itself")
    return str(principal)


def spaces_of(classes: list[type[Document]], before: list[str]) -> list[str]:
    """The space of each document class: where the others look for it. before: those of the save before. A class that is alone
    keeps its documents when it gets a new name.
    """
    if len(classes) == len(before) == 1:
        return before
    found: list[str] = []
    for cls in classes:
        space = space_of(cls)
        while space in found:
            space += "2"
        found.append(space)
    return found


class DevelopmentNode:
    """A node in memory that runs the code of one author.

    path: the author's file or directory. clock_ms: Unix milliseconds. on_print: told of each line that handlers print, and
    of what failed. saves: how many saves were deployed since the start. findings: why the newest files are not deployed; empty
    if they are. guarded: entered while the node may run the author's code.
    """

    def __init__(
        self,
        path: Path,
        clock_ms: Callable[[], int],
        seed: int,
        on_print: Callable[[str], None] = to_stdout,
        guarded: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        self.path = path
        self._guarded = guarded
        self._on_print = on_print
        self.saves = 0
        self.findings = ""
        self.needs_fresh_start = False
        self._clock_ms = clock_ms
        self._random = random.Random(seed)
        self._files: Bundle | None = None
        self._spaces: list[str] = []
        """Of the document classes, in the order of the files."""
        self._programs: dict[str, SavedProgram] = {}
        """By space; also those whose class is gone, because it may come back."""
        self._begin()

    def _begin(self) -> None:
        self._loader = SavingLoader()
        self._node = SimulatedNode(self._random.getrandbits(64), self._clock_ms(), None, self._loader, self._on_print)
        self._node.guarded = self._guarded
        self._failures_told = 0
        self._viewers: dict[tuple[str, DocumentId], Viewer] = {}

    # code

    def look_at_files(self) -> bool:
        """Deploy the files if the author has saved them. Returns whether the code or the findings are new."""
        try:
            files = read_files(self.path)
        except (ClusterError, OSError) as error:
            return self.refuse(error.message if isinstance(error, ClusterError) else f"{self.path}: {error.strerror}")
        if files == self._files:
            return False
        self._files = files
        return self._deploy(files)

    def _deploy(self, files: Bundle) -> bool:
        """Deploy one save. If documents cannot be upgraded to it, they and the page keep the code before."""
        number = self.saves + 1
        self.needs_fresh_start = False
        try:
            made = deployments(self._loader, files, number)
            spaces = spaces_of([program.declaration.cls for _, program in made], self._spaces)
            self.needs_fresh_start = True
            for space, (_, program) in zip(spaces, made, strict=True):
                check_successor([self._programs[space]] if space in self._programs else [], program)
            self.needs_fresh_start = False
            for space, (bundle, program) in zip(spaces, made, strict=True):
                if space in self._programs:
                    self._tell_dropped(space, self._programs[space], program)
                self._node.deploy(space, bundle)
        except ClusterError as error:
            return self.refuse(error.message, files)
        self.saves = number
        self._spaces = spaces
        self._programs |= {space: program for space, (_, program) in zip(spaces, made, strict=True)}
        self.findings = ""
        self.settle()
        return True

    def _tell_dropped(self, space: str, before: SavedProgram, after: SavedProgram) -> None:
        """Name the values that documents lose. Nobody is asked: the documents are here to try the code."""
        if ending := fields_dropped(before, after):
            refusal = values_lost([before], after, self._node.held(space, ending))
            if refusal is not None:
                self._on_print(f"{refusal.message.replace(OR_DROP, '')}\n")

    def refuse(self, findings: str, files: Bundle | None = None) -> bool:
        """Keep the code before. files: those that are refused, to try them only once. Returns whether the findings are new."""
        self._files = files
        changed = findings != self.findings
        self.findings = findings
        return changed

    def start_over(self) -> None:
        """Forget all documents, and begin again with the newest files. Raises InvalidBundle if they cannot be deployed."""
        self._begin()
        self._spaces = []
        self._programs = {}
        self._files = None
        self.saves = 0
        self.look_at_files()
        if self.findings:
            raise InvalidBundle(self.findings)

    def code(self) -> dict[str, Any]:
        """The state of the code, as JSON for the page. spaces: the schema of each document class. schema: that of the first."""
        schemas = {space: self._programs[space].described() for space in self._spaces}
        return {
            "path": str(self.path),
            "saves": self.saves,
            "schema": next(iter(schemas.values()), None),
            "spaces": schemas,
            "findings": self.findings,
            "needs_fresh_start": self.needs_fresh_start,
        }

    def pages(self) -> list[str]:
        """The paths at which the classes that have a page of their own show the document `main`."""
        routes = {space: self._programs[space].declaration.routes for space in self._spaces}
        return [
            f"/{space}/main/"
            for space, own in routes.items()
            if own.page or any((route.method, route.path) == ("GET", "/") for route in own.all)
        ]

    @property
    def simulated(self) -> SimulatedNode:
        """The node itself. `start_over` makes a new one."""
        return self._node

    # time

    def tick(self) -> None:
        """Advance the node to the present time. Alarms that are due run."""
        now_ms = self._clock_ms()
        if now_ms - self._node.now_ms > ASLEEP_MS:
            self._node.now_ms = now_ms - 1
        while self._node.now_ms < now_ms:
            self._node.pass_time(now_ms)
            self.settle(again=False)

    def settle(self, *, again: bool = True) -> None:
        """Run the node until it has nothing to do now, and collect the new data of each viewer. again: viewers whose watch has
        ended may see something now.
        """
        self._node.run()
        for viewer in self._viewers.values():
            viewer.connection.look()
            if again:
                viewer.watch_again()
        self._node.run()
        for (who, document), viewer in self._viewers.items():
            viewer.collect(self._asks(Principal.parse(who), document))
        self._tell_failures()

    def _tell_failures(self) -> None:
        """Print what has failed since the last call: pages have no errors of policies and events."""
        failures = self._node.failures
        for failure in failures[self._failures_told :]:
            self._on_print(
                f"{failure.document}: {failure.channel or 'create'} failed for {failure.sender}\n{failure.traceback}\n"
            )
        del failures[:-FAILURES_KEPT_MAX]
        self._failures_told = len(failures)

    def open_asks(self, who: str) -> list[tuple[DocumentId, OpenAsk]]:
        """What all documents ask a principal."""
        lives = [live for replica in self._node.core.replicas.values() for live in replica.cache.living()]
        return [(live.id, ask) for live in lives for ask in live.open_asks(Principal.parse(who))]

    def _asks(self, who: Principal, document: DocumentId) -> list[OpenAsk]:
        """The open asks of a document to a principal; none if the document does not exist."""
        program = self._programs.get(document.space)
        if program is None or not program.declaration.answers:
            return []
        return [ask for ask in self._node.document(document).open_asks(who) if not ask.is_undo]

    # documents

    def document(self, space: str, key: str) -> DocumentId:
        """A document. space: empty for the first class. Raises InvalidRequest or InvalidName."""
        space, spaces = self.space(space or SPACE), self._spaces or [SPACE]
        if space not in spaces:
            raise InvalidRequest(f"there is no space {space!r}, but {', '.join(spaces)}")
        check_key(key)
        return DocumentId(space, key)

    def space(self, name: str) -> str:
        """The space that a name means. See SPACE. A class that has kept its documents under a new name is found by that too."""
        if name in self._spaces or not self._spaces:
            return name
        first = self._spaces[0]
        return first if name in (SPACE, space_of(self._programs[first].declaration.cls)) else name

    def position(self, document: DocumentId) -> Position:
        """It grows with each command."""
        return self._node.document(document).position

    def asks(self, document: DocumentId, whos: list[str]) -> list[list[dict[str, Any]]]:
        """The open asks of the document to each principal, as JSON. Raises InvalidName."""
        return [shown_asks(self._asks(Principal.parse(principal_of(who)), document)) for who in whos]

    def blob(self, who: str, document: DocumentId, hash: str, arguments: bytes) -> tuple[bytes, str]:
        """The bytes and the media type of a blob that a principal sees with these arguments. Raises the error of the answer."""
        who = principal_of(who)
        arguments = arguments or self._arguments_of(who, document)

        def shown(name: str) -> ShownBlob | ShownFile:
            reply = self.ask(Operation(0, Kind.READ.value, document.space, document.key, who, name, arguments))
            if reply.failure is not None:
                raise error_of(reply.failure)
            return shown_blob(reply.payload)

        whole = shown(hash)
        if isinstance(whole, ShownBlob):
            return whole.data, whole.media_type
        parts = [shown(f"{hash}/{number + 1}") for number in range(part_count(whole.size))]
        return b"".join([part.data for part in parts if isinstance(part, ShownBlob)]), whole.media_type

    def ask(self, operation: Operation) -> Reply:
        """Run one operation without a viewer. It fails as unavailable if there is no answer at once."""
        self.tick()
        replies: list[Reply | Delta] = []
        stream = self._node.open_stream(replies.extend)
        self._node.submit(stream, [msgspec.structs.replace(operation, id=1, space=self.space(operation.space))], [])
        self.settle()
        self._node.close_stream(stream)
        late = Reply(1, failure=failure_of(Unavailable("there is no answer yet", retry_after_ms=100)))
        return next((reply for reply in replies if isinstance(reply, Reply)), late)

    def frames_of(self, error: Exception) -> str:
        """The traceback in the author's code, if the error is one of a handler that is still stored."""
        return self._node.frames_of(error)

    # viewers

    def viewer(self, who: str, document: DocumentId) -> Viewer:
        """The viewer for a principal and a document; made if there is none. Raises InvalidName, or Overloaded."""
        who = principal_of(who)
        found = self._viewers.get((who, document))
        if found is None:
            self._make_room()
            connection = Connection(self._node, document.space, document.key, who, error_of)
            connection.connect()
            found = self._viewers[who, document] = Viewer(connection)
            self.settle(again=False)
        elif not found.connection.connected:
            found.connection.connect()
            self.settle(again=False)
        return found

    def leave(self, viewer: Viewer) -> None:
        """Disconnect a viewer that nobody reads, as a page that is closed. It keeps its arguments."""
        if not viewer.readers:
            viewer.connection.drop()
            self.settle(again=False)

    def _make_room(self) -> None:
        """Let go of a viewer that nobody reads, if there are as many as may be. Raises Overloaded."""
        if len(self._viewers) < VIEWERS_MAX:
            return
        for place, viewer in self._viewers.items():
            if viewer.readers == 0:
                viewer.connection.drop()
                del self._viewers[place]
                return
        raise Overloaded(f"there are {VIEWERS_MAX} principals at documents already; close a page")

    def create(self, who: str, document: DocumentId, parameters: bytes) -> dict[str, Any]:
        """Create a document. Returns the answer as JSON. Raises InvalidName, and the error of the answer."""
        who = principal_of(who)
        return _answer(self.ask(Operation(0, Kind.CREATE.value, document.space, document.key, who, "", parameters)))

    def submit(self, who: str, document: DocumentId, kind: Kind, channel: str, payload: bytes) -> tuple[Connection, int]:
        """Submit an operation, over a connection of its own that does not look at the document. `reply` then has the answer,
        usually at once. Drop the connection afterwards. Raises InvalidName.
        """
        self.tick()
        connection = Connection(self._node, document.space, document.key, principal_of(who), error_of)
        connection.connect()
        ticket = connection.submit(kind, channel, payload)
        self.settle(again=False)
        return connection, ticket

    def look(self, who: str, document: DocumentId, arguments: dict[str, Any]) -> None:
        """Replace the arguments of a viewer. Raises InvalidArguments and what `viewer` raises."""
        self.tick()
        viewer = self.viewer(who, document)
        try:
            viewer.look(arguments)
            self.settle()
        finally:
            self.leave(viewer)

    def reply(self, connection: Connection, ticket: int) -> dict[str, Any] | None:
        """The answer as JSON; None while there is none. Raises the error that the operation failed with."""
        connection.look()
        reply: Reply | None = connection.reply(ticket)
        if reply is None:
            return None
        self.settle()
        return _answer(reply)

    # history

    def log(self, document: DocumentId) -> list[dict[str, Any]]:
        """The commands of a document, the oldest first. Raises InvalidRequest if the history is too long to show."""
        return [_row(row, place) for place, row in enumerate(self._history(document)["commands"], 1)]

    def past(
        self, document: DocumentId, step: int, whos: list[str], arguments: Mapping[str, Arguments] | None = None
    ) -> dict[str, Any]:
        """The view of each principal after one of the commands of `log`. arguments: of views and windows, by principal as in
        `whos`; by default those of the viewers. Raises InvalidRequest, InvalidName.
        """
        principals = [Principal.parse(principal_of(who)) for who in whos]
        asked = [
            self._arguments_of(str(principal), document) if arguments is None else msgspec.json.encode(arguments.get(who, {}))
            for who, principal in zip(whos, principals, strict=True)
        ]
        for place, each in enumerate(steps(self._history(document)), 1):
            if place != step:
                continue
            views: list[dict[str, Any]] = []
            for principal, wanted in zip(principals, asked, strict=True):
                if each.instance is None:
                    views.append({"view": None, "ended": {"reason": "DOCUMENT_DELETED", "message": "there was no document"}})
                    continue
                try:
                    views.append({"view": shown(each.instance, principal, wanted), "ended": None})
                except (PermissionDenied, InvalidArguments) as error:
                    views.append({"view": None, "ended": error_body(error)})
            return {"step": step, "position": str(each.position), "views": views}
        raise InvalidRequest(f"the document has no step {step}")

    def _arguments_of(self, who: str, document: DocumentId) -> bytes:
        viewer = self._viewers.get((who, document))
        return b"" if viewer is None else viewer.asked()

    def _history(self, document: DocumentId) -> dict[str, Any]:
        self.tick()
        history = self._node.history(document)
        if len(history["commands"]) > HISTORY_MAX:
            raise InvalidRequest(f"the document has more than {HISTORY_MAX} commands; start over for a shorter past")
        return history


def _answer(reply: Reply) -> dict[str, Any]:
    """An answer as JSON. Raises the error that the operation failed with."""
    if reply.failure is not None:
        raise error_of(reply.failure)
    value = msgspec.json.decode(reply.payload) if reply.payload else None
    return {"answer": value, "position": f"{reply.epoch}.{reply.index}"}


def _row(row: dict[str, Any], step: int) -> dict[str, Any]:
    position = row["position"]
    answer = msgspec.json.decode(row["answer"]) if row["answer"] else None
    payload = row["payload"]
    return {
        "step": step,
        "position": f"{position['epoch']}.{position['index']}",
        "kind": row["kind"],
        "sender": row["sender"],
        "channel": row["channel"],
        "payload": payload if len(payload) <= PAYLOAD_SHOWN_MAX else f"{payload[:PAYLOAD_SHOWN_MAX]}…",
        "time_ms": row["time_ms"],
        "code": row["code"],
        "answer": answer,
    }
