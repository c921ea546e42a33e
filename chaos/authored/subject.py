"""The subject of a test, which its checks examine: one document, or all documents of a project.

A runner drives both kinds alike:

    subject = subject_of(test, declaration, document, coverage)
    subject.announce(live, kind, sender, payload)   before a command, for the log
    subject.observe(live)                           after a command, before the next one
    subject.check()                                 after each `observe`, once the documents in `given` exist
    subject.match(calls, effects_of)                after the faults
    subject.check_end(run)                          then, until it passes or QUIET_MS are over

Invariant: a runner observes the state after a command before that after any command that it causes. The newest states then
form a consistent cut.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, Final

from chaos.authored.checks import check
from chaos.authored.code import Version, classes_of, creations_of, lineage_of, space_in, version_of, versions_of
from chaos.authored.copies import copy_as
from chaos.authored.coverage import ChaosCoverage
from chaos.authored.effects import Effect, settle
from chaos.authored.handlers import arrival_of, handler_of
from chaos.authored.links import LinkLag
from chaos.authored.report import NEXT_STATE, state_line
from chaos.checkers.violation import Violation
from cluster.chaos.actor import DONE, Call, Run, label_of
from cluster.chaos.declaration import Chaos, Declaration
from cluster.chaos.world import World
from cluster.documents.api.document import Document
from cluster.documents.execution.instance import DocumentInstance
from cluster.ids import DocumentId, Position
from cluster.replay.verify import instance_in
from cluster.shard.model.document import LiveDocument

SETTLING: Final = "settling"
"""The name of the built-in check that all messages and links arrive in the end."""
STATES_SHOWN: Final = 8
NOWHERE: Final = Position(0, 0)

EffectsOf = Callable[[DocumentId], Iterable[Effect | None]]
"""Returns the effect of each command in a document's history."""


class Subject(ABC):
    """The newest observed states of the documents under test, and the checks on them.

    document: the document under test or, in a `World`, any address in the first space.
    watched: the document that each actor watches, or None in a `World`.
    positions: the newest observed position of each document, with the document that changed last at the end.
    examined: in a `World`, the key of the document that the latest check read last in each space.
    """

    watched: DocumentId | None = None

    def __init__(self, test: Chaos[Any], declaration: Declaration, document: DocumentId, coverage: ChaosCoverage) -> None:
        self.test = test
        self.declaration = declaration
        self.document = document
        self.positions: dict[DocumentId, Position] = {}
        self.examined: dict[str, str] = {}
        self._coverage = coverage
        self._announced: dict[DocumentId, Position] = {}
        self._is_checked = False
        coverage.follow(test)

    @abstractmethod
    def covers(self, document: DocumentId) -> bool:
        """Whether the checks see a document."""

    @abstractmethod
    def versions(self, document: DocumentId) -> list[Version]:
        """Return the versions of the code of a covered document, oldest first."""

    @abstractmethod
    def describe(self) -> str:
        """Format the newest states, for the report of a failure."""

    @abstractmethod
    def _record(self, live: LiveDocument, *, is_new: bool) -> None:
        """Record the state of a document at its newest position. Unless `is_new`, that position was observed before."""

    @abstractmethod
    def _handler_of(self, live: LiveDocument, kind: int, sender: str, payload: bytes) -> str:
        """See `announce`."""

    @abstractmethod
    def _broken(self) -> Iterator[Violation]:
        """See `broken`."""

    @abstractmethod
    def broken_at_end(self, run: Run) -> Iterator[Violation]:
        """Run the final checks, and yield the violation of each that fails."""

    def lagging(self) -> list[DocumentId]:
        """Return the documents whose links keep a `World` from settling.

        A leader follows links only for documents in memory, so the runner must read these.
        """
        return []

    @property
    def is_settled(self) -> bool:
        """Whether all messages and links between the covered documents have arrived."""
        return True

    def target(self, call: Call) -> DocumentId:
        """Return the document to which a call goes."""
        return call.document or self.document

    def refusals(self, document: DocumentId) -> dict[str, type[Exception]]:
        """Return the refusal classes of a document, as the test imported them. It has none unless it is covered."""
        versions = self.versions(document) if self.covers(document) else []
        return {name: cls for version in versions for name, cls in version.refusals.items()}

    def observe(self, live: LiveDocument | None) -> bool:
        """Record a replica's state of any document. Returns whether it is covered, and newer than all before."""
        if live is None or not live.epoch or live.pack or not self.covers(live.id):
            return False
        known = self.positions.get(live.id, NOWHERE)
        is_new = live.position > known
        if is_new:
            self.positions.pop(live.id, None)
            self.positions[live.id] = live.position
            self._is_checked = False
        if live.position >= known:
            self._record(live, is_new=is_new)
        return is_new

    def announce(self, live: LiveDocument | None, kind: int, sender: str, payload: bytes) -> str:
        """Format a document's next command for the log, unless an actor sends it or it has run before, on any replica."""
        if live is None or not self.covers(live.id) or live.position < self._announced.get(live.id, NOWHERE):
            return ""
        line = self._handler_of(live, kind, sender, payload)
        if line:
            self._announced[live.id] = Position(live.epoch, live.index + 1)
        return line

    def broken(self) -> Iterator[Violation]:
        """Run the checks of the newest states unless they have run, and yield the violation of each that fails."""
        if not self._is_checked:
            self._is_checked = True
            yield from self._broken()

    def check(self) -> None:
        """Raise the first Violation of `broken`."""
        for broken in self.broken():
            raise broken

    def check_end(self, run: Run) -> None:
        """Raise the first Violation of `broken_at_end`."""
        for broken in self.broken_at_end(run):
            raise broken

    def match(self, calls: Sequence[Call], effects_of: EffectsOf) -> None:
        """Set `applied` on every call, and add the messages in the histories to the coverage, whoever sent them."""
        by_document: defaultdict[DocumentId, list[Call]] = defaultdict(list)
        for creation in creations_of(self.declaration, self.document):  # so that no actor's call claims their effects
            call = Call(self.declaration.actors[0], creation.call_channel, dict(creation.arguments), outcome=DONE)
            by_document[creation.document].append(call)
        for call in calls:
            by_document[self.target(call)].append(call)

        for document in self.positions:
            effects = list(filter(None, effects_of(document)))
            settle(by_document[document], effects, [version.program for version in self.versions(document)])
            for effect in effects:
                self._coverage.took_effect(label_of(None if self.watched else document.space, effect.channel))

    def _run(self, checks: Sequence[Callable[..., None]], *given: Any) -> Iterator[Violation]:
        for each in checks:
            self.examined.clear()
            try:
                check(self.test, (each,), *given)
            except Violation as broken:
                yield broken


