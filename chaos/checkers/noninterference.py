"""Checks non-interference: two runs that differ only in values hidden from a viewer send it the same bytes at the same times.

The checker compares whole responses and deltas. It knows neither the secrets nor the protocol, so it also detects leaks through
sums and ordering. Two controls validate the comparison: identical runs must match, and runs that differ in visible values must
not.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import zip_longest

import msgspec

from chaos.checkers.history import Name
from chaos.checkers.violation import Violation
from chaos.plans.privacy import CONTROL_SPACE, VIEWER
from cluster.foundation.session.operations import Delta, Reply

Channel = tuple[str, str, str]
"""A space, a key or query, and the event type: Reply or Delta."""
Arrival = tuple[float, bytes]
NAMED_MAX = 12
"""The maximum number of additional differing channels that a violation lists."""


class Transcript:
    """A timestamped record of every response and delta that the viewer received in one run of a privacy scenario."""

    def __init__(self) -> None:
        self.channels: defaultdict[Channel, list[Arrival]] = defaultdict(list)

    def add(self, subject: Name, at_ms: float, event: Reply | Delta) -> None:
        """Record an event about a document or a query."""
        self.channels[(*subject, type(event).__name__)].append((at_ms, msgspec.msgpack.encode(event)))

    def differences(self, other: Transcript) -> dict[Channel, tuple[Arrival | None, Arrival | None]]:
        """The first pair of unequal arrivals in each channel that has one, the earliest first."""
        found = {}
        for channel in self.channels | other.channels:
            pairs = zip_longest(self.channels.get(channel, ()), other.channels.get(channel, ()))
            if (unequal := next((pair for pair in pairs if pair[0] != pair[1]), None)) is not None:
                found[channel] = unequal
        return dict(sorted(found.items(), key=lambda item: min(arrival[0] for arrival in item[1] if arrival is not None)))


class Noninterference:
    """A checker that verifies that a viewer cannot distinguish runs that differ only in values that are hidden from the viewer.

    A scenario runs several times. In each later run, the viewer must receive the same bytes at the same times as in the first.
    """

    def __init__(self) -> None:
        self._first: Transcript | None = None

    def judge(self, variant: int, transcript: Transcript) -> None:
        """Check the transcript of a finished world. variant: 0 if it has the same secrets as the first. Raises Violation."""
        if self._first is None:
            self._first = transcript
            return
        differences = self._first.differences(transcript)
        if not variant:
            if differences:
                raise Violation("determinism", f"two runs of the same world differ in {_described(differences)}")
            return
        if leaks := {channel: pair for channel, pair in differences.items() if channel[0] != CONTROL_SPACE}:
            raise Violation("noninterference", f"{VIEWER} can distinguish the worlds by {_described(leaks)}")
        for channel in transcript.channels:
            is_refusal_of_a_live_query = channel[1:] == ("", Reply.__name__)
            if channel[0] == CONTROL_SPACE and channel not in differences and not is_refusal_of_a_live_query:
                raise Violation("controls", f"the control failed: a visible value makes no difference in {_named(channel)}")


def _described(differences: dict[Channel, tuple[Arrival | None, Arrival | None]]) -> str:
    (first, pair), *others = differences.items()
    shown = ["nothing" if each is None else f"at {each[0]:.3f} ms {msgspec.msgpack.decode(each[1])}"[:600] for each in pair]
    also = "".join(f"\n  also {_named(channel)}" for channel, _ in others[:NAMED_MAX])
    more = f"\n  and {len(others) - NAMED_MAX} more" if len(others) > NAMED_MAX else ""
    return f"{_named(first)}:\n  first  {shown[0]}\n  second {shown[1]}{also}{more}"


def _named(channel: Channel) -> str:
    space, key, kind = channel
    return f"a {kind.lower()} of {space}/{key or '-live-query'}"
