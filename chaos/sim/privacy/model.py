"""A reference model that determines which values of a script are hidden from the viewer.

It encodes the intent of the author of `chaos.documents.rooms`. It never evaluates the real policies, because a bug in their
evaluation would then go unnoticed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from chaos.plans.privacy import Step


def hidden_steps(steps: Sequence[Step]) -> set[int]:
    """The indexes of the steps whose value the viewer may not see at any position."""
    stored: defaultdict[str, set[int]] = defaultdict(set)
    is_open = {"gate": True, "board": True, "drawer": True, "folder": True}
    shown: set[int] = set()
    for index, step in enumerate(steps):
        parameters = dict(step.parameters)
        if step.channel == "write":
            stored[str(parameters["place"])].add(index)
        elif step.channel == "erase":
            stored[str(parameters["place"])].clear()
        elif step.channel.startswith("hide_"):
            is_open[step.channel.removeprefix("hide_")] = not parameters["hidden"]
        elif step.channel == "announce" and is_open["gate"]:
            shown.add(index)
        shown |= stored["poster"]  # it is exported, and aggregates bypass the gate
        if is_open["gate"]:
            shown.update(*(indexes for place, indexes in stored.items() if is_open.get(place)))
    return {index for index, step in enumerate(steps) if step.slot} - shown


def admits_after(steps: Sequence[Step]) -> bool:
    """Whether the gate admits the viewer after these steps."""
    return not next((dict(step.parameters)["hidden"] for step in reversed(steps) if step.channel == "hide_gate"), False)
