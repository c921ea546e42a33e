"""Verdicts: the results of other documents' policies (`read.policy_of`) for one principal.

To the class that uses it, that is a *remote policy*. Its *source* is named `space.policy/key`, where an empty space means the
document's own. Verdicts are never part of the state. The log has those of each command's sender, and a leader supplies those of
its viewers (`cluster.shard.proposals.remote_policies`).

A source that can say neither yes nor no *abstains*. That is an answer. A verdict is *missing* if there is no answer, as in an
outage.

Invariant: every function that runs a document's code takes a `Caller`, and the code learns only that principal's verdicts. A
result that depends on them is never shared with a principal whose verdicts may differ.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from typing import Final, Literal, NamedTuple

from cluster.documents.stored_formats.rules import ABSTENTIONS
from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

ABSTAINED: Final = "abstained"
Verdict = bool | Literal["abstained"]
Verdicts = dict[str, Verdict]
"""One principal's verdicts, by source. Those of an adoption include the guest's, under `guest_key`."""
_GUEST: Final = "guest "
_ABSTAINED_SOURCE: Final = "abstained "


class NoVerdict(LookupError):
    """Ends code that reads a missing verdict, even if the code catches it."""

    who: Principal | None = None
    """The principal whose verdict is missing."""


class Abstention(NoVerdict):
    """Ends a handler or view that reads the verdict of a source that abstains."""


class Caller(NamedTuple):
    """The sender or viewer whose verdicts the running code may use. They are never modified.

    is_viewer: whether the run is a read, which is not logged and so has the newest rules in every format.
    assumed: the value that a running gate or policy gets for each abstention (`api.remote_policies.either_way`).
    """

    who: Principal | None
    verdicts: Verdicts
    is_viewer: bool = False
    assumed: dict[Hashable, bool] | None = None

    def verdict_of(self, who: Principal, source: str) -> Verdict | None:
        """Return a verdict of this principal or of the guest that it adopts, or None if it is missing."""
        if who != self.who:
            return self.verdicts.get(guest_key(who, source))
        try:
            return self.verdicts[source]
        except KeyError:
            return None


NO_CALLER: Final = Caller(None, NO_ENTRIES)
"""For code that runs for nobody, whose result is shared, or whose sender has no verdicts. Its remote policies raise."""
VIEWER_WITHOUT_VERDICTS: Final = Caller(None, NO_ENTRIES, is_viewer=True)


class Probe(Verdicts):
    """The verdicts of a run whose purpose is to find the sources that it reads. They become its keys.

    guess: returns the verdict to continue with. The guard may interrupt it, so it must change nothing.
    """

    def __init__(self, guess: Callable[[str], Verdict]) -> None:
        self._guess = guess

    def __missing__(self, source: str) -> Verdict:
        return self.setdefault(source, self._guess(source))


def guest_key(guest: Principal, source: str) -> str:
    """Return the key of an adopted guest's verdict. It cannot be a source, because no space has a blank in its name."""
    return f"{_GUEST}{guest} {source}"


def prefix_of(source: str) -> str:
    """Return the `space.policy` of a source."""
    return source.partition("/")[0]


def has_key(source: str) -> bool:
    """Whether a source names a document. A remote policy whose field holds no key has the source `space.policy/`."""
    return bool(source.partition("/")[2])


def as_logged(verdict: Verdict, semantics: int) -> Verdict:
    """Return a verdict as it is logged for code of these semantics. Release 0.8 cannot decode an abstention."""
    if verdict == ABSTAINED and semantics < ABSTENTIONS:
        return False
    return verdict


def to_booleans(verdicts: Verdicts) -> dict[str, bool]:
    """Return verdicts in the form of the admin API, which marks an abstention in the name of its source."""
    abstentions = {_ABSTAINED_SOURCE + source: False for source, verdict in verdicts.items() if verdict == ABSTAINED}
    return abstentions | {source: verdict for source, verdict in verdicts.items() if isinstance(verdict, bool)}


def from_booleans(booleans: Mapping[str, bool]) -> Verdicts:
    """The inverse of `to_booleans`."""
    verdicts: Verdicts = {}
    for name, verdict in booleans.items():
        source = name.removeprefix(_ABSTAINED_SOURCE)
        verdicts[source] = verdict if source == name else ABSTAINED
    return verdicts


def senders_sources(verdicts: Verdicts) -> list[str]:
    """Return the sources of a sender's own verdicts."""
    return [source for source in verdicts if not source.startswith(_GUEST)]


def caller_with(who: Principal, verdicts: Verdicts | None) -> Caller:
    """Return the caller for a principal that may have no verdicts."""
    if not verdicts:
        return NO_CALLER
    return Caller(who, verdicts)
