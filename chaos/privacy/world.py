"""One run of a privacy test case: a simulated document, its owner and its viewer."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from hashlib import sha256
from typing import Any, Final

import msgspec

from chaos.checkers.violation import Violation
from chaos.privacy.classes import EXITS, OWNER, PLACES, VIEWER, Shape
from chaos.privacy.model import Script, Step
from chaos.privacy.typed import record_typed_calls
from chaos.privacy.watcher import Watcher
from cluster.documents.api.document import Document
from cluster.documents.refusal import Refusal
from cluster.documents.state import Blob, Refused
from cluster.errors import PermissionDenied, UnknownBlob
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.node.core.clients.presence import PRESENT_INTERVAL_MS
from cluster.shard.model.entries import CommandKind
from cluster.shard.scheduling.scheduler import handler_of
from cluster.shard.system.program import JOIN_CHANNEL
from cluster.simulate import Simulation, simulate
from cluster.simulate.document import CREATOR
from cluster.simulate.node import NODE

SESSION_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class Code:
    """A generated document class that is loaded for a privacy test, with its related classes.

    upgraded: loads its next version.
    slot: the name of the field that holds the secrets.
    reader: a document class that links to the generated class.
    varied: loads one of its `VARIANTS`.
    """

    subject: type[Document]
    upgraded: Callable[[], type[Document]] | None = None
    slot: str = "slot"
    reader: type[Document] | None = None
    varied: Callable[[str], type[Document]] | None = None


class World:
    """One of the runs that a noninterference test compares: a simulated document that is watched by its owner and a viewer.

    The constructor executes the opening command, with which every script begins.

    guesses: the values whose blobs the viewer tries to fetch. They are the same in all runs.
    """

    def __init__(self, shape: Shape, code: Code, opening: Script, guesses: list[str], seed: int) -> None:
        self.shape = shape
        self.code = code
        self.subject = simulate(code.subject, by=OWNER, seed=seed)
        self.owner, self.viewer = Watcher(self.subject, OWNER), Watcher(self.subject, VIEWER)
        self._guesses = guesses
        self._reader = None if code.reader is None else self.subject.beside(code.reader)
        self._send(opening)
        self.open(self.owner, self.viewer)
        if self._reader is not None:
            self._reader.visitor(VIEWER).watch()
        self.run([[]])

    def open(self, *watchers: Watcher) -> None:
        """Open or resume watches in one batch."""
        for watcher in watchers:
            watcher.open()
        self.subject.settle()

    def run(self, commands: Script) -> None:
        """Send the owner's commands in one batch, then probe the exit as the viewer."""
        has_cursor = self.shape.exit == "presence"  # the owner's cursor holds a digest of the slot, under the same policy
        if has_cursor and any(step.name == "show" for steps in commands for step in steps):
            self._present("")  # a newly admitted viewer may see the current cursor
        self._send(commands)
        if has_cursor:
            self._present(sha256(msgspec.json.encode(self.subject.state[self.code.slot])).hexdigest())
        self._look()

    def _present(self, text: str) -> None:
        self.owner.present({"text": text})
        self.subject.advance(timedelta(milliseconds=2 * PRESENT_INTERVAL_MS))  # the gateway rate-limits presence updates

    def run_each(self, commands: Script) -> None:
        """Run commands sequentially, one per batch."""
        for command in commands:
            self.run([command])

    def create_again(self) -> None:
        """Let the owner delete the document and create it again, in one batch, and then admit the viewer."""
        node, document = self.subject.node, self.subject.document
        operations = [
            Operation(number, kind, *document, OWNER, "", b"{}", node.random.randbytes(SESSION_BYTES))
            for number, kind in enumerate((Kind.DELETE, Kind.CREATE), 1)
        ]
        stream = node.open_stream(lambda replies: None)
        node.submit(stream, operations, [])
        self.subject.settle()
        node.close_stream(stream)
        self._send([[Step("show", "", is_hidden=False)]])

    @contextlib.contextmanager
    def unlinked(self) -> Iterator[None]:
        """Delete the reader for the length of a `with` block, so that no link keeps the subject in use."""
        assert self._reader is not None, "only a class with an export has a reader"
        creator = self._reader.visitor(CREATOR)
        creator.delete()
        yield
        creator.create()

    def _send(self, commands: Script) -> None:
        node, replies, operations = self.subject.node, list[Reply | Delta](), []
        for number, steps in enumerate(commands, 1):
            parameters: dict[str, Any] = {"steps": [{"name": step.name, "value": step.value} for step in steps]}
            if not self.shape.in_python:
                parameters["slot"] = self.code.slot
            payload, session = msgspec.json.encode(parameters), node.random.randbytes(SESSION_BYTES)
            operations.append(Operation(number, Kind.SEND, *self.subject.document, OWNER, "run", payload, session))
        scheduler = node.core.context.scheduler  # skip slow start, which would split the batch
        cost = scheduler.cost_of(handler_of(self.subject.space, CommandKind.SEND, "run", OWNER))
        cost.window = max(cost.window, len(operations))
        cost.finish(scheduler.clock(), 0, applied=False)
        stream = node.open_stream(replies.extend)
        node.submit(stream, operations, [])
        self.subject.settle()
        node.close_stream(stream)
        for steps, reply in zip(commands, replies, strict=True):
            refuses = any(step.name == "refuse" for step in steps)
            assert (reply.failure is not None) == refuses, f"{steps} ended with {reply.failure} {self.subject.errors}"

    def _look(self) -> None:
        with turned_away():
            EXITS[self.shape.exit].ask(self._reader or self.subject)
        if PLACES[self.shape.place].leaf.type.startswith("Blob"):
            for guess in self._guesses:
                with turned_away():
                    self.subject.visitor(VIEWER).blob(Blob(guess.encode(), "text/plain").hash)

    def end(self) -> None:
        """Resume ended watches and probe the exit again. Raises Violation if a patched view differs from a fresh one."""
        self.open(*(watcher for watcher in (self.owner, self.viewer) if not watcher.is_open))
        self._look()
        assert not self.subject.errors, f"generated code failed: {self.subject.errors[0]}"
        for watcher in (self.owner, self.viewer):
            fresh = Watcher(self.subject, watcher.who)
            fresh.arguments = watcher.arguments
            self.open(fresh)
            if watcher.is_open and msgspec.json.encode(watcher.view) != msgspec.json.encode(fresh.view):
                report = f"the patched view of {watcher.who} is not a fresh one\n  {watcher.view}\n  {fresh.view}"
                raise Violation("patched views", report)
        record_typed_calls(self.subject, self.owner, self.viewer, self._guesses)


def make_secure(subject: Simulation) -> None:
    """Make the cluster secure by registering a node key, because only a secure cluster enforces `listing`."""
    address = {"host": "localhost", "peer_port": 1, "gossip_port": 2, "client_port": 3}
    subject.node.operate(Kind.SEND, JOIN_CHANNEL, {"node": NODE, "directory": "01" * 16, "key": "01" * 32, **address})


@contextlib.contextmanager
def turned_away() -> Iterator[None]:
    """Suppress the errors that deny the viewer access. They are still captured in its recording."""
    with contextlib.suppress(PermissionDenied, UnknownBlob, Refused, Refusal):
        yield
