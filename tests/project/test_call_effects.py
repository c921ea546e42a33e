"""Tests that every mutating admin call has a row that says how it obtains consent, and that the manual shows the rows."""

import re

from google.protobuf.descriptor_pb2 import MethodOptions

from cluster.cli.consent import FLAGS
from cluster.node.admin.call_effects import CALLS, Safeguard
from cluster.node.admin.service import PLANNED
from cluster.router.auth.roles import PLANNED_FIELDS
from cluster.v1 import admin_pb2
from docs.generators import consent

METHODS = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods


def takes_consent(message):
    return any(each.name == "consent" or (each.message_type and takes_consent(each.message_type)) for each in message.fields)


def test_every_mutating_call_has_a_row():
    mutating = {each.name for each in METHODS if each.GetOptions().idempotency_level != MethodOptions.NO_SIDE_EFFECTS}
    assert set(CALLS) == mutating, "say in cluster/node/admin/call_effects.py what the call can lose or open"


def test_the_table_the_node_and_the_protocol_agree_on_the_calls_that_have_a_plan():
    planned = {method for method, row in CALLS.items() if row.safeguard is Safeguard.PLAN}
    assert planned == set(PLANNED)
    by_document = {method for method, row in CALLS.items() if row.safeguard is Safeguard.DOCUMENT_PLAN}
    assert planned | by_document == {each.name for each in METHODS if takes_consent(each.input_type)} - {"GetPlan"}
    fields = admin_pb2.GetPlanRequest.DESCRIPTOR.fields
    assert {each.message_type.name: each.name for each in fields} == {
        f"{each}Request": PLANNED_FIELDS[each] for each in planned
    }


def test_the_manual_shows_the_rows_and_their_commands_exist():
    assert consent.PAGE.read_text(encoding="utf-8") == consent.page(), "run `make pages`"
    reference = consent.PAGE.with_name("cli.md").read_text(encoding="utf-8")
    assert [row.command for row in CALLS.values() if row.command and f"# moot {row.command}\n" not in reference] == []


def test_the_manual_gives_the_flag_of_every_kind():
    rows = re.findall(r"^\| `([a-z]+)` \|.*\| `(--\S+)` \|$", consent.page(), re.MULTILINE)
    assert dict(rows) == FLAGS
