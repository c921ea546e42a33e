"""The oracle of the privacy tests: decides which values of a script are hidden from the viewer, and fills in each world's
values.

It models the access that the generator intended and never consults Moot, because a policy that Moot resolves incorrectly would
agree with itself. A value is hidden if there is no committed position at which it is in the slot while the viewer has access.
"""

from __future__ import annotations

import random
import string
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

Origin = tuple[int, int]
"""The indexes of the command and the step that introduced a value."""
Content = Callable[[list[str]], object]
"""A function from the values that were stored in a slot to what the slot retains of them."""
_BRING_VALUES: Final = ("write", "amend", "draft", "decide", "label")
LONG: Final = 10
"""A hidden value is shorter than this in the first world, and at least as long in the second."""
SHORT: Final = 3
"""The usual length of a hidden value in the first world. Visible values are longer."""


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


def _committed(commands: list[list[str]]) -> Iterator[_State]:
    """Yield the state after each command that is not refused."""
    state = _State()
    for number, steps in enumerate(commands):
        if "refuse" in steps:
            continue
        for place, step in enumerate(steps):
            state = state.after(step, (number, place))
        yield state


def visible(commands: list[list[str]], *, private: bool) -> set[Origin]:
    """Return the values that the viewer may see at some position. With `private`, `show` does not reveal the slot."""
    seen = set[Origin]()
    for state in _committed(commands):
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


def filled(commands: list[list[str]], chance: random.Random, *, private: bool, linked: Content | None = None) -> Scripts:
    """Generate the values of a script. See `visible`.

    linked: the slot's content, if a link carries it while it is hidden. The fact that an export changed is public by design, so
    between any two positions the content then changes in both worlds or in neither.
    """
    seen = visible(commands, private=private)
    scripts = _drawn(commands, chance, seen, lambda: SHORT)
    while linked is not None and _repeats(scripts.first, linked) != _repeats(scripts.second, linked):
        scripts = _drawn(commands, chance, seen, lambda: chance.randint(1, LONG - 1))  # equal lengths make equal tallies
    return scripts


def _repeats(script: Script, content: Content) -> list[int]:
    """Return, for each committed position, the first one at which the slot had the same content."""
    states = _committed([[step.name for step in steps] for steps in script])
    contents = [content([script[number][place].value for number, place in sorted(state.slot)]) for state in states]
    return [contents.index(each) for each in contents]


def _drawn(commands: list[list[str]], chance: random.Random, seen: set[Origin], short: Callable[[], int]) -> Scripts:
    """Draw random values. `short` returns the maximum length of the first world's next hidden value."""
    scripts = Scripts([], [], [])
    for number, steps in enumerate(commands):
        for script in scripts:
            script.append([])
        for place, name in enumerate(steps):
            lengths = (chance.randint(SHORT + 1, LONG - 1), chance.randint(LONG, 40)) if name in _BRING_VALUES else (0, 0)
            one, other = ("".join(chance.choices(string.ascii_lowercase, k=length)) for length in lengths)
            hidden = name in _BRING_VALUES and (number, place) not in seen
            if hidden:
                one = one[: short()]
            for script, value in zip(scripts, (one, other, one) if hidden else (one, one, other), strict=True):
                script[-1].append(Step(name, value, hidden))
    return scripts
