"""The table of triggers: every way in which a node comes to run author code.

Each trigger lists the command kinds, operation kinds and decorators that it covers. A test fails for any of these that is
neither covered nor listed in `WITHOUT_AUTHOR_CODE`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from chaos.runaways import subjects
from chaos.runaways.bundles import Subject
from chaos.runaways.recipes import Batch, counted, followers, once, pages, pause, per_document, per_user, repeated, upgrade
from cluster.documents.declaration.stateless_gate import GATE_STEPS_MAX
from cluster.documents.handlers.links import KEYS_STEPS_MAX
from cluster.documents.runtime import ADOPT_CHANNEL, HTTP_CHANNEL, WEBHOOK_PATH
from cluster.documents.views.budget import ROW_STEPS_MAX
from cluster.documents.views.exports import EXPORT_STEPS_MAX
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.operations import Kind


@dataclass(frozen=True)
class Trigger:
    """One way to make a node run author code many times.

    recipe: the batches of requests, of which the last causes the runs.
    covers: names such as `command:ALARM`, `operation:SEND` and `on.alarm`, separated by spaces.
    limit: the step limit of one run, if it is fixed and below the budget of a command.
    fits: whether a run uses most of its limit and succeeds, instead of exhausting it.
    delay_ms: how much later than a few seconds the runs may begin.
    secure: whether the code runs only in a secure cluster.
    """

    subject: Subject
    recipe: tuple[Batch, ...]
    covers: str = ""
    limit: int = 0
    fits: bool = False
    delay_ms: int = 0
    secure: bool = False


_ARM: Final = once(Kind.SEND, "arm")
_ARM_ALL: Final = per_document(Kind.SEND, "arm")
_ADD: Final = once(Kind.SEND, "add")
_ADD_ALL: Final = per_document(Kind.SEND, "add")
_RUN_ALL: Final = per_document(Kind.SEND, "run")
_RELAY_ALL: Final = per_document(Kind.SEND, "relay")
_SOURCE: Final = once(Kind.CREATE, key="source")
_WATCH: Final = per_user(Kind.WATCH)
_READ: Final = per_user(Kind.READ)
_FILL: Final = once(Kind.SEND, "fill")
_QUERY: Final = once(Kind.QUERY, "Totals", key="")

_COMMANDS: Final = {
    "messages": Trigger(subjects.HANDLERS, (_ADD, repeated(Kind.SEND, "run")), "command:SEND operation:SEND on.message"),
    "messages-of-users": Trigger(subjects.HANDLERS, (_ADD, per_user(Kind.SEND, "run"))),
    "messages-to-documents": Trigger(subjects.HANDLERS, (_ADD_ALL, per_document(Kind.SEND, "run"))),
    "messages-to-new-documents": Trigger(subjects.HANDLERS, (per_document(Kind.SEND, "run"),)),
    "turning-messages-of-users": Trigger(
        subjects.TURNING, (*[per_user(Kind.SEND, "run")] * 2, _ARM, per_user(Kind.SEND, "run"))
    ),
    "turning-messages-to-documents": Trigger(subjects.TURNING, (_RUN_ALL, _RUN_ALL, _ARM_ALL, pause, _RUN_ALL)),
    "creations": Trigger(subjects.CONSTRUCTOR, (per_document(Kind.CREATE),), "command:CREATE operation:CREATE on.construct"),
    "creations-by-message": Trigger(subjects.CONSTRUCTOR, (_ADD_ALL,)),
    "creations-by-read": Trigger(subjects.CONSTRUCTOR, (per_document(Kind.READ),)),
    "deletions": Trigger(subjects.HANDLERS, (_ADD_ALL, per_document(Kind.DELETE)), "command:DELETE operation:DELETE on.delete"),
    "http-writes": Trigger(subjects.HANDLERS, (_ADD, per_user(Kind.SEND, HTTP_CHANNEL, path="/run")), "on.http"),
    "webhooks": Trigger(subjects.HANDLERS, (_ADD, repeated(Kind.SEND, HTTP_CHANNEL, path=f"{WEBHOOK_PATH}run")), "on.webhook"),
    "adoptions": Trigger(subjects.HANDLERS, (_ADD, per_user(Kind.SEND, ADOPT_CHANNEL)), "on.adopt"),
    "claims": Trigger(subjects.IDENTIFY, (_ADD, per_user(Kind.SEND, IDENTIFY_CHANNEL)), "on.identify"),
    "alarms": Trigger(subjects.ALARMS, (counted("after"),), "command:ALARM on.alarm"),
    "alarms-of-documents": Trigger(subjects.ALARMS, (per_document(Kind.SEND, "after", count=1),)),
    "repeating-alarms": Trigger(subjects.ALARMS, (counted("every"),)),
    "cron-of-documents": Trigger(subjects.ALARMS, (per_document(Kind.SEND, "cron", count=1),), delay_ms=60_000),
    "repeated-failures": Trigger(
        subjects.FAILED_ALARM,
        (per_document(Kind.SEND, "after"), pause, pause, pause, _ARM_ALL, per_document(Kind.REPEAT, position=[1, 3])),
        "command:REPEAT operation:REPEAT",
    ),
    "ask-timeouts": Trigger(subjects.ASKS, (counted("ask", seconds=1),)),
    "answers": Trigger(
        subjects.ASKS, (counted("ask", seconds=3600), repeated(Kind.ANSWER)), "command:ANSWER operation:ANSWER on.answer"
    ),
    "flows": Trigger(subjects.FLOWS, (counted("start"),)),
    "deliveries": Trigger(subjects.SENDS, (counted("repeat"),), "command:DELIVER operation:DELIVER"),
    "deliveries-to-documents": Trigger(subjects.SENDS, (counted("scatter"),)),
    "deliveries-from-documents": Trigger(subjects.SENDS, (per_document(Kind.SEND, "repeat", count=1),)),
    "turning-deliveries": Trigger(subjects.TURNING, (_RELAY_ALL, _RELAY_ALL, pause, _ARM_ALL, _RELAY_ALL)),
    "delivery-results": Trigger(subjects.SENDS, (counted("call"),), "command:SENT"),
    "link-updates": Trigger(
        subjects.LINK_HANDLER, (_SOURCE, _ARM_ALL, once(Kind.SEND, "add", key="source")), "command:LINK on.link"
    ),
    "connects": Trigger(subjects.CONNECT, (_ARM, _WATCH), "command:CONNECT on.connect"),
    "disconnects": Trigger(
        subjects.DISCONNECT, (_ARM, _WATCH, per_user(Kind.UNWATCH)), "command:DISCONNECT operation:UNWATCH on.disconnect"
    ),
    "upgrades-by-query": Trigger(subjects.UPGRADE, (_ARM_ALL, upgrade, _QUERY), "command:UPGRADE on.upgrade"),
    "upgrades-by-message": Trigger(subjects.UPGRADE, (_ARM_ALL, upgrade, _ADD_ALL)),
    "upgrades-by-read": Trigger(subjects.UPGRADE, (_ARM_ALL, upgrade, per_document(Kind.READ))),
    "upgrades-by-watch": Trigger(subjects.UPGRADE, (_ARM_ALL, upgrade, per_document(Kind.WATCH))),
    "upgrades-while-watched": Trigger(subjects.UPGRADE, (_ARM_ALL, per_document(Kind.WATCH), upgrade)),
    "allow-policy": Trigger(subjects.ALLOW_POLICY, (_ARM, per_user(Kind.SEND, "run"))),
    "tally-policy": Trigger(subjects.ALLOW_POLICY, (_ARM, per_user(Kind.ADD, "likes", by=1)), "operation:ADD"),
    "gate-on-messages": Trigger(subjects.GATE, (_ARM, per_user(Kind.SEND, "add"))),
}

_EXPORTS: Final = {
    "export-for-links": Trigger(subjects.LINKED_EXPORT, (_ADD_ALL, followers, _ARM_ALL), "read.export", EXPORT_STEPS_MAX),
    "export-for-aggregates": Trigger(subjects.AGGREGATED_EXPORT, (_ADD_ALL, _QUERY, _ARM_ALL, _QUERY), limit=EXPORT_STEPS_MAX),
    "export-on-creation": Trigger(subjects.AGGREGATED_EXPORT, (_ARM_ALL,), limit=EXPORT_STEPS_MAX),
    "export-for-checkpoints": Trigger(
        subjects.AGGREGATED_EXPORT, (_ADD_ALL, _ARM_ALL), limit=EXPORT_STEPS_MAX, delay_ms=10_000
    ),
    "link-keys": Trigger(subjects.LINK_KEY, (_ARM_ALL,), limit=KEYS_STEPS_MAX),
}

_READS: Final = {
    "view-on-changes": Trigger(subjects.PERSONAL_VIEW, (_WATCH, _ARM), "read.view"),
    "view-on-reads": Trigger(subjects.PERSONAL_VIEW, (_ARM, _READ), "operation:READ"),
    "view-on-watches": Trigger(subjects.PERSONAL_VIEW, (_ARM, _WATCH), "operation:WATCH"),
    "view-on-arguments": Trigger(subjects.VIEW_ARGUMENTS, (_WATCH, pages), "operation:ARGUMENTS"),
    "view-of-documents": Trigger(subjects.SHARED_VIEW, (per_document(Kind.WATCH), _ARM_ALL)),
    "http-reads": Trigger(subjects.HANDLERS, (_ADD, per_user(Kind.READ, HTTP_CHANNEL, path="/run")), "read.http"),
    "gate-on-changes": Trigger(subjects.GATE, (_WATCH, _ARM), "read.gate"),
    "gate-on-reads": Trigger(subjects.GATE, (_ARM, _READ)),
    "gate-on-watches": Trigger(subjects.GATE, (_ARM, _WATCH)),
    "gate-on-uploads": Trigger(subjects.GATE, (_ARM, per_user(Kind.UPLOAD)), "operation:UPLOAD"),
    "field-policy": Trigger(subjects.FIELD_POLICY, (_WATCH, _ARM), "read.policy"),
    "row-policy-on-changes": Trigger(subjects.ROW_POLICY, (_WATCH, _FILL), limit=ROW_STEPS_MAX),
    "row-policy-on-reads": Trigger(subjects.ROW_POLICY, (_FILL, _READ), limit=ROW_STEPS_MAX),
    "record-policy": Trigger(subjects.RECORD_POLICY, (_WATCH, _FILL), limit=ROW_STEPS_MAX),
    "event-policy": Trigger(subjects.EVENT_POLICY, (_WATCH, once(Kind.SEND, "emit")), limit=ROW_STEPS_MAX),
    "presence-policy": Trigger(
        subjects.PRESENCE_POLICY, (once(Kind.WATCH), _WATCH, once(Kind.PRESENT, at=1), _ARM), "operation:PRESENT"
    ),
    "export-policy": Trigger(subjects.EXPORT_POLICY, (_SOURCE, _ARM_ALL)),
    "aggregate-gate": Trigger(
        subjects.STATELESS_GATES, (per_user(Kind.QUERY, "Totals", key=""),), "operation:QUERY", GATE_STEPS_MAX
    ),
    "feed-gate": Trigger(
        subjects.STATELESS_GATES, (per_user(Kind.QUERY, "Changes", key="", after=""),), "read.feed", GATE_STEPS_MAX, secure=True
    ),
    "listing-gate": Trigger(
        subjects.STATELESS_GATES, (per_user(Kind.LIST, key=""),), "operation:LIST read.listing", GATE_STEPS_MAX, secure=True
    ),
}
_SLOW_READS: Final = {f"slow-{name}": replace(trigger, fits=True) for name, trigger in _READS.items()}
"""Views and policies that succeed are not backed off, and run again for every viewer and change."""

_SLOW_COMMANDS: Final = {"slow-turning-messages-of-users": replace(_COMMANDS["turning-messages-of-users"], fits=True)}
"""Messages that succeed are not stopped by an exhausted budget, only by the step limit of their entry."""

TRIGGERS: Final = _COMMANDS | _SLOW_COMMANDS | _EXPORTS | _READS | _SLOW_READS

WITHOUT_AUTHOR_CODE: Final = {
    "command:REPAIR operation:REPAIR": "applies an operator's patch",
    "command:THAW operation:THAW command:HEAL": "installs a replica's checkpoint",
    "command:FORK operation:FORK command:IMPORT operation:IMPORT": "installs a state, without the constructor or the gate",
    "command:SHELVE command:UNSHELVE operation:EXPORT": "copies a stored state",
    "command:ERASE operation:ERASE command:PURGE command:FORGET": "removes data",
    "command:DISMISS operation:DISMISS": "removes the record of a failure",
    "command:RENEW operation:RENEW command:EXPIRE": "expiry has no hook, and bypasses @on.delete",
    "operation:WORK": "leases open asks",
    "read.policy_of": "names a policy, which its own document runs as `read.policy`",
    "operation:CONTROL": "an operator's call",
}
"""The kinds that call no handler, gate or policy. Views and exports follow them as they follow any change."""
