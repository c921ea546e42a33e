"""The log of a simulated run that an author reads: the actors' calls, the commands that they cause, and the faults."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.chaos.actor import DONE, READ, Call

_FORMATS: Final = {
    "actor": "{who} {what}",
    "fault": "fault: {what}",
    "crash": "{who} crashes",
    "boots": "{who} starts",
    "leads": "{who} leads {what}",
    "heal": "all faults end",
}
"""The format of each kind of `World.note` that concerns the author."""


class Story:
    """The events of one run, in the order in which they began.

    actors: the principal of each client.
    """

    def __init__(self, actors: Sequence[str]) -> None:
        self._actors = actors
        self._events: list[tuple[float, str | Call]] = []

    def note(self, at_ms: float, kind: str, who: str, what: str) -> None:
        """Add a note of the simulator, if it concerns the author."""
        if kind in _FORMATS:
            description = self._fault(what) if kind == "fault" else what
            self._events.append((at_ms, _FORMATS[kind].format(who=who, what=description)))

    def note_call(self, at_ms: float, call: Call) -> None:
        """Add a call when it is sent, so that it precedes its effects. Its line shows its latest outcome."""
        self._events.append((at_ms, call))

    def lines(self) -> list[str]:
        """Format the events, except successful reads."""
        return [f"{at_ms:7.0f} ms  {line}" for at_ms, event in self._events if (line := _line_of(event))]

    def _fault(self, what: str) -> str:
        """Summarize a fault: its kind, its target, and when it ends."""
        span, kind, *details = what.split()
        begins, _, ends = span.partition("..")
        words = [kind.replace("_", " ")]
        for name, _, value in (detail.partition("=") for detail in details):
            if name == "client":
                words.append(f"of {self._actors[int(value)]}")
            elif name == "node":
                words.append(f"of {value}")
            elif name == "shard":
                words.append(f"of shard {value}")
        if ends != begins:
            words.append(f"until {ends} ms")
        return " ".join(words)


def _line_of(event: str | Call) -> str:
    if isinstance(event, str):
        return event
    if not event.outcome:
        return f"{event.who} {event} is in flight"
    if (event.channel, event.outcome) == (READ, DONE):
        return ""
    return f"{event.who} {event}"
