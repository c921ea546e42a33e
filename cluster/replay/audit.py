"""`moot doc audit`: a noninterference check, which verifies that a viewer could not have learned a secret.

The audit changes the payload of one command, replays the history (see what_if.py), and compares, byte for byte, everything that
the viewer received at each position: its view, the events, and the responses to its commands. Data that stays the same cannot
depend on the secret. Views and exports can read private fields and disclose data deliberately, so the audit lists them.

The check covers only the given change. It does not cover other secrets or timing side channels.
"""

from __future__ import annotations

import copy
import itertools
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from cluster.documents import canonical_json
from cluster.documents.declaration.channels import Channel
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.http.bad_request import BadRequest
from cluster.documents.http.multi_dict import MultiDict, grouped, ungrouped
from cluster.documents.http.requests import FORM_MEDIA_TYPE, JSON_MEDIA_TYPE, decode_request, encode_request
from cluster.documents.runtime import HTTP_CHANNEL, Instance, Outcome, Settings
from cluster.documents.state.patches.differences import diff
from cluster.documents.state.values.scalars import FLIPPED
from cluster.errors import InvalidRequest
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.ids import Position, Principal
from cluster.replay.altered_values import another
from cluster.replay.file import epoch_at, position_of
from cluster.replay.roles import AssumedRoles
from cluster.replay.timeline import states, steps
from cluster.replay.verify import Replay
from cluster.replay.what_if import WhatIf

__all__ = ["Audit", "Repair", "audit", "reason_of", "repairs"]

BY_HAND: Final = ("repair", "thaw", "fork", "import", "erase")
"""The command kinds with which operators create or change a document without running its code."""
SAYING: Final = ("create", "send", "answer")
"""The command kinds that carry a payload from their sender."""
ANSWER: Final = "/-answer"
"""The pseudo-path under which a diff reports the response to one of the viewer's commands."""
EVENTS: Final = "/-events"
"""The pseudo-path under which a diff reports the events that the viewer received."""
OUTSIDE: Final = b""
"""The view of a principal that the gate does not admit."""


@dataclass(frozen=True, slots=True)
class Repair:
    """A manual change that an operator made to a document, as recorded in its history."""

    position: Position
    sender: str
    reason: str


@dataclass(slots=True)
class Audit:
    """The result of auditing whether one command's payload leaked to a viewer.

    The audit replays the document's history with that payload changed, and compares what the viewer receives in the two runs.

    viewed: the number of positions compared.
    differing: the number of positions at which the viewer received different data.
    first, seen: the first such position, and the difference that the viewer saw there. A difference in a response or in events
    appears under the path `ANSWER` or `EVENTS`, respectively.
    views: the view methods and HTTP pages, which can read private fields.
    repairs: the changes that operators made to the document. No policy restricts such changes.
    unmatched: the number of commands, such as alarms, that ran in only one of the two runs. A viewer can infer from the
    positions that such a command ran.
    roles: the verdicts that were assumed for the viewer, and those that were missing.
    """

    who: str
    changed: Position
    was: str
    became: str
    viewed: int = 0
    differing: int = 0
    first: Position | None = None
    seen: list[dict[str, Any]] = field(default_factory=list)
    views: list[str] = field(default_factory=list)
    repairs: list[Repair] = field(default_factory=list)
    unmatched: int = 0
    roles: AssumedRoles = field(default_factory=AssumedRoles, compare=False)

    @property
    def hidden(self) -> bool:
        """Whether the viewer received identical data in both histories, and no missing verdict could change that."""
        return not self.differing and not self.roles.unknown


def audit(
    exported: dict[str, Any], who: Principal, index: int, payload: str | None, epoch: int = 0, roles: AssumedRoles | None = None
) -> Audit:
    """Change the payload of the command at an index, and compare what `who` receives with and without the change.

    payload: the new payload, as a JSON object. If it is None, every value of the old payload is replaced.

    Raises InvalidRequest if the command does not exist, its payload cannot be changed, or the changed history needs a verdict
    that was not logged. Propagates errors from `timeline.steps`.
    """
    wanted = epoch or epoch_at(exported, index, max((row["position"]["epoch"] for row in exported["commands"]), default=0))
    changed_at = Position(wanted, index)
    row_index = next((number for number, row in enumerate(exported["commands"]) if position_of(row) == changed_at), None)
    if row_index is None:
        raise InvalidRequest(f"{exported['document']} has no command {wanted}.{index} in this history")

    row = exported["commands"][row_index]
    if row["kind"] in BY_HAND:
        raise InvalidRequest(f"command {wanted}.{index} is an operator's repair: choose a command that a client sent")
    if row["kind"] not in SAYING:
        raise InvalidRequest(
            f"command {wanted}.{index} is of kind {row['kind']} and has no client payload: choose the command in which a "
            "client sent the secret value"
        )

    program = Replay(exported).program(row["code_hash"])
    assert isinstance(program, DocumentProgram), "only user documents are exported"
    if row["kind"] == "answer":
        canonical = _other_answer(exported, row_index, payload, program.settings)
    elif payload is not None:
        canonical = program.check(row["channel"], payload.encode()).decode()
    elif row["channel"] == HTTP_CHANNEL:
        canonical = program.check(row["channel"], _other_request(row["payload"])).decode()
    else:
        canonical = program.check(row["channel"], _other_payload(row["payload"], program.channel(row["channel"]))).decode()
    if canonical == row["payload"]:
        raise InvalidRequest(f"command {wanted}.{index} has no payload values that can be changed: {row['payload']}")

    found = Audit(str(who), changed_at, row["payload"], canonical, roles=roles or AssumedRoles())
    found.repairs = repairs(exported)
    found.views = [view.name for view in program.declaration.views]
    found.views += [f"GET {route.path}" for route in program.declaration.routes.all if route.method == "GET"]

    changed = copy.copy(exported)
    changed["commands"] = [*exported["commands"]]
    changed["commands"][row_index] = row | {"payload": canonical}
    _compare(exported, changed, who, found)
    return found


