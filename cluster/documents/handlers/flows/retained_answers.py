"""Finds the flows that retain an answer for a failed segment, and the flows that race with them in a `ctx.first`.

If the segment that processes an answer fails, the flow retains the answer and the sender still gets an acknowledgement. The
flow must therefore not be cancelled until the segment has succeeded. flows.py enforces this from format 4 on.

Invariant: at most one branch of a `ctx.first` retains an answer, and that answer arrived before any input that the other
branches have retained.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

import msgspec

from cluster.documents.handlers.outbox import MADE_ID
from cluster.documents.meter import METER
from cluster.documents.state.errors import Refused

if TYPE_CHECKING:
    from cluster.documents.handlers.flows.runtime import Flow

_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class FlowBlocked(Refused):
    """A part of a flow has failed, and must succeed first.

    If the code after an await fails, the flow retries that code. Until the retry succeeds, two kinds of command get this
    refusal: those that would cancel the flow, and those that would let another branch of a `ctx.first` win against the failed
    branch.
    """


def refuse_as_blocked(at: str) -> FlowBlocked:
    """Refuse the running command, even if document code catches the error. at: the await whose segment failed."""
    refusal = FlowBlocked(f"the code behind {at} has failed and must succeed first: see `moot space errors`")
    METER.refusal = METER.refusal or refusal
    return refusal


def is_ask(id: str) -> bool:
    """Whether the id of an awaited operation belongs to an ask."""
    return not id.startswith(MADE_ID)


def holds_answer(flow: Flow) -> bool:
    """Whether the retained input of a flow's failed segment includes an answer."""
    came = flow.came
    return any(is_ask(came[at]) and "value" in _members(came[at + 2]) for at in range(0, len(came), 4))


def has_priority(flows: Mapping[str, Flow], id: str) -> bool:
    """Whether a flow's failed segment takes precedence over the input that its ancestors have retained."""
    if holds_answer(flows[id]):
        return True
    while id in flows and not flows[id].results:
        id = flows[id].above
    return id in flows


def holders(flows: Mapping[str, Flow], ids: Iterable[str]) -> list[str]:
    """Return the failed flows that must succeed before the given flows can be cancelled. Other ids are ignored.

    Flows that retain an answer come first. They are followed by failed flows at or below a `ctx.all` that has collected
    results, because those results may be answers.
    """
    found = [(id, bool(flows[id].results)) for id in ids if id in flows]
    for id, collected in found:  # breadth-first: the list grows during iteration
        found += [(below, collected or bool(flows[below].results)) for below in flows[id].waits if below in flows]
    answered = {id: None for id, _ in found if holds_answer(flows[id])}
    return [*answered, *(id for id, collected in found if collected and flows[id].came and id not in answered)]


def races(flows: Mapping[str, Flow], id: str, cause: str) -> Iterator[tuple[Flow, list[str]]]:
    """Yield each `ctx.first` that `cause` could decide, with its other branches. id: the flow that awaits `cause`."""
    while id in flows:
        flow = flows[id]
        if flow.how == "first":
            yield flow, [each for each in flow.waits if each != cause]
        id, cause = flow.above, id


def rivals(flows: Mapping[str, Flow], id: str, cause: str) -> list[str]:
    """Return the flows that retain an answer and would be cancelled if `cause` won its races."""
    return holders(flows, [each for _, others in races(flows, id, cause) for each in others])
