"""Tests that a node executes a call only with consent to its current plan."""

import pytest

from cluster.documents.deploy import bundle
from cluster.errors import ConsentRequired, HandlerRefused, InvalidRequest, PermissionDenied
from cluster.foundation.access import Access, Authority, Grant, Role
from cluster.foundation.session.operations import Kind
from cluster.node.admin.service import PLANNED
from cluster.router.auth.roles import PLANNED_FIELDS, check_role
from cluster.tools.rpc.consent import consenting
from tests.node.admin.full_requests import full_request
from tests.node.admin.simulated_service import Admin

NOTE = """
from datetime import timedelta
from moot import Command, Document, anyone, field, on

class Note(Document, version={version}{options}):
    gate = anyone
    phone: str = field.{audience}("")
    {more}

    @on.construct
    def start(self, ctx: Command) -> None:
        self.phone = {target} = "555"
"""


def code(version, audience="private", more="", options=""):
    declared = more and f"{more}: str = ''"
    source = NOTE.format(version=version, audience=audience, more=declared, target=f"self.{more or 'phone'}", options=options)
    return {"space": "note", "bundle": bundle.from_source(source, name="note").encode()}


def history(days):
    return {"space": "note", "settings": {"history_days": str(days)}}


CALLS = {
    "dropped field": ("DeploySpace", code(4), "fields"),
    "wider audience": ("DeploySpace", code(4, "public", "iban"), "access"),
    "guests": ("DeploySpace", code(4, more="iban", options=", guests=True"), "access"),
    "expiry": ("DeploySpace", code(4, more="iban", options=", delete_after=timedelta(days=1)"), "expiry"),
    "rollback": ("RollbackSpace", {"space": "note"}, "access,fields"),
    "history": ("ConfigureSpace", history(7), "history"),
    "deletion": ("DeleteSpace", {"space": "note"}, "data"),
}
RIVALS = {
    "DeploySpace": ("DeploySpace", code(3, more="iban")),
    "RollbackSpace": ("DeploySpace", code(3, more="iban")),
    "ConfigureSpace": ("ConfigureSpace", history(30)),
}
RACED = ["dropped field", "rollback", "history"]


@pytest.fixture
async def admin():
    made = Admin()
    await made.call("DeploySpace", **code(1, "public"))
    await made.call("DeploySpace", **code(2, more="iban"))
    made.client.result(Kind.CREATE, "a", space="note")
    return made


async def digest_of(admin, method, fields):
    return (await admin.call("GetPlan", **{PLANNED_FIELDS[method]: fields}))["plan"]["digest"]


@pytest.mark.parametrize("name", CALLS)
async def test_only_the_digest_of_the_plan_is_consent(admin, name):
    method, fields, kinds = CALLS[name]
    before = admin.core.metadata.current
    digest = await digest_of(admin, method, fields)
    blanket = {"force": True, "drop_fields": True} if method == "DeploySpace" else {}
    for wrong in ({}, blanket, {"consent": "00"}):
        with pytest.raises(ConsentRequired) as refused:
            await admin.call(method, **fields, **wrong)
        assert refused.value.details == {"digest": digest, "kinds": kinds}
    assert admin.core.metadata.current == before

    await admin.call(method, **fields, consent=digest)
    assert admin.core.metadata.current != before


@pytest.mark.parametrize("name", RACED)
async def test_a_concurrent_change_makes_consent_stale_before_and_after_the_node_has_checked_it(admin, name):
    method, fields, _ = CALLS[name]
    checked = await PLANNED[method](admin.context, full_request(method, **fields))
    rival, change = RIVALS[method]
    await consenting(admin.call, rival, **change)
    before = admin.core.metadata.current

    with pytest.raises(ConsentRequired, match="the plan has changed"):
        await admin.call(method, **fields, consent=checked.plan.digest)
    with pytest.raises((InvalidRequest, HandlerRefused), match=r"concurrently|meanwhile"):
        await checked.run(checked.plan.digest)
    assert admin.core.metadata.current == before


async def test_a_retried_deployment_succeeds_with_its_spent_consent(admin):
    consent = await digest_of(admin, "DeploySpace", code(4))
    assert [(await admin.call("DeploySpace", **code(4), consent=consent))["changed"] for _ in range(2)] == [True, False]


async def test_consent_to_a_small_rollout_does_not_cover_a_larger_one(admin):
    public = code(4, "public", "iban")
    await consenting(admin.call, "DeploySpace", **public, plan={"keys": ["canary"]})
    with pytest.raises(ConsentRequired, match="audience of phone grows"):
        await admin.call("DeploySpace", **public)


async def test_a_longer_life_needs_no_consent_but_its_rollback_does(admin):
    await consenting(admin.call, "DeploySpace", **CALLS["expiry"][1])
    await admin.call("DeploySpace", **code(5, more="iban", options=", delete_after=timedelta(days=30)"))
    with pytest.raises(ConsentRequired, match=r"note are deleted after .* without use, instead of after"):
        await admin.call("RollbackSpace", space="note")


async def test_the_plan_of_a_dry_run_is_that_of_the_real_call(admin):
    assert await digest_of(admin, "DeploySpace", code(4) | {"check_only": True}) == await digest_of(
        admin, "DeploySpace", code(4)
    )


async def test_a_longer_history_needs_no_consent(admin):
    await consenting(admin.call, "ConfigureSpace", **history(7))
    for days in (7, 30, 0, "null"):
        await admin.call("ConfigureSpace", **history(days))


async def test_a_plan_needs_a_call(admin):
    with pytest.raises(InvalidRequest, match="the call to plan"):
        await admin.call("GetPlan")


def test_a_plan_needs_the_role_of_its_call():
    access = Access(authorities=(Authority("staff", "", 0),), grants=(Grant("owen@staff", Role.OWNER, "note"),))
    check_role(access, "owen@staff", "GetPlan", full_request("GetPlan", rollback_space={"space": "note"}))
    for other in ({"rollback_space": {"space": "chat"}}, {"delete_space": {"space": "note"}}, {}):
        with pytest.raises(PermissionDenied):
            check_role(access, "owen@staff", "GetPlan", full_request("GetPlan", **other))
