"""The oracle of the privacy tests: decides which values of a script are hidden from the viewer, and fills in each world's
values.

It models the access that the generator intended and never consults Moot, because a policy that Moot resolves incorrectly would
agree with itself. A value is hidden if there is no committed position at which it is in the slot while the viewer has access.
"""

from __future__ import annotations

import random
import string
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

Origin = tuple[int, int]
"""The indexes of the command and the step that introduced a value."""
_BRING_VALUES: Final = ("write", "amend", "draft", "decide", "label")
LONG: Final = 10
"""A hidden value is shorter than this in the first world, and at least as long in the second."""
SHORT: Final = 3
"""The length of a hidden value in the first world. No visible value has this length, so a hidden write changes a tally in both
worlds. This matters because the fact that an export changed is public by design.
"""


class Step(NamedTuple):
    """One operation within a command in a privacy test's script; see `actions.py`.

    `is_hidden` marks a value that differs between runs.
    """

    name: str
    value: str
    is_hidden: bool


Script = list[list[Step]]


@dataclass(frozen=True, slots=True)
class _State:
    """The privacy oracle's model of a document: the values in each field, and whether the viewer has access."""

    slot: frozenset[Origin] = frozenset()
    draft: frozenset[Origin] = frozenset()
    label: frozenset[Origin] = frozenset()
    shown: bool = False

    def after(self, step: str, origin: Origin) -> _State:
        """Return the state after any step other than `refuse`."""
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
    """Return the values that the viewer may see at some position. With `private`, `show` does not reveal the slot."""
    state, seen = _State(), set[Origin]()
    for number, steps in enumerate(commands):
        if "refuse" in steps:
            continue
        for place, step in enumerate(steps):
            state = state.after(step, (number, place))
        seen |= state.label | (state.slot if state.shown and not private else frozenset())
    return seen


class Scripts(NamedTuple):
    """The three instances of one script that a noninterference test compares.

    first, second: two instances that differ in all hidden values, including the lengths of those values.
    control: an instance that differs from `first` in all visible values.
    """

    first: Script
    second: Script
    control: Script


def filled(commands: list[list[str]], chance: random.Random, *, private: bool) -> Scripts:
    """Generate the values of a script. See `visible`."""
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