class _OneDocument(Subject):
    """The subject of a `Chaos[Bank]` test. Its checks read a replica's own state, unless their types differ from it."""

    def __init__(self, test: Chaos[Any], declaration: Declaration, document: DocumentId, coverage: ChaosCoverage) -> None:
        super().__init__(test, declaration, document, coverage)
        self.watched = document
        self._instance: DocumentInstance | None = None
        self._classes = {version_of(cls).program.code_hash: cls for cls in lineage_of(declaration)}

    def covers(self, document: DocumentId) -> bool:
        return document == self.document

    def versions(self, document: DocumentId) -> list[Version]:
        return versions_of(self.declaration)

    def describe(self) -> str:
        state = None if self._instance is None else self._instance.state()
        return state_line(self.positions.get(self.document, NOWHERE), state)

    def _record(self, live: LiveDocument, *, is_new: bool) -> None:
        self._instance = instance_in(live)

    def _handler_of(self, live: LiveDocument, kind: int, sender: str, payload: bytes) -> str:
        return handler_of(live, kind, payload)

    def _broken(self) -> Iterator[Violation]:
        return self._examine(self.declaration.invariants)

    def broken_at_end(self, run: Run) -> Iterator[Violation]:
        return self._examine(self.declaration.eventually, run)

    def _examine(self, checks: Sequence[Callable[..., None]], *given: Any) -> Iterator[Violation]:
        if checks and self._instance is not None:
            yield from self._run(checks, self._as_imported(self._instance), *given)

    def _as_imported(self, instance: DocumentInstance) -> Document:
        cls = self._classes[instance.code_hash]
        program = version_of(cls).program
        if cls is program.declaration.cls:
            return instance.document
        return copy_as(cls, program, instance.dump())


@dataclass(slots=True)
class _Snapshot:
    """The state of an existing document. It is loaded only when something reads it.

    instance: the state with the node's types.
    copies: the state with the test's types, by the class through which a check has asked for it.
    """

    dump: bytes
    instance: DocumentInstance | None = None
    copies: dict[type[Document], Document] = field(default_factory=dict)


