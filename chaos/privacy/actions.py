"""The command scripts of the privacy tests. They are handwritten with random values, because random commands rarely expose a
leak.

A script is a list of commands from the owner. Each command is a list of steps that one handler executes:

    show, hide    grant or revoke the viewer's access under the rule
    write, erase  replace the slot's content with a new value, or with a blank one
    amend, wipe   append a new value to the content, or blank it, in place
    draft         store a new value in a private field
    decide        like draft in one world, and write nothing in the other
    ask           ask the viewer for a word, to be inserted relative to the current text
    copy, move    replace the slot's content with the draft
    refuse        raise a refusal, which rolls back the command
    label         store a new value in a public field
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from chaos.privacy.classes import PLACES, RULES, TALLY, TEXT, Level, Shape
from cluster.documents.state import StaleEdit
from cluster.simulate import Visitor

OPENING: Final = "show label write"
"""The command that runs before the viewer starts watching."""


@dataclass(frozen=True, slots=True)
class Action:
    """The script of commands that a document's owner sends in a privacy test, with an optional follow-up by the viewer.

    script: the commands, separated by commas.
    then: the viewer's follow-up. It receives the name of the field that holds the secrets, and the document index at which the
    watch started.
    fits: whether the script applies to a given generated document class.
    """

    script: str
    then: Callable[[Visitor, str, int], object] = lambda viewer, slot, index: None
    fits: Callable[[Shape], bool] = lambda shape: True

    @property
    def commands(self) -> list[list[str]]:
        """The steps of each command, beginning with the opening."""
        return [command.split() for command in (OPENING, *self.script.split(","))]


def _takes_additions(shape: Shape) -> bool:
    return PLACES[shape.place].leaf is TALLY and RULES[shape.rule].level in (Level.FIELD, Level.GATE)


def _takes_edits(shape: Shape) -> bool:
    return PLACES[shape.place].leaf.type == TEXT.type and shape.in_python


def _edit_late(viewer: Visitor, slot: str, index: int) -> None:
    """Edit the text by sending a message and by answering asks. One that was opened behind the gate bypasses it."""
    for ask in viewer.asks():
        with suppress(StaleEdit):
            ask.answer("late")
    viewer.send("edit", {"base": index})


ACTIONS: Final = {
    "hidden write": Action("hide, write, amend"),
    "write and erase while hidden": Action("hide, write, erase, show"),
    "amend and wipe while hidden": Action("hide, amend, wipe, show"),
    "write and wipe while hidden": Action("hide, write, wipe, show"),
    "write as it is hidden": Action("amend hide, wipe show"),
    "amend and wipe at once": Action("amend wipe"),
    "copy, then blank": Action("draft, copy wipe"),
    "move, then blank": Action("draft, move wipe"),
    "refused command": Action("write amend refuse, label"),
    "late edit": Action("ask, hide, ask, write", _edit_late, _takes_edits),
    "write or not": Action("decide", fits=lambda shape: shape.in_python),
    "addition": Action("hide, amend", lambda viewer, slot, index: viewer.send(slot), _takes_additions),
}
