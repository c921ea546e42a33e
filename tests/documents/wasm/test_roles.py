"""Tests the roles of a compiled module, which receives verdicts through `reads`."""

import json

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.new_code import deployable
from cluster.documents.runtime import Code, Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId
from tests.documents.wasm.auctions import ANN, ECHO, NOW_MS, compiled

REQUEST = {"do": "str", "name": "str", "args": "dict[str, str]", "who": "str", "state": "dict[str, bool]"}
MANIFEST = {
    "document": "Ticket",
    "module": "ticket.wasm",
    "gate": "anyone",
    "roles": {"is_agent": {"policy": "orgs.is_agent", "key": "org"}},
    "records": {"Request": REQUEST},
    "fields": {"org": {"type": "str", "default": "acme", "visible": "is_agent"}},
    "views": {"echo": {"result": "Request", "who": True, "reads": ["is_agent"]}},
}


def load(**changes):
    files = (("document.json", json.dumps(MANIFEST | changes).encode()), ("ticket.wasm", compiled(ECHO)))
    return deployable(BundleLoader().load(Bundle("document", files).encode()))


def test_a_view_receives_the_verdict_or_fails():
    program = load()
    ticket = program.new(DocumentId("tickets", "first"))
    assert ticket.run(Invocation("", b"{}", ANN, NOW_MS, bytes(32), 1)).code is Code.OK
    assert list(json.loads(ticket.view(ANN))) == ["-errors"]
    for verdict in (True, False):
        ticket.remote_policies.set_verdict(ANN, "orgs.is_agent/acme", verdict)
        view = json.loads(ticket.view(ANN))
        assert view["echo"]["state"] == {"is_agent": verdict}
        assert ("org" in view) is verdict


def test_a_message_needs_only_the_roles_that_it_reads():
    program = load(messages={"say": {}, "note": {"reads": ["is_agent"]}, "close": {"allow": "is_agent"}}, alarms={"ring": {}})
    for uses in (program.remote_policy_uses, program.remote_policy_needs):
        assert [bool(uses.of_request(name, b"{}")) for name in ("say", "note", "close")] == [False, True, True]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"construct": {"reads": ["is_agent"]}}, "constructor cannot read a role"),
        ({"gate": "self.is_agent(self.org)"}, "cannot be part of a condition"),
        ({"listing": "self.is_agent(who)"}, "cannot be part of a condition"),
        ({"shared_with": {"is_agent": ["notes"]}}, "there is no policy 'is_agent'"),
        ({"policies": {"is_open": "True"}, "shared_with": {"is_open": ["No space"]}}, "shared_with.is_open"),
        ({"alarms": {"ring": {"reads": ["is_agent"]}}}, "role: an alarm .* ring -> is_agent"),
        ({"exports": {"size": {"result": "int", "to": "is_agent"}}}, "role: the to= policy of an export"),
        ({"policies": {"is_staff": "self.is_agent(who)"}, "shared_with": {"is_staff": ["notes"]}}, "role: a policy or gate"),
    ],
)
def test_an_invalid_manifest_is_rejected(changes, reason):
    with pytest.raises(InvalidBundle, match=reason):
        load(**changes)