class _Copies(Mapping[str, Document]):
    """The existing documents of a space as instances of one class, in the order of their keys."""

    def __init__(
        self, cls: type[Document], version: Version, snapshots: Mapping[str, _Snapshot], on_read: Callable[[str], None]
    ) -> None:
        self._on_read = on_read
        self._cls = cls
        self._program = version.program
        self._snapshots = snapshots

    def __len__(self) -> int:
        return len(self._snapshots)

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._snapshots))

    def __contains__(self, key: object) -> bool:
        return key in self._snapshots

    def __getitem__(self, key: str) -> Document:
        snapshot = self._snapshots[key]
        self._on_read(key)
        if self._cls not in snapshot.copies:
            snapshot.copies[self._cls] = copy_as(self._cls, self._program, snapshot.dump)
        return snapshot.copies[self._cls]


class _AllDocuments(Subject):
    """The subject of a `Chaos[World]` test. It keeps snapshots, because each document may be newest on another replica."""

    def __init__(self, test: Chaos[Any], declaration: Declaration, document: DocumentId, coverage: ChaosCoverage) -> None:
        super().__init__(test, declaration, document, coverage)
        self._classes = classes_of(declaration)
        self._versions = {space: version_of(cls) for space, cls in self._classes.items()}
        self._snapshots: dict[str, dict[str, _Snapshot]] = {space: {} for space in self._classes}
        self._senders: set[DocumentId] = set()
        """The documents with a message whose outcome they have not recorded."""
        self._links = LinkLag({space: version.program for space, version in self._versions.items()}, self._state_of)
        self._world = World(self._documents_of)

    def covers(self, document: DocumentId) -> bool:
        return document.space in self._classes

    def versions(self, document: DocumentId) -> list[Version]:
        return [self._versions[document.space]]

    def describe(self) -> str:
        lines = []
        for document in islice(reversed(self.positions), STATES_SHOWN):
            position, instance = self._state_of(document)
            state = None if instance is None else {name: each for name, each in instance.state().items() if name.isidentifier()}
            lines.append(f"{document} {state_line(position, state)}")
        return NEXT_STATE.join(lines)

    def lagging(self) -> list[DocumentId]:
        return self._links.behind()

    @property
    def is_settled(self) -> bool:
        return not self._senders and not self.lagging()

    def _record(self, live: LiveDocument, *, is_new: bool) -> None:
        if not is_new:
            return
        snapshots = self._snapshots[live.id.space]
        if live.instance is None:
            snapshots.pop(live.id.key, None)
        else:
            snapshots[live.id.key] = _Snapshot(live.instance.dump())
        if live.sends:
            self._senders.add(live.id)
        else:
            self._senders.discard(live.id)
        self._links.note_change(live.id)

    def _handler_of(self, live: LiveDocument, kind: int, sender: str, payload: bytes) -> str:
        what = handler_of(live, kind, payload) or arrival_of(live, kind, sender, payload)
        return what and f"{live.id} {what}"

    def _broken(self) -> Iterator[Violation]:
        yield from self._run(self.declaration.invariants, self._world)
        if self.declaration.settled and self.is_settled:
            yield from self._run(self.declaration.settled, self._world)

    def broken_at_end(self, run: Run) -> Iterator[Violation]:
        if self._senders:
            yield Violation(SETTLING, f"messages from {_listed(self._senders)} are still in flight")
        elif lagging := self.lagging():
            yield Violation(SETTLING, f"the links of {_listed(lagging)} still differ from their sources")
        else:
            yield from self._run(self.declaration.eventually, self._world, run)

    def _documents_of(self, cls: type[Document]) -> _Copies:
        space = space_in(self._classes, cls)
        return _Copies(cls, self._versions[space], self._snapshots[space], partial(self.examined.__setitem__, space))

    def _state_of(self, document: DocumentId) -> tuple[Position, DocumentInstance | None]:
        position = self.positions.get(document, NOWHERE)
        snapshot = self._snapshots[document.space].get(document.key)
        if snapshot is None:
            return position, None
        if snapshot.instance is None:
            snapshot.instance = self._versions[document.space].program.load(document, snapshot.dump)
        return position, snapshot.instance


def _listed(documents: Iterable[DocumentId]) -> str:
    return ", ".join(map(str, sorted(documents)))


def subject_of(test: Chaos[Any], declaration: Declaration, document: DocumentId, coverage: ChaosCoverage) -> Subject:
    """Return the subject for one run of a test. From then on, `coverage` counts the test's checks and labels."""
    kind = _AllDocuments if declaration.is_world else _OneDocument
    return kind(test, declaration, document, coverage)
