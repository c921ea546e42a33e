"""Finds the documents whose links have not caught up with the exports of their sources."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping

import msgspec

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.links import Update
from cluster.ids import DocumentId, Position, Principal
from cluster.shard.model.entries import principal_of

StateOf = Callable[[DocumentId], tuple[Position, DocumentInstance | None]]
"""Returns a document's newest position, and its state unless it does not exist."""


class LinkLag:
    """A comparison of each link's copy with its export, which is repeated only after one of the two documents has changed.

    programs: the code of each space. Links to other spaces are ignored.
    """

    def __init__(self, programs: Mapping[str, DocumentProgram], state_of: StateOf) -> None:
        self._programs = programs
        self._state_of = state_of
        self._filters = {space: program.link_filter(self._sources(space)) for space, program in programs.items()}
        self._readers: defaultdict[DocumentId, set[DocumentId]] = defaultdict(set)
        """The documents that link to each source, or did so before."""
        self._changed: set[DocumentId] = set()
        self._behind: set[DocumentId] = set()

    def _sources(self, space: str) -> dict[str, list[DocumentProgram]]:
        found = {name: self._programs.get(name or space) for name in self._programs[space].linked_spaces}
        return {name: [] if program is None else [program] for name, program in found.items()}

    def note_change(self, document: DocumentId) -> None:
        """Record that a document has a new state."""
        if self._programs[document.space].declaration.links:
            self._changed.add(document)
        self._changed.update(self._readers.get(document, ()))

    def behind(self) -> list[DocumentId]:
        """Return the documents with a copy that differs from its export."""
        self._behind -= self._changed
        self._behind.update(filter(self._is_behind, sorted(self._changed)))
        self._changed.clear()
        return sorted(self._behind)

    def _is_behind(self, reader: DocumentId) -> bool:
        _, instance = self._state_of(reader)
        if instance is None or instance.links is None:
            return False
        updates = [self._update(reader, link) for link in instance.links.wanted]
        return any(instance.links.lacks(update) for update in updates if update)

    def _update(self, reader: DocumentId, link: str) -> bytes:
        """Return the update that a link's source would send now, or nothing if that source is outside the project."""
        prefix, _, key = link.partition("/")
        space, _, export = prefix.partition(".")
        source = DocumentId(space or reader.space, key)
        if source.space not in self._programs:
            return b""
        self._readers[source].add(reader)

        position, instance = self._state_of(source)
        value = None if instance is None else instance.exported(export, Principal.parse(principal_of(str(reader))))
        if value is None:
            return msgspec.json.encode(Update(link, position.epoch, position.index))
        if (withheld := self._filters[reader.space]) is not None:
            value = withheld.apply(link, value)
        return msgspec.json.encode(Update(link, position.epoch, position.index, present=True, value=msgspec.Raw(value)))
