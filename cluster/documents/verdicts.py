"""Verdicts: the results of other documents' policies (`read.policy_of`) for one principal.

Such a policy is a *role* of the class that uses it. Its *source* is named `space.policy/key`, where an empty space means the
document's own. Verdicts are never part of the state. The log has those of each command's sender, and a leader supplies those of
its viewers (`cluster.shard.proposals.roles`).

Invariant: every function that runs a document's code takes a `Caller`, and the code learns only that principal's verdicts. A
result that depends on them is never shared with a principal whose verdicts may differ.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import Principal

Verdicts = dict[str, bool]
"""One principal's verdicts, by source."""


class Caller(NamedTuple):
    """The sender or viewer whose verdicts the running code may use. They are never modified."""

    who: Principal | None
    verdicts: Verdicts


NO_CALLER: Final = Caller(None, NO_ENTRIES)
"""For code that runs for nobody, whose result is shared, or whose principal has no verdicts. Its roles raise."""


def caller_with(who: Principal, verdicts: Verdicts | None) -> Caller:
    """Return the caller for a principal that may have no verdicts."""
    return Caller(who, verdicts) if verdicts else NO_CALLER
