"""The entry points of document code, and whose verdicts each one has (see `cluster.documents.verdicts`).

Invariant: every way in which the runtime calls an author's function is listed here. Deployment derives its rejections from the
table (calls.py), and the privacy matrix must have a case for each row.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from cluster.documents.api.document import spaces_sharing
from cluster.documents.declaration.channels import Channel
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.state import Record

Functions = Callable[[Declaration], Iterable[object]]


class Unattended(NamedTuple):
    """An entry point that has nobody's verdicts.

    mark: the kind of its decorator, if it has one.
    instead: what the author can do.
    functions: returns a class's functions of this kind.
    """

    mark: str
    instead: str
    functions: Functions


class Attended(NamedTuple):
    """An entry point that has the verdicts of one principal: its `sender` or `viewer`, or the `recipient` of an ask."""

    mark: str
    principal: str


def _handlers(channels: Iterable[Channel | None]) -> Iterator[object]:
    return (each.function for each in channels if each is not None)


def _upgrade_hooks(declaration: Declaration) -> Iterator[object]:
    yield from (hook.function for hook in declaration.upgrades.values())
    yield from declaration.record_upgrades.values()


def _record_policies(declaration: Declaration) -> Iterator[object]:
    records = [each for each in declaration.classes.values() if issubclass(each, Record)]
    return (options.visibility for record in records for _, options, _ in record._declared.values())


def _shared_policies(declaration: Declaration) -> list[object]:
    shared = [each for each in declaration.viewer_policies.values() if spaces_sharing(each)]
    if not shared:
        return []
    return [*shared, declaration.gate]


_EARLIER: Final = "check it in the message that leads here, and store the result in a field"
_OWN_STATE: Final = "decide from this document's own fields or links"
_STATELESS: Final = "decide from `who` alone"

RESUMED_FLOW: Final = "a flow that resumes after a pause or a message"
ASKED_POLICY: Final = "a policy or gate that decides for another document or for a scope"
ENTRY_POINTS: Final[dict[str, Attended | Unattended]] = {
    "a constructor": Attended("construct", "sender"),
    "a message handler": Attended("message", "sender"),
    "an allow= policy": Attended("policy", "sender"),
    "the add= policy of a tally": Attended("policy", "sender"),
    "an HTTP handler that writes": Attended("write-http", "sender"),
    "a delete handler": Attended("delete", "sender"),
    "an adopt handler": Attended("adopt", "sender"),
    "an identify handler": Attended("identify", "sender"),
    "a flow that starts": Attended("", "sender"),
    "an answer handler": Attended("answer", "recipient"),
    "a gate": Attended("gate", "viewer"),
    "a connect handler": Attended("connect", "viewer"),
    "an HTTP handler that reads": Attended("read-http", "viewer"),
    "a view with `who`": Attended("view", "viewer"),
    "the policy of a field, row or event": Attended("policy", "viewer"),
    "an alarm": Unattended("alarm", _EARLIER, lambda each: _handlers(each.alarms.values())),
    "the then= handler of ctx.send": Unattended(
        "answer", _EARLIER, lambda each: _handlers(map(each.answers.get, sorted(each.after_sends)))
    ),
    RESUMED_FLOW: Unattended(
        "", "check it before the first await", lambda each: (getattr(each.cls, name) for name in each.flows)
    ),
    "a link handler": Unattended("link", _OWN_STATE, lambda each: _handlers(link.handler for link in each.links)),
    "the key of a link": Unattended("", _OWN_STATE, lambda each: (link.keys for link in each.links)),
    "a disconnect handler": Unattended(
        "disconnect", "check it in @on.connect, and store the result", lambda each: _handlers([each.disconnect])
    ),
    "an upgrade hook": Unattended("upgrade", _OWN_STATE, _upgrade_hooks),
    "a view without `who`": Unattended(
        "view",
        "give the view a first parameter `who: Principal`, and pass that",
        lambda each: (view.function for view in each.views if not view.per_viewer),
    ),
    "an export": Unattended("export", _OWN_STATE, lambda each: (export.function for export in each.exports)),
    "the to= policy of an export": Unattended("policy", _OWN_STATE, lambda each: (export.to for export in each.exports)),
    "a listing policy": Unattended("listing", _STATELESS, lambda each: [each.listing and each.listing.function]),
    "the gate of an aggregate": Unattended(
        "gate",
        "name the other document's policy with scope= and allow=",
        lambda each: (one.gate.function for one in each.aggregates.values()),
    ),
    "the feed policy of an aggregate": Unattended(
        "feed", _STATELESS, lambda each: (one.feed.function for one in each.aggregates.values() if one.feed)
    ),
    "the policy of a record's field": Unattended("policy", "guard the document's field or its rows instead", _record_policies),
    ASKED_POLICY: Unattended("policy", f"name the original policy directly, or {_OWN_STATE}", _shared_policies),
}
