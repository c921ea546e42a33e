"""Decides which values of a script are hidden from the viewer, and fills the script for each world.

It knows the audience that the generator intended, and never asks the product: a policy that the product resolves wrongly would
agree with itself. A value is hidden if at no committed position it is in the slot while the viewer is in the audience.
"""

from __future__ import annotations

import random
import string
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

Origin = tuple[int, int]
"""The command and the step that brought a value."""
_BRING_VALUES: Final = ("write", "amend", "draft", "decide", "label")
LONG: Final = 10
"""A hidden value is shorter than this in the first world, and at least as long in the second."""
SHORT: Final = 3
"""The length of a hidden value in the first world. No visible value has it, so a hidden write changes a tally in both worlds:
that an export has changed is public by design."""


class Step(NamedTuple):
    """One step of a command, see `actions.py`. is_hidden: whether its value differs between the worlds."""

    name: str
    value: str
    is_hidden: bool


Script = list[list[Step]]


@dataclass(frozen=True, slots=True)
class _State:
    """Which values are where, and whether the viewer was let in."""

    slot: frozenset[Origin] = frozenset()
    draft: frozenset[Origin] = frozenset()
    label: frozenset[Origin] = frozenset()
    shown: bool = False

    def after(self, step: str, origin: Origin) -> _State:
        """The state after a step that is no refusal."""
        new = frozenset([origin])
        return {
            "show": replace(self, shown=True),
            "hide": replace(self, shown=False),
            "write": replace(self, slot=new),
            "erase": replace(self, slot=frozenset()),
            "amend": replace(self, slot=self.slot | new),
            "wipe": replace(self, slot=frozenset()),
            "draft": replace(self, draft=new),
            "decide": replace(self, draft=self.draft | new),
            "ask": self,
            "copy": replace(self, slot=self.draft),
            "move": replace(self, slot=self.draft, draft=frozenset()),
            "label": replace(self, label=new),
        }[step]


def visible(commands: list[list[str]], *, private: bool) -> set[Origin]:
    """The values that the viewer may see at some position. private: `show` does not let it see the slot."""
    state, seen = _State(), set[Origin]()
    for number, steps in enumerate(commands):
        if "refuse" in steps:
            continue
        for place, step in enumerate(steps):
            state = state.after(step, (number, place))
        seen |= state.label | (state.slot if state.shown and not private else frozenset())
    return seen


class Scripts(NamedTuple):
    """first, second: differ in all hidden values, and in their lengths. control: differs from `first` in all visible ones."""

    first: Script
    second: Script
    control: Script


def filled(commands: list[list[str]], chance: random.Random, *, private: bool) -> Scripts:
    """Draw the values of a script. See `visible`."""
    seen = visible(commands, private=private)
    scripts = Scripts([], [], [])
    for number, steps in enumerate(commands):
        for script in scripts:
            script.append([])
        for place, name in enumerate(steps):
            lengths = (chance.randint(SHORT + 1, LONG - 1), chance.randint(LONG, 40)) if name in _BRING_VALUES else (0, 0)
            one, other = ("".join(chance.choices(string.ascii_lowercase, k=length)) for length in lengths)
            hidden = name in _BRING_VALUES and (number, place) not in seen
            for script, value in zip(scripts, (one[:SHORT], other, one[:SHORT]) if hidden else (one, one, other), strict=True):
                script[-1].append(Step(name, value, hidden))
    return scripts
