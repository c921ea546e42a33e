"""Decides whether a document may skip deployments, which it must if the upgrade to one of them has failed.

Invariant: the code that a document skips to has a hook in place of each skipped hook that matters, and follows each rename.
It can store all the document's values, and shows none that the skipped deployments would have dropped.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from cluster.documents.declaration.audience import find_wider_audiences
from cluster.documents.declaration.renames import continued_fields
from cluster.documents.deploy.checks.conversions import Write, find_writes
from cluster.documents.deploy.version_check import fields_dropped, goes_back
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program, Renames


def can_skip(own: Program, line: Sequence[Program], renames: Renames) -> bool:
    """Whether a document with the code `own` may go directly to the last code of a line.

    line: the codes that other documents have passed, beginning with `own` or with the code that a rollback of it restored.
    renames: those of the direct upgrade.
    """
    programs = [each for each in line if isinstance(each, DocumentProgram)]
    if not isinstance(own, DocumentProgram) or len(programs) < len(line):
        return True

    target = programs[-1]
    version = own.declaration.version
    if version not in target.declaration.upgrades and not goes_back(own, target, renames):
        return False

    names = {name: name for name in continued_fields(target.declaration, target.declaration)}
    for before, after in reversed(list(itertools.pairwise(programs))):
        if any(_is_skipped(write, version, target) for write in find_writes(before, after, set(names))):
            return False
        old_names = continued_fields(before.declaration, after.declaration)
        names = {old_names[name]: last for name, last in names.items() if name in old_names}

    # An operator has accepted a wider audience only for the fields that exist on the whole line, and for the document.
    accepted = {"", *names.values()}
    if any(each.where not in accepted for each in find_wider_audiences(own.declaration, target.declaration, renames)):
        return False
    return programs[0].code_hash != own.code_hash or _follows_renames(own, target, names)


def _is_skipped(write: Write, version: int, target: DocumentProgram) -> bool:
    """Whether a document of this version needs a write, and `target` has no hook that runs in its place."""
    if write.since < version:
        return False
    # The hook of a record runs only for its own version, and must lead all the way to `target`.
    if "." in write.field and any(since == version for since, _ in target.declaration.record_upgrades):
        return False
    return write.since not in target.declaration.upgrades or (write.by_record_hook and write.since > version)


def _follows_renames(own: DocumentProgram, target: DocumentProgram, names: dict[str, str]) -> bool:
    """Whether a direct upgrade gives each field the name that it has in `names`, or leaves it to a hook."""
    sources = continued_fields(own.declaration, target.declaration)
    dropped = fields_dropped(own, target)
    return all(old not in dropped and sources.get(new, old) == old for old, new in names.items())
