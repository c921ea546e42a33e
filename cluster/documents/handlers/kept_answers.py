"""Finds the flows that hold a kept answer, and the flows that compete with them in a `ctx.first`.

If the part behind an answer fails, the flow keeps the answer and the sender is told that it counts. So nothing may cancel that
flow before the part has succeeded. flows.py enforces this from format 4 on.

Invariant: of the competing branches of one `ctx.first`, at most one holds an answer, and it arrived before anything that the
others have kept.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

import msgspec

from cluster.documents.handlers.outbox import MADE_ID
from cluster.documents.meter import METER
from cluster.documents.state.errors import Refused

if TYPE_CHECKING:
    from cluster.documents.handlers.flows import Flow

_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class FlowBlocked(Refused):
    """A part of a flow has failed, and must succeed first."""


def blocked(at: str) -> FlowBlocked:
    """Refuse the running command, even if the author's code catches the error. at: the step of the flow that has failed."""
    refusal = FlowBlocked(f"the code behind {at} has failed and must succeed first: see `moot space errors`")
    METER.refusal = METER.refusal or refusal
    return refusal


def is_ask(id: str) -> bool:
    """Whether the id of something that a flow waits for is that of an ask."""
    return not id.startswith(MADE_ID)


def holds_answer(flow: Flow) -> bool:
    """Whether the part of a flow that has failed has an answer as its input."""
    came = flow.came
    return any(is_ask(came[at]) and "value" in _members(came[at + 2]) for at in range(0, len(came), 4))


def has_priority(flows: Mapping[str, Flow], id: str) -> bool:
    """Whether the failed part of a flow goes before what the flows above it have kept."""
    if holds_answer(flows[id]):
        return True
    while id in flows and not flows[id].results:
        id = flows[id].above
    return id in flows


def holders(flows: Mapping[str, Flow], ids: Iterable[str]) -> list[str]:
    """The failed flows that must succeed before these flows are cancelled. Ids of other things are ignored.

    First those that hold an answer. Then those on which a `ctx.all` depends that has collected results, which may be answers.
    """
    found = [(id, bool(flows[id].results)) for id in ids if id in flows]
    for id, collected in found:  # it grows meanwhile
        found += [(below, collected or bool(flows[below].results)) for below in flows[id].waits if below in flows]
    answered = {id: None for id, _ in found if holds_answer(flows[id])}
    return [*answered, *(id for id, collected in found if collected and flows[id].came and id not in answered)]


def races(flows: Mapping[str, Flow], id: str, cause: str) -> Iterator[tuple[Flow, list[str]]]:
    """Each `ctx.first` that something may decide, with its other branches. id: the flow that waits for `cause`."""
    while id in flows:
        flow = flows[id]
        if flow.how == "first":
            yield flow, [each for each in flow.waits if each != cause]
        id, cause = flow.above, id


def rivals(flows: Mapping[str, Flow], id: str, cause: str) -> list[str]:
    """The flows that hold an answer, and that would be cancelled if `cause` won its races."""
    return holders(flows, [each for _, others in races(flows, id, cause) for each in others])
