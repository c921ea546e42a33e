"""`moot doc audit`: checks that a viewer could not have learnt a secret.

It changes the content of one command, runs the history again (see what_if.py), and compares what the viewer got at every
position, byte by byte: its view, the events, and the answers to its commands. Data that stays the same cannot depend on the
secret. Views and exports can read private fields; there the author shows data on purpose, so an audit lists them.

The check covers only the given change. It says nothing about other secrets, or about information in the timing.
"""

from __future__ import annotations

import copy
import itertools
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from cluster.decoding import UNDECODABLE
from cluster.documents import canonical_json
from cluster.documents.declaration.channels import Channel
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.http.requests import FORM_MEDIA_TYPE, JSON_MEDIA_TYPE, BadRequest, decoded, encoded
from cluster.documents.runtime import HTTP_CHANNEL, Instance, Outcome, Settings
from cluster.documents.state.differences import diff
from cluster.errors import InvalidRequest
from cluster.ids import Position, Principal
from cluster.replay.file import position_of
from cluster.replay.other_values import FLIPPED, another
from cluster.replay.timeline import states, steps
from cluster.replay.verify import Replay
from cluster.replay.what_if import WhatIf

BY_HAND: Final = ("repair", "thaw", "fork", "erase")
"""Kinds of commands with which operators make or change a document without its code."""
SAYING: Final = ("create", "send", "answer")
"""Kinds of commands that have content of their sender."""
ANSWER: Final = "/-answer"
"""The path, among differences, of the answer to a command of the viewer."""
EVENTS: Final = "/-events"
"""The path of the events that the viewer was sent."""
OUTSIDE: Final = b""
"""The view of a principal that the gate does not admit."""


@dataclass(frozen=True, slots=True)
class Repair:
    """An operator's change in a history."""

    position: Position
    sender: str
    reason: str


@dataclass(slots=True)
class Audit:
    """The result of an audit.

    viewed: how many positions were compared. differing: at how many the viewer saw something else.
    first, seen: the first of them, and the differences there. Answers and events have the paths ANSWER and EVENTS.
    views: views and HTTP pages that can read private fields.
    repairs: changes by operators, which no policy restricts.
    unmatched: how many commands ran in one of both histories only, such as alarms. Whoever watches the document sees from its
    positions that something happened.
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

    @property
    def hidden(self) -> bool:
        """Whether the viewer received exactly the same."""
        return not self.differing


def audit(exported: dict[str, Any], who: Principal, index: int, payload: str | None, epoch: int = 0) -> Audit:
    """Change the content of the command at an index, and compare what `who` saw before and after.

    payload: the new content, a JSON object. Without it every value of the old content is replaced.
    Raises InvalidRequest if there is no such command or its content cannot be changed, and what `timeline.steps` raises.
    """
    wanted = epoch or max((row["position"]["epoch"] for row in exported["commands"]), default=0)
    changed_at = Position(wanted, index)
    place = next((number for number, row in enumerate(exported["commands"]) if position_of(row) == changed_at), None)
    if place is None:
        raise InvalidRequest(f"{exported['document']} has no command {wanted}.{index} in this history")
    row = exported["commands"][place]
    if row["kind"] in BY_HAND:
        raise InvalidRequest(f"command {wanted}.{index} is an operator's repair: name a command that somebody sent")
    if row["kind"] not in SAYING:
        raise InvalidRequest(
            f"command {wanted}.{index} is of kind {row['kind']} and says nothing: name the one that held the secret"
        )
    program = Replay(exported).program(row["code_hash"])
    assert isinstance(program, DocumentProgram), "exports are of authors' documents"
    if row["kind"] == "answer":
        canonical = _other_answer(exported, place, payload, program.settings)
    elif payload is not None:
        canonical = program.check(row["channel"], payload.encode()).decode()
    elif row["channel"] == HTTP_CHANNEL:
        canonical = program.check(row["channel"], _other_request(row["payload"])).decode()
    else:
        canonical = program.check(row["channel"], _other_payload(row["payload"], program.channel(row["channel"]))).decode()
    if canonical == row["payload"]:
        raise InvalidRequest(f"command {wanted}.{index} holds nothing that could be changed: {row['payload']}")
    found = Audit(str(who), changed_at, row["payload"], canonical)
    found.repairs = repairs(exported)
    found.views = [view.name for view in program.declaration.views]
    found.views += [f"GET {route.path}" for route in program.declaration.routes.all if route.method == "GET"]
    changed = copy.copy(exported)
    changed["commands"] = [*exported["commands"]]
    changed["commands"][place] = row | {"payload": canonical}
    _compare(exported, changed, who, found)
    return found


def repairs(exported: dict[str, Any]) -> list[Repair]:
    """All changes by operators in a history."""
    return [Repair(position_of(row), row["sender"], reason_of(row)) for row in exported["commands"] if row["kind"] in BY_HAND]


def reason_of(row: dict[str, Any]) -> str:
    """The reason of an operator's change."""
    order = msgspec.json.decode(row["payload"])
    if row["kind"] == "fork":
        return "{source} at {position[0]}.{position[1]}".format_map(order)
    reason: str = order["reason"]
    return reason


