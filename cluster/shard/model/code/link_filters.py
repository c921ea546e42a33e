"""Finds what must be withheld from a document's links, given the code that is deployed to the spaces of their sources.

The markers come from this node's metadata instead of the source document, so they also hold for copies that were stored
earlier, and while the source is idle or unreachable. Only the filtered copy is logged, so apply needs none of this.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.documents.handlers.links import withheld_copy
from cluster.documents.runtime import LinkFilter, Program
from cluster.errors import ApplyHalted, CodeMissing
from cluster.shard.model.code.program_cache import ProgramCache

if TYPE_CHECKING:
    from cluster.shard.model.metadata_cache import MetadataCache

_UNKNOWN_MARKERS: Final = withheld_copy(["possibly any, because its code cannot be loaded"])


@dataclass(frozen=True, slots=True)
class _UnknownMarkers:
    """Withholds every value with fields from the spaces whose code this node cannot run. Implements `LinkFilter`.

    others: the filter for the remaining code.
    """

    spaces: frozenset[str]
    others: LinkFilter | None

    def apply(self, source: str, value: bytes) -> bytes:
        """See LinkFilter."""
        if source.partition(".")[0] in self.spaces and b'":' in value:
            return _UNKNOWN_MARKERS
        return value if self.others is None else self.others.apply(source, value)


def link_filter(metadata: MetadataCache, programs: ProgramCache, space: str, program: Program | None) -> LinkFilter | None:
    """Return the filter for the links of a space's documents, or None if they need none. Raises CodeMissing.

    program: their code, or None for the space's latest.
    """
    if program is None:
        program = next(iter(_runnable(programs, _served_codes(metadata, space)[:1])), None)
    if program is None or not program.linked_spaces:
        return None
    codes = {name: _served_codes(metadata, name or space) for name in program.linked_spaces}
    known = programs.link_filters.get((space, program.code_hash))
    if known is not None and known[0] == codes:
        return known[1]

    try:
        sources = {name: _runnable(programs, hashes) for name, hashes in codes.items()}
    except CodeMissing:
        if known is None:
            raise
        return known[1]  # a deployment takes effect once it is compiled

    found = program.link_filter(sources)
    if unknown := frozenset(name for name in codes if len(sources[name]) < len(codes[name])):
        found = _UnknownMarkers(unknown, found)
    programs.link_filters.put((space, program.code_hash), (codes, found), 1)
    return found


def _served_codes(metadata: MetadataCache, name: str) -> list[bytes]:
    space = metadata.find_space(name)
    return [] if space is None else space.served_codes


def _runnable(programs: ProgramCache, codes: list[bytes]) -> list[Program]:
    found = []
    for code_hash in codes:
        with suppress(ApplyHalted):
            found.append(programs.get(code_hash))
    return found
