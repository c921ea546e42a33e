"""The script of each action. Scripts say nothing about what is secret: `chaos.sim.privacy.model` derives that."""

from __future__ import annotations

from dataclasses import dataclass

from chaos.sim.privacy.plan import CONTROL_SPACE, Step

PLACES = {
    "room": ("board", "safe"),
    "office": ("board", "safe", "drawer"),
    "archive": ("board", "safe", "drawer", "folder", "card"),
    CONTROL_SPACE: ("board", "safe", "drawer"),
}
"""Where random filling may write in the documents of each space."""


@dataclass(frozen=True, slots=True)
class Action:
    """A script, and the spaces whose documents can play it."""

    steps: tuple[Step, ...]
    spaces: tuple[str, ...] = ("room", "office", "archive")


def write(place: str) -> Step:
    """Add a text to a place."""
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
"""By name. A space that is listed twice is drawn twice as often."""

CONTROL = Action((write("poster"),), (CONTROL_SPACE,))
"""Shows a value to viewers and exports it."""