def _compare(exported: dict[str, Any], changed: dict[str, Any], who: Principal, found: Audit) -> None:
    other = WhatIf(changed)
    other.begin()
    times = [row["time_ms"] for row in exported["commands"]]
    for one, row, until_ms in zip(steps(exported), changed["commands"], [*times[1:], 0], strict=True):
        outcome = other.step(row)
        found.viewed += 1
        before, heard = _view(one.instance, who), _heard(one.instance, one.outcome, who)
        own = row["sender"] == str(who) and one.position != found.changed  # whoever sent the secret knows it
        answered = own and (one.outcome.code, one.outcome.answer) != (outcome.code, outcome.answer)
        views, now_heard = [_view(other.live.instance, who)], _heard(other.live.instance, outcome, who)
        for each, rung in other.catch_up(one.instance, row, until_ms):
            views.append(_view(each, who))
            now_heard += _heard(each, rung, who)
        after = next((view for view in views if view != before), before)
        if before != after or heard != now_heard or answered:
            found.differing += 1
            if found.first is None:
                found.first = one.position
                found.seen = diff(_decoded(before), _decoded(after))
                if heard != now_heard:
                    found.seen.append({"op": "replace", "path": EVENTS, "value": now_heard})
                if answered:
                    found.seen.append({"op": "replace", "path": ANSWER, "value": msgspec.json.decode(outcome.answer)})
    found.unmatched = other.absent + other.added


def _view(instance: Instance | None, who: Principal) -> bytes:
    if instance is None or not instance.admits(who):
        return OUTSIDE
    return instance.view(who)


def _heard(instance: Instance | None, outcome: Outcome, who: Principal) -> list[dict[str, Any]]:
    """The events of a command that a viewer was sent, if it watched."""
    if instance is None or not outcome.emitted or not instance.admits(who):
        return []
    events = [event for event in outcome.emitted if event.admits is None or event.admits(who)]
    return [{event.name: msgspec.json.decode(event.body)} for event in events]


def _decoded(view: bytes) -> Any:
    return msgspec.json.decode(view) if view else {}


def _other_payload(payload: str, channel: Channel) -> bytes:
    """Other content of the same shape and types."""
    types = {parameter.name: parameter.type for parameter in channel.parameters}
    given: dict[str, Any] = msgspec.json.decode(payload)
    return msgspec.json.encode({name: another(value, types[name]) for name, value in given.items()})


def _other_answer(exported: dict[str, Any], place: int, payload: str | None, settings: Settings) -> str:
    """Another answer to a question of the document, or the given one: `{"ask": ..., "value": ...}`."""
    before = next(itertools.islice(states(exported), place - ("record" not in exported), None))[1]
    given = canonical_json.decode(exported["commands"][place]["payload"].encode())
    kind = None if before is None or before.pending is None else before.pending.answer_type(given["ask"])
    if payload is not None:
        limits = {"bytes_max": settings.payload_bytes_max, "depth_max": settings.payload_depth_max}
        given = canonical_json.parse(payload.encode(), **limits) | {"ask": given["ask"]}
    elif "value" in given:
        given["value"] = another(given["value"], kind)
    return canonical_json.encode(given).decode()


def _other_request(payload: str) -> bytes:
    """An HTTP request with another query and body, and the same path."""
    request = decoded(payload.encode())
    if request.media_type == FORM_MEDIA_TYPE:
        try:
            body = urlencode(another(request.form())).encode()
        except BadRequest:
            body = request.body
    elif request.media_type == JSON_MEDIA_TYPE:
        try:
            body = msgspec.json.encode(another(msgspec.json.decode(request.body)))
        except UNDECODABLE:
            body = request.body
    else:
        body = request.body.translate(FLIPPED)
    return encoded(replace(request, query=another(request.query), body=body))
