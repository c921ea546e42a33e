"""The effects of a deployment that arise from replacing code of an earlier format.

The author did not write them. Restamping does not consent to them: restamped code still has the files and spaces that the
earlier rules selected.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from pathlib import PurePosixPath
from typing import Final

from cluster.documents.api.document import anyone
from cluster.documents.deploy.bundle import FORMAT_MIN, decode
from cluster.documents.deploy.project_files import is_authors
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.http.static_files import WELL_KNOWN
from cluster.documents.runtime import Program
from cluster.documents.stored_formats.rules import ADOPTION_BY_GUEST
from cluster.documents.stored_formats.stamp import Stamp

ACCESS: Final = "access"
"""The diagnostic code of these effects."""

_WHOLE_SITES: Final = 5
"""The first format whose marked bundles have all of `static/`, and whose other bundles have `static/.well-known`."""
_WHOLE_PROJECTS: Final = 6
"""The first format whose projects have the classes and the page access that they do not name."""

BundleOf = Callable[[bytes], bytes | None]
"""Returns the bundle that has a code hash, or None if it is not available."""


def exposed_by_rules(space: str, before: Program, after: Program, stamp: Callable[[], Stamp]) -> list[str]:
    """Return what a deployment newly exposes because the deployed code has an earlier format.

    stamp: returns the `authors_stamp` of the space.
    """
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return []
    return [*_wider_site(space, before, after, stamp), *wider_adoption(before, after)]


def authors_stamp(timeline: Sequence[bytes], bundle_of: BundleOf) -> Stamp:
    """Return the stamp that the latest code of a space had before it was restamped. Unavailable code counts as the oldest.

    timeline: the code hashes of the space's deployments, oldest first.
    """
    first = timeline.index(timeline[-1])
    latest = bundle_of(timeline[first])
    previous = bundle_of(timeline[first - 1]) if first else latest
    if latest is None or previous is None:
        return Stamp(FORMAT_MIN, is_marked=False)

    bundle = decode(latest)
    original = decode(previous)
    return original.stamp if original.restamped() == bundle else bundle.stamp


def has_only_what_it_names(stamp: Stamp) -> bool:
    """Whether the project of such code got only the classes and the page access that its description names."""
    return stamp.format < _WHOLE_PROJECTS


def wider_adoption(before: DocumentProgram, after: DocumentProgram) -> Iterator[str]:
    """Yield a finding if the new rules let a guest take a user past the gate."""
    old = before.declaration
    new = after.declaration
    if old.adopt is None or new.adopt is None or new.gate is anyone or not after.admits_guests:
        return
    if old.conflict_semantics < ADOPTION_BY_GUEST <= new.conflict_semantics:
        file, line = after.place_of(new.adopt.function.__name__)
        yield (
            f"{file}:{line}: {ACCESS}: the adoption handler would also run for a user whom the gate denies, if it admits "
            "their guest; to keep such users out, refuse them in the handler"
        )


def _wider_site(space: str, before: DocumentProgram, after: DocumentProgram, stamp: Callable[[], Stamp]) -> Iterator[str]:
    gained = _filtered_entries(after) - _filtered_entries(before)
    if not gained:
        return
    old = stamp()
    for entry in sorted(gained):
        was_served = old.format >= _WHOLE_SITES and (old.is_marked or entry.name == WELL_KNOWN)
        if not was_served and gained.isdisjoint(entry.parents):
            yield (
                f"{entry}: {ACCESS}: space {space} would start to serve it, because every deployment includes such "
                "directories; to keep it private, move it out of static/"
            )


def _filtered_entries(program: DocumentProgram) -> set[PurePosixPath]:
    """Return the served files and directories whose names earlier rules filtered out, such as `static/tests`."""
    files = [PurePosixPath(path.lstrip("/")) for path in program.declaration.routes.files]
    return {entry for file in files for entry in (file, *file.parents[:-1]) if not is_authors(entry.name)}
