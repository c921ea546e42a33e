"""Mutants that reintroduce former privacy leaks or remove safeguards. Each runs against one case of `chaos/privacy/`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from msgspec import json, structs

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.reads import hidden_fields_shown, viewers_share_a_view
from cluster.documents.api import policies
from cluster.documents.api.policies import ResolvedPolicy
from cluster.documents.declaration import aggregates, class_reader
from cluster.documents.deploy import new_code, privacy_check
from cluster.documents.execution import failures, program
from cluster.documents.execution.answers import AnswerRedactor
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.triggers import Trigger
from cluster.documents.handlers import events, refusals
from cluster.documents.handlers.links import DocumentLinks
from cluster.documents.state.journal import ADD, REPLACE
from cluster.documents.state.patches import trace
from cluster.documents.state.patches.patch import pointer
from cluster.documents.state.patches.trace import Trace
from cluster.documents.views.evaluator import Evaluator
from cluster.documents.views.interval import Interval
from cluster.node.core.clients import aggregates as queries
from cluster.router.grpc.typed.translator import Translator
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.model.events import EventBuffer
from cluster.shard.reads import bodies, fanout
from cluster.shard.reads.changes import Feed, PublicFeed
from cluster.shard.reads.reader import Reader
from cluster.shard.reads.viewers import Viewer
from cluster.shard.reads.watched import WatchedDocument

MUTANTS, mutant = collector()


@mutant(
    "viewers who resume together share a patch, although the gate was closed to one of them",
    case="edited text/gate/plain/read/amend and wipe while hidden/restart together",
)
def resumed_viewers_share_a_patch(patch: Patch) -> None:
    def send(self: Any, watched: WatchedDocument, viewer: Viewer, shared: Any, turn: Any, **how: bool) -> None:
        shared.update({structs.replace(step, afresh=True): encoded for step, encoded in shared.items()})
        original(self, watched, viewer, shared, turn, **how)

    original = patch.set(fanout.Fanout, "_send", send)


@mutant("a field keeps the policy that a subclass has overridden", case="field/field policy/overridden/read/hidden write/live")
def overridden_policy_kept(patch: Patch) -> None:
    patch.set(class_reader._ClassReader, "_visibility", lambda reader, spec: spec.visibility)


@mutant(
    "the gate remains the policy that a subclass has overridden", case="field/policy as gate/overridden/read/hidden write/live"
)
def overridden_gate_kept(patch: Patch) -> None:
    def resolved(reader: Any, named: Any, owner: type | None, role: str = "") -> Any:
        return named if role == "gate" else original(reader, named, owner, role)

    original = patch.set(class_reader._ClassReader, "_resolve_policy", resolved)


@mutant("a record keeps the policy that a subclass has overridden", case="list/record policy/overridden/read/hidden write/live")
def overridden_record_policy_kept(patch: Patch) -> None:
    patch.set(privacy_check, "resolve_policy", lambda cls, named, semantics, owner=None, role="": ResolvedPolicy(named))


@mutant("a patch begins with the values that the handlers stored", case="record/field policy/plain/read/copy, then blank/live")
def patch_replays_writes(patch: Patch) -> None:
    def replayed(interval: Interval, name: str, *, edits: bool) -> Any:
        stored = [
            {"op": "replace", "path": pointer(path), "value": kind.plain_to_json(plain)}
            for change in interval.changes
            for operation, path, kind, plain, _ in change.operations
            if path == (name,) and operation in (ADD, REPLACE) and kind is not None
        ]
        whole = interval._root.type_of(name).to_json(interval._root.raw(name))
        return (
            [*stored, {"op": "replace", "path": f"/{name}", "value": whole}]
            if stored
            else original(interval, name, edits=edits)
        )

    original = patch.set(Interval, "patch", replayed)


@mutant("the refusal of a late edit has the whole hidden text", case="text/private field/plain/read/late edit/live")
def stale_edit_tells_the_text(patch: Patch) -> None:
    def redactor(declaration: Any, classes: Any) -> Any:
        return replace(original(declaration, classes), hides_text=False)

    original = patch.set(program, "answer_redactor", redactor)


@mutant("an outsider who answers an ask late gets a text from behind the gate", case="text/gate/plain/read/late edit/live")
def late_answer_tells_the_text(patch: Patch) -> None:
    def refused(program: Any, refusal: Exception, invocation: Any, trigger: Any, passes: Any = None) -> Any:
        return original(program, refusal, invocation, None, passes)

    original = patch.set(failures, "refused_outcome", refused)
    patch.set(AnswerRedactor, "withholds_text", lambda redactor, channel: redactor.hides_text)


@mutant(
    "a class without computed members keeps the results of its policies", case="field/exit policy/plain/http/hidden write/live"
)
def verdict_outlives_the_state(patch: Patch) -> None:
    def invalidate(evaluator: Evaluator, changes: Any) -> None:
        if evaluator.computed:
            original(evaluator, changes)

    original = patch.set(Evaluator, "invalidate", invalidate)


@mutant("presence outlives its document", case="field/field policy/plain/presence/hidden write/created again")
def presence_outlives_its_document(patch: Patch) -> None:
    def carry_over(watched: WatchedDocument, instance: Any, *, continues: bool) -> None:
        original(watched, instance, continues=True)

    original = patch.set(WatchedDocument, "_carry_over", carry_over)


@mutant("any client that increments a hidden tally receives the sum", case="tally/private field/plain/read/addition/live")
def addition_tells_the_sum(patch: Patch) -> None:
    patch.set(class_reader, "is_for_everyone", lambda spec: True)


@mutant("a result names its rows by their private keys", case="private key/private in record/plain/answer/hidden write/live")
def private_keys_name_rows(patch: Patch) -> None:
    patch.set(class_reader._ClassReader, "_table_result", lambda reader, function, kind: kind)


@mutant("a marker inside Annotated is ignored", case="list/private in record/annotated/read/hidden write/live")
def annotated_marker_ignored(patch: Patch) -> None:
    patch.set(privacy_check.PrivacyCheck, "ignored_markers", lambda check: [])


@mutant("the caller of a view chooses `who`", case="field/field policy/plain/view by NewType/hidden write/live")
def caller_chooses_who(patch: Patch) -> None:
    patch.set(class_reader._ClassReader, "_report", lambda reader, code, problem: None)
    patch.set(new_code, "chosen_viewers", lambda declaration: iter([]))


@mutant(
    "a policy receives the event in place of the viewer",
    case="field/field policy/plain/event with swapped parameters/hidden write/live",
)
def event_taken_for_the_viewer(patch: Patch) -> None:
    patch.set(events, "wrong_parameters", lambda policy: None)


@mutant(
    "the policy of an event runs with the document in place of its record",
    case="field/field policy/plain/event with policy of a record/hidden write/live",
)
def event_policy_gets_the_wrong_self(patch: Patch) -> None:
    for module in (events, policies):
        patch.set(module, "wrong_self", lambda policy, cls: None)


@mutant(
    "a viewer gets an event from a time when the gate excluded it",
    case="field/gate/plain/event/write and erase while hidden/one batch",
)
def audience_decided_after_the_batch(patch: Patch) -> None:
    def add(buffer: EventBuffer, live: Any, emitted: Any) -> None:
        original(buffer, live, [structs.replace(emission, audience=None) for emission in emitted])

    original = patch.set(EventBuffer, "add", add)


@mutant(
    "a resumed watch gets a patch although the gate was closed",
    case="dict key/gate/plain/read/write and erase while hidden/guesses a position",
)
def gate_ignored_on_resume(patch: Patch) -> None:
    patch.set(fanout, "gate_may_differ", lambda live, viewer: False)


@mutant(
    "a viewer gets the edits of a time when the field was hidden",
    case="edited text/field policy/plain/read/amend and wipe while hidden/one batch",
)
def edits_of_a_hidden_field_sent(patch: Patch) -> None:
    patch.set(Evaluator, "was_admitted", lambda evaluator, interval, policy=None: True)


@mutant(
    "a viewer gets the edits of a time when the row was hidden",
    case="edited text/row policy/plain/read/amend and wipe while hidden/one batch",
)
def edits_of_a_hidden_row_sent(patch: Patch) -> None:
    def row_patch(table: Trace, path: Any, kind: Any, name: str, row: Any, *, edits: bool) -> Any:
        return original(table, path, kind, name, row, edits=True)

    original = patch.set(Trace, "row_patch", row_patch)


@mutant(
    "a viewer gets text that one command has inserted and deleted",
    case="edited text/field policy/plain/read/amend and wipe at once/live",
)
def uncommitted_edits_sent(patch: Patch) -> None:
    patch.set(trace, "_is_edit", lambda splices: True)


@mutant("a refusal carries the hidden fields of a record", case="record/private in record/plain/refusal/hidden write/live")
def refusal_has_hidden_fields(patch: Patch) -> None:
    patch.set(refusals, "public_part", lambda kind, value, *, viewing=False: value)


@mutant("an aggregate shows the hidden fields of an export", case="record/private in record/plain/aggregate/hidden write/live")
def aggregate_has_hidden_fields(patch: Patch) -> None:
    patch.set(aggregates, "public_part", lambda kind, value, *, viewing=False: value)


@mutant("the policy of a record's field is not evaluated", case="dict/record policy/plain/http/hidden write/live")
def record_policy_not_asked(patch: Patch) -> None:
    hidden_fields_shown(patch)


@mutant("the viewer shares the view of the owner", case="field/field policy/plain/read/write and erase while hidden/live")
def viewer_shares_the_owners_view(patch: Patch) -> None:
    viewers_share_a_view(patch)


@mutant(
    "a viewer who resumes is assumed to have had its present rights",
    case="dict key/field policy/plain/read/write and erase while hidden/guesses a position",
)
def rights_assumed_on_resume(patch: Patch) -> None:
    def add(watched: WatchedDocument, viewer: Viewer) -> None:
        viewer.held = viewer.sight
        original(watched, viewer)

    original = patch.set(WatchedDocument, "add", add)


@mutant(
    "the patch of an upgrade ignores the order of rows",
    checker="patched views",
    case="window/gate/plain/read/refused command/upgrade",
)
def upgrade_ignores_order(patch: Patch) -> None:
    def difference(before: Any, after: Any) -> Any:
        old, new = json.decode(before), json.decode(after)
        rows = new["slot"]["rows"]
        new["slot"]["rows"] = {name: rows[name] for name in old["slot"]["rows"] if name in rows} | rows
        return original(before, json.encode(new))

    original = patch.set(bodies, "_difference", difference)


@mutant("a link keeps the value of a source that it has left", case="field/field policy/plain/read/hidden write/linked again")
def unlinked_value_kept(patch: Patch) -> None:
    patch.set(DocumentLinks, "unlinked_sources", lambda links: [])


@mutant("old code serves a new link", case="field/field policy/plain/export/hidden write/late link")
def new_link_served_by_old_code(patch: Patch) -> None:
    def awaits(reader: Reader, live: Any, stream: Any, operation: Any, unanswered: Any) -> bool:
        return operation.principal != SUBSCRIBER and bool(original(reader, live, stream, operation, unanswered))

    original = patch.set(Reader, "_awaits_upgrade", awaits)


@mutant("a new measure exposes what old code exported", case="field/field policy/plain/aggregate/hidden write/opened aggregate")
def old_export_in_new_measure(patch: Patch) -> None:
    patch.set(aggregates.AggregateDeclaration, "includes", lambda aggregate, outline, index="", feed=False: True)


@mutant("everyone gets the full feed", case="field/field policy/plain/aggregate/hidden write/unlisted key")
def feed_ignores_its_policy(patch: Patch) -> None:
    patch.set(queries.Aggregates, "_needs_public_feed", lambda aggregates, query, aggregate: False)


@mutant(
    "a public feed names documents that no index shows", case="field/field policy/plain/aggregate/hidden write/unlisted key"
)
def public_feed_names_every_document(patch: Patch) -> None:
    patch.set(PublicFeed, "_reports_absence", Feed._reports_absence)


@mutant("typed watches at the same position share a response", case="field/field policy/plain/read/hidden write/live")
def typed_watches_share_a_response(patch: Patch) -> None:
    def change(self: Translator, before: bytes, deltas: Any) -> Any:
        return vars(self).setdefault(f"watch at {deltas[-1].index}", original(self, before, deltas))

    original = patch.set(Translator, "change", change)


@mutant("typed reads at the same position share a response", case="field/field policy/plain/read/hidden write/live")
def typed_reads_share_a_response(patch: Patch) -> None:
    def response(self: Translator, rpc: Any, reply: Any) -> Any:
        return vars(self).setdefault(f"read at {reply.index}", original(self, rpc, reply))

    original = patch.set(Translator, "response", response)


@mutant("a stranger receives the refusal of an identify handler", case="field/gate/plain/identify/hidden write/live")
def refusal_of_claims_returned(patch: Patch) -> None:
    def identify(self: DocumentInstance, channel: Any, invocation: Any) -> Any:
        ungated = Trigger("", lambda: None, undone_by_refusal=True)
        return self.run_channel(channel, invocation, invocation.caller, ungated)

    patch.set(DocumentInstance, "_identify", identify)
