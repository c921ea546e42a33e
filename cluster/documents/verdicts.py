"""Verdicts: the results of other documents' policies (`read.policy_of`) for one principal.

Such a policy is a *role* of the class that uses it. Its *source* is named `space.policy/key`, where an empty space means the
document's own. Verdicts are never part of the state. The log has those of each command's sender, and a leader supplies those of
its viewers (`cluster.shard.proposals.roles`).

Invariant: every function that runs a document's code takes a `Caller`, and the code learns only that principal's verdicts. A
result that depends on them is never shared with a principal whose verdicts may differ.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

Verdicts = dict[str, bool]
"""One principal's verdicts, by source. Those of an adoption include the guest's, under `guest_key`."""
_GUEST: Final = "guest "


class Caller(NamedTuple):
    """The sender or viewer whose verdicts the running code may use. They are never modified."""

    who: Principal | None
    verdicts: Verdicts


NO_CALLER: Final = Caller(None, NO_ENTRIES)
"""For code that runs for nobody, whose result is shared, or whose principal has no verdicts. Its roles raise."""


class Probe(Verdicts):
    """The verdicts of a run whose purpose is to find the sources that it reads. They become its keys.

    guess: returns the verdict to continue with. The guard may interrupt it, so it must change nothing.
    """

    def __init__(self, guess: Callable[[str], bool]) -> None:
        self._guess = guess

    def __missing__(self, source: str) -> bool:
        return self.setdefault(source, self._guess(source))


def guest_key(guest: Principal, source: str) -> str:
    """Return the key of an adopted guest's verdict. It cannot be a source, because no space has a blank in its name."""
    return f"{_GUEST}{guest} {source}"


def prefix_of(source: str) -> str:
    """Return the `space.policy` of a source."""
    return source.partition("/")[0]


def senders_sources(verdicts: Verdicts) -> list[str]:
    """Return the sources of a sender's own verdicts. A role whose field holds no key has the source `space.policy/`."""
    return [source for source in verdicts if not source.startswith(_GUEST)]


def caller_with(who: Principal, verdicts: Verdicts | None) -> Caller:
    """Return the caller for a principal that may have no verdicts."""
    if not verdicts:
        return NO_CALLER
    return Caller(who, verdicts)
