"""The script of each action in a privacy test. Scripts do not declare their secrets; `chaos.sim.privacy.model` derives them."""

from __future__ import annotations

from dataclasses import dataclass

from chaos.plans.privacy import CONTROL_SPACE, Step

PLACES = {
    "room": ("board", "safe"),
    "office": ("board", "safe", "drawer"),
    "archive": ("board", "safe", "drawer", "folder", "card"),
    CONTROL_SPACE: ("board", "safe", "drawer"),
}
"""The locations to which random filler steps may write in the documents of each space."""


@dataclass(frozen=True, slots=True)
class Action:
    """A scripted sequence of commands for a privacy test, and the spaces whose documents support it."""

    steps: tuple[Step, ...]
    spaces: tuple[str, ...] = ("room", "office", "archive")


def write(place: str) -> Step:
    """A step that writes a string to a location in the document."""
    return Step("write", (("place", place),), slot="text")


def _while_hidden(what: str, place: str, *more: Step) -> tuple[Step, ...]:
    """Hide, write, erase, and show again."""
    hide, show = (Step(f"hide_{what}", (("hidden", hidden),)) for hidden in (True, False))
    return hide, write(place), *more, Step("erase", (("place", place),)), show


ACTIONS = {
    "hidden_write": Action((write("safe"), Step("whisper", slot="text"))),
    "hidden_write_in_a_record": Action((write("card"),), ("archive",)),
    "closed_gate": Action(_while_hidden("gate", "board", Step("announce", slot="text")), ("room", "room", "office", "archive")),
    "hidden_field": Action(_while_hidden("drawer", "drawer"), ("office", "office", "archive")),
    "hidden_row": Action(_while_hidden("folder", "folder"), ("archive",)),
    "copy_then_blank": Action((write("safe"), Step("publish_blank", (("move", False),)))),
    "move_then_blank": Action((write("safe"), Step("publish_blank", (("move", True),)))),
    "late_edit": Action((Step("rewrite", slot="text"), Step("edit", (("base", 1),), by_viewer=True, refused=True))),
    "addition": Action((Step("votes", slot="by"), Step("votes", by_viewer=True))),
    "refused_command": Action((write("safe"), Step("decline", by_viewer=True, refused=True))),
}
"""All actions, by name. A space that is listed twice is chosen twice as often."""

CONTROL = Action((write("poster"),), (CONTROL_SPACE,))
"""The control action, which shows a value to viewers and exports it."""