def repairs(exported: dict[str, Any]) -> list[Repair]:
    """Return all changes that operators made in a history."""
    return [Repair(position_of(row), row["sender"], reason_of(row)) for row in exported["commands"] if row["kind"] in BY_HAND]


def reason_of(row: dict[str, Any]) -> str:
    """Return the reason recorded for an operator's change."""
    order = msgspec.json.decode(row["payload"])
    if row["kind"] == "fork":
        return "{source} at {position[0]}.{position[1]}".format_map(order)
    if row["kind"] == "import":
        return "imported"
    reason: str = order["reason"]
    return reason


def _compare(exported: dict[str, Any], changed: dict[str, Any], who: Principal, found: Audit) -> None:
    other = WhatIf(changed)
    other.begin()
    times = [row["time_ms"] for row in exported["commands"]]

    def view_of(instance: Instance | None) -> bytes:
        if isinstance(instance, DocumentInstance):
            found.roles.apply(instance, who)
        return _view(instance, who)

    for one, row, until_ms in zip(steps(exported), changed["commands"], [*times[1:], 0], strict=True):
        outcome = other.step(row)
        if unlogged := other.traced.missed - one.verdicts.keys():
            raise InvalidRequest(
                f"with the changed payload, command {one.position} needs a verdict that was not logged ({min(unlogged)}): "
                "choose a payload that keeps the key of that document"
            )
        found.viewed += 1

        before = view_of(one.instance)
        events = _visible_events(one.instance, one.outcome, who)
        own = row["sender"] == str(who) and one.position != found.changed  # the sender already knows the secret
        answered = own and (one.outcome.code, one.outcome.answer) != (outcome.code, outcome.answer)
        views = [view_of(other.live.instance)]
        other_events = _visible_events(other.live.instance, outcome, who)
        for each, rung in other.catch_up(one.instance, row, until_ms):
            views.append(view_of(each))
            other_events += _visible_events(each, rung, who)

        after = next((view for view in views if view != before), before)
        if before != after or events != other_events or answered:
            found.differing += 1
            if found.first is None:
                found.first = one.position
                found.seen = diff(_decode_view(before), _decode_view(after))
                if events != other_events:
                    found.seen.append({"op": "replace", "path": EVENTS, "value": other_events})
                if answered:
                    found.seen.append({"op": "replace", "path": ANSWER, "value": msgspec.json.decode(outcome.answer)})

    found.unmatched = other.absent + other.added


def _view(instance: Instance | None, who: Principal) -> bytes:
    if instance is None or not instance.admits(who):
        return OUTSIDE
    return instance.view(who)


def _visible_events(instance: Instance | None, outcome: Outcome, who: Principal) -> list[dict[str, Any]]:
    """Return the events of a command that a viewer would have received while watching."""
    if instance is None or not outcome.emitted or not instance.admits(who):
        return []
    events = [event for event in outcome.emitted if event.admits is None or event.admits(who)]
    return [{event.name: msgspec.json.decode(event.body)} for event in events]


def _decode_view(view: bytes) -> Any:
    return msgspec.json.decode(view) if view else {}


def _other_payload(payload: str, channel: Channel) -> bytes:
    """Return a different payload with the same shape and types."""
    types = {parameter.name: parameter.type for parameter in channel.parameters}
    given: dict[str, Any] = msgspec.json.decode(payload)
    if channel.name == IDENTIFY_CHANNEL:  # with other times, the claims might have expired
        return msgspec.json.encode(given | {name: another(given[name]) for name in ("email", "groups")})
    return msgspec.json.encode({name: another(value, types[name]) for name, value in given.items()})


def _other_answer(exported: dict[str, Any], row_index: int, payload: str | None, settings: Settings) -> str:
    """Return a different answer to an ask, as `{"ask": ..., "value": ...}`. It is taken from `payload` if that is given."""
    before = next(itertools.islice(states(exported), row_index - ("record" not in exported), None))[1]
    given = canonical_json.decode(exported["commands"][row_index]["payload"].encode())
    kind = None if before is None or before.pending is None else before.pending.answer_type(given["ask"])
    if payload is not None:
        other = canonical_json.parse(
            payload.encode(), bytes_max=settings.payload_bytes_max, depth_max=settings.payload_depth_max
        )
        given = other | {"ask": given["ask"]}
    elif "value" in given:
        given["value"] = another(given["value"], kind)
    return canonical_json.encode(given).decode()


def _other_request(payload: str) -> bytes:
    """Return an HTTP request with the same path but a different query and body."""
    request = decode_request(payload.encode())
    if request.media_type == FORM_MEDIA_TYPE:
        try:
            body = urlencode(another(grouped(request.form())), doseq=True).encode()
        except BadRequest:
            body = request.body
    elif request.media_type == JSON_MEDIA_TYPE:
        try:
            body = msgspec.json.encode(another(msgspec.json.decode(request.body)))
        except UNDECODABLE:
            body = request.body
    else:
        body = request.body.translate(FLIPPED)
    query = MultiDict(ungrouped(another(grouped(request.query))))
    return encode_request(replace(request, query=query, body=body))
