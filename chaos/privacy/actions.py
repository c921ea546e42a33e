"""The scripts of episodes. Random commands rarely form an episode, so only the values are random.

A script is a list of commands of the owner, each a list of steps that one handler takes:

    show, hide    let the viewer into the audience of the rule, or shut it out
    write, erase  replace what is in the slot with a new value, or with a blank one
    amend, wipe   add a new value to it, or blank it, in place
    draft         put a new value into a private field
    decide        the same in one world, and write nothing in the other
    ask           ask the viewer for a word, to be inserted into the text as it is now
    copy, move    replace what is in the slot with the draft
    refuse        raise a refusal, which undoes the command
    label         put a new value into a public field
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
"""The command before the viewer begins to watch."""


@dataclass(frozen=True, slots=True)
class Action:
    """script: commands are separated by commas. then: what the viewer does afterwards, given the name of the slot and the index
    at which it began to watch. fits: whether a class has what it needs.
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
    """Edit by the answer to an ask, which does not pass the gate, and by a message."""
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
    "late edit": Action("ask, hide, write", _edit_late, _takes_edits),
    "write or not": Action("decide", fits=lambda shape: shape.in_python),
    "addition": Action("hide, amend", lambda viewer, slot, index: viewer.send(slot), _takes_additions),
}
