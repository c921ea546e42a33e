"""Whether new code can follow the code of deployed documents. Compares two versions, and reports findings with file and
line.

Rules for a single version are in lint.py and declaration/class_reader.py.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import starmap
from typing import Final

from cluster.documents.declaration.compatibility import (
    Change,
    carried,
    flows_changed,
    handlers_gone,
    hooks_needed,
    lost,
    messages_refused,
    misnamed,
    unread,
)
from cluster.documents.deploy.findings import Finding, invalid
from cluster.documents.deploy.spelling import spelt
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.documents.state.conversion import renamed
from cluster.errors import InvalidBundle

OR_DROP: Final = "; to lose them, --drop-fields"
"""The end of the advice where somebody can say yes."""


def check_successor(
    before: Iterable[Program],
    after: Program,
    *,
    clients: Program | None = None,
    armed: Collection[str] = (),
    waiting: Iterable[Program] = (),
) -> None:
    """Raise InvalidBundle, with every finding, unless documents of all versions in `before` can be upgraded to `after`.

    clients: the version whose messages must still be accepted; None when they need not be.
    armed: names of handlers that pending alarms and asks will call, and of what flows need. waiting: the codes of these.
    """
    if not isinstance(after, DocumentProgram):
        return
    before, waiting = list(before), list(waiting)
    changes: dict[Change, None] = {}
    for old in before:
        if isinstance(old, DocumentProgram):
            changes.update(dict.fromkeys(hooks_needed(old.declaration, after.declaration)))
    if isinstance(clients, DocumentProgram):
        changes.update(dict.fromkeys(messages_refused(clients.declaration, after.declaration)))
        changes.update(dict.fromkeys(misnamed(clients.declaration, after.declaration)))
    changes.update(dict.fromkeys(handlers_gone(armed, after.declaration)))
    for old in waiting:
        if isinstance(old, DocumentProgram) and armed:
            changed = flows_changed(old.declaration, after.declaration)
            changes.update((change, None) for name, change in changed.items() if name in armed)
    if changes:
        raise invalid(_located(changes, after, *before, *waiting, clients))


def document_place(program: Program) -> str:
    """Where a project has its document class, such as `notes:Note`. Other projects mostly have another file or another name."""
    if not isinstance(program, DocumentProgram):
        return ""
    cls = program.declaration.cls
    return f"{cls.__module__.partition('.')[2]}:{cls.__name__}"


def author_file(program: Program) -> str:
    """The file in which the author has written the document."""
    return program.place_of("")[0] if isinstance(program, DocumentProgram) else ""


def keeps_state(before: Program, after: Program) -> bool:
    """Whether documents have the same fields and types under both codes, so that new code may keep the version of the old.

    Fields of the runtime, such as that for alarms, come and go with the handlers.
    """
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return False
    old, new = before.declaration, after.declaration
    both = carried(old, new), carried(new, old)
    declared = [{name for name in each.fields if not name.startswith("-")} for each in (old, new)]
    return declared[0] == declared[1] and not any(one.changes or one.dropped or one.conversions for one in both)


def handlers_lost(before: Program, after: Program) -> frozenset[str]:
    """Handlers that only the old code has, and what its flows may need that has changed. Nothing pending may name them."""
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return frozenset()
    lost = before.declaration.handlers - after.declaration.handlers
    return lost | flows_changed(before.declaration, after.declaration).keys() if before.declaration.flows else lost


def goes_back(before: Program, after: Program) -> bool:
    """Whether documents of `before` can get the code `after`, which was written earlier and so has no upgrade hook for
    them.
    """
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return True
    return not carried(before.declaration, after.declaration).changes


def fields_dropped(before: Program, after: Program) -> tuple[str, ...]:
    """Fields of documents and their records that are lost when they get the code `after`."""
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return ()
    return tuple(lost(before.declaration, after.declaration))


def values_lost(before: Iterable[Program], after: Program, held: Collection[str]) -> InvalidBundle | None:
    """The refusal of code with which documents lose values, with what to write instead. held: the fields that have any."""
    if not isinstance(after, DocumentProgram):
        return None
    older = [old for old in before if isinstance(old, DocumentProgram)]
    ending = {name: alike for old in older for name, alike in lost(old.declaration, after.declaration).items() if name in held}
    return invalid(_located(starmap(_loss, ending.items()), after, *older)) if ending else None


def _loss(name: str, alike: tuple[str, ...]) -> Change:
    """alike: new fields of the same type. The first of them is the likeliest new name."""
    was = renamed([name.rpartition(".")[2]])
    instead = f"if it has another name now, write {was} on {' or '.join(alike) or 'the new field'}{OR_DROP}"
    return Change(alike[0] if alike else name, "upgrade", f"{name} ends, and documents hold values in it", instead)


def names_gone(before: Program, after: Program) -> list[str]:
    """What clients of the old code see under a name that the new code does not show, as lines with file and line."""
    if not isinstance(before, DocumentProgram) or not isinstance(after, DocumentProgram):
        return []
    changes = unread(before.declaration, after.declaration)
    return [str(finding) for finding in _located(changes, after, before)]


def _located(changes: Iterable[Change], after: DocumentProgram, *before: Program | None) -> list[Finding]:
    """Findings at their places in the new code, in its language."""
    text = "".join(each.text for each in (after, *before) if isinstance(each, DocumentProgram))
    return [spelt(Finding(*_place(each.where, after), each.code, each.reason, each.replacement), text) for each in changes]


def _place(name: str, program: DocumentProgram) -> tuple[str, int]:
    """File and line of a member of the class, of one of a record, such as `Bid.cents`, or of a step: `checkout.receipt`."""
    record, _, member = name.rpartition(".")
    if (flow := program.declaration.flows.get(record)) is not None:
        path, line = program.place_of(record)
        return path, flow.steps[member].line if member in flow.steps else line
    owner = program.classes.get(record) if record else None
    return program.place_of(name) if owner is None else program.places(owner, member)
