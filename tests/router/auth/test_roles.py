"""Tests for which roles may call each method of AdminService in a secure cluster."""

from __future__ import annotations

import json
import logging
from typing import Any

import grpc
import pytest
from google.protobuf.message_factory import GetMessageClass

from cluster.errors import PermissionDenied, UnknownSpace
from cluster.foundation.access import NO_ACCESS, Access
from cluster.router.auth.roles import NEEDS, RequiredRole, check_role
from cluster.router.grpc.admin import to_dict
from cluster.v1 import admin_pb2
from cluster.v1 import documents_pb2 as wire
from tests.router.secure import ACCESS, bearer, identity, serving_securely
from tests.router.serving import ADMIN, Caller, info_of

METHODS = {method.name: method for method in admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods}
OPERATOR, OBSERVER, OWNER, NOBODY, LOCAL = "olga@staff", "oscar@staff", "owen@staff", "alice@staff", "n1@node"


def request_of(method: str, space: str = "text") -> dict[str, Any]:
    """A request about a document or the code of a space."""
    request = GetMessageClass(METHODS[method].input_type)()
    for field in request.DESCRIPTOR.fields:
        if field.name == "document":
            request.document.CopyFrom(wire.Document(space=space, key="a"))
        elif field.name == "space" and "principal" not in request.DESCRIPTOR.fields_by_name:
            request.space = space
        elif field.name == "source":
            request.source = f"{space}/b"
    return to_dict(request)


def allowed(who: str, method: str, space: str = "text") -> bool:
    try:
        check_role(ACCESS, who, method, request_of(method, space))
    except PermissionDenied:
        return False
    return True


def test_every_method_of_the_proto_file_has_its_role() -> None:
    assert NEEDS.keys() == METHODS.keys()


def test_an_unlisted_method_requires_the_operator_role() -> None:
    with pytest.raises(PermissionDenied, match="role operator"):
        check_role(ACCESS, OBSERVER, "Surprise", {})
    check_role(ACCESS, OPERATOR, "Surprise", {})


@pytest.mark.parametrize("method", METHODS)
def test_roles(method: str) -> None:
    needs = NEEDS[method]
    assert allowed(OPERATOR, method)
    assert allowed(LOCAL, method)
    assert not allowed(NOBODY, method)
    assert allowed(OBSERVER, method) == (
        needs in (RequiredRole.ANY_ROLE, RequiredRole.OBSERVER, RequiredRole.OBSERVER_OR_OWNER)
    )
    assert allowed(OWNER, method) == (needs not in (RequiredRole.OBSERVER, RequiredRole.OPERATOR))
    assert allowed(OWNER, method, "chat") == (needs in (RequiredRole.ANY_ROLE, RequiredRole.ANY_OWNER)), (
        "a space of somebody else"
    )


def test_roles_allow_what_the_manual_says_and_nothing_else() -> None:
    """Written out, so that a mistake in `NEEDS` shows."""
    of_both = {"GetStatus", "ListNodes", "Where", "GetSpace", "GetSpaceSettings"}
    nodes = {"GetCounters", "ExplainNode", "ExplainPlacement"}
    shards = {"ListShards", "GetShardConfiguration", "SurveyReplicas", "ListRecoveries", "ListHalted", "ListDivergences"}
    shards |= {"VerifyReplica"}
    code = {"DeploySpace", "RollbackSpace", "RetryUpgrades", "GetBundle", "ListSpaceErrors", "ConfigureSpace", "GetUsage"}
    documents = {"ReadHistory", "InspectDocument", "RepairDocument", "ThawDocument", "ForkDocument", "EraseDocument"}
    documents |= {"ExportDocuments", "ExportLocalDocuments", "ExportFile", "ImportDocuments", "ImportFile", "RestoreDocument"}
    documents |= {"ListFailures", "ResolveFailure"}
    assert {each for each in METHODS if allowed(OBSERVER, each)} == of_both | nodes | shards | {"ListSpaces", "ListAccess"}
    assert {each for each in METHODS if allowed(OWNER, each)} == of_both | code | documents
    assert {each for each in METHODS if allowed(OWNER, each, "chat")} == {"GetStatus", "ListNodes", "GetBundle"}


def test_a_refusal_names_the_role_and_how_to_get_it() -> None:
    with pytest.raises(PermissionDenied, match=r"role observer .* moot access grant alice@staff observer") as raised:
        check_role(ACCESS, NOBODY, "ListShards", {})
    assert raised.value.details == {"role": "observer"}


def test_observers_see_no_contents() -> None:
    shows = ["ReadHistory", "InspectDocument", "GetBundle", "ListSpaceErrors"]
    assert not any(allowed(OBSERVER, method) for method in shows)


def test_an_owner_needs_both_spaces_of_a_fork() -> None:
    request = request_of("ForkDocument")
    check_role(ACCESS, OWNER, "ForkDocument", request)
    for change in ({"source": "chat/b"}, {"document": {"space": "chat", "key": "a"}}):
        with pytest.raises(PermissionDenied, match="owner:chat"):
            check_role(ACCESS, OWNER, "ForkDocument", request | change)


@pytest.mark.parametrize("method", [name for name, needs in NEEDS.items() if needs is RequiredRole.OWNER])
def test_an_owner_must_name_the_target_of_a_request(method: str) -> None:
    with pytest.raises(PermissionDenied):
        check_role(ACCESS, OWNER, method, {"space": "", "document": None})


# -- at the gateway ------------------------------------------------------------------------------------------------------


async def refused(caller: Caller, who: str, method: str, request: Any) -> Any:
    return await caller.refusal(method, request, service=ADMIN, metadata=bearer(who))


async def test_a_node_without_cluster_metadata_still_requires_roles() -> None:
    """At its first start it has none, and only tokens signed with the secrets of a node count."""
    known = Access(authorities=ACCESS.authorities)
    async with serving_securely(identity=identity(lambda: known), access=lambda: NO_ACCESS) as caller:
        assert (await refused(caller, OPERATOR, "GetStatus", b"")).code() is grpc.StatusCode.PERMISSION_DENIED
        await caller.unary("GetStatus", b"", admin_pb2.GetStatusResponse, service=ADMIN, metadata=bearer(LOCAL))


async def test_a_call_without_the_role_does_not_reach_the_node(caplog: pytest.LogCaptureFixture) -> None:
    """Every call leaves a line in the audit log, whatever became of it."""
    caplog.set_level(logging.INFO, "cluster.audit")
    foreign = admin_pb2.DeploySpaceRequest(space="chat", bundle=b"x")
    async with serving_securely() as caller:
        error = await refused(caller, OWNER, "DeploySpace", foreign)
        assert error.code() is grpc.StatusCode.PERMISSION_DENIED
        assert info_of(error).metadata["role"] == "owner:chat"
        assert caller.backend.admin_calls == []
        own = admin_pb2.DeploySpaceRequest(space="text", bundle=b"x")
        await caller.unary("DeploySpace", own, admin_pb2.DeploySpaceResponse, service=ADMIN, metadata=bearer(OWNER))
        caller.backend.admin_answers["GetSpace"] = UnknownSpace("no space 'text'")
        await refused(caller, OWNER, "GetSpace", admin_pb2.GetSpaceRequest(space="text"))
        await refused(caller, OPERATOR, "Where", admin_pb2.WhereRequest(document=wire.Document(space="Text", key="a")))
        grant = admin_pb2.GrantRoleRequest(principal="bob@staff", role=admin_pb2.ROLE_OWNER, space="text", reason="tired")
        await caller.unary("GrantRole", grant, admin_pb2.GrantRoleResponse, service=ADMIN, metadata=bearer(OPERATOR))
        drain = admin_pb2.ChangeStandingRequest(node_id="n2", standing=admin_pb2.NODE_STANDING_DRAINING, dry_run=True)
        await caller.unary("ChangeStanding", drain, admin_pb2.ChangeStandingResponse, service=ADMIN, metadata=bearer(OPERATOR))
    lines = [json.loads(record.getMessage()) for record in caplog.records if record.name == "cluster.audit"]
    assert all(line["address"] == "127.0.0.1" for line in lines)
    assert [(line["who"], line["method"], line["target"], line["outcome"]) for line in lines] == [
        (OWNER, "DeploySpace", "chat", "PERMISSION_DENIED"),
        (OWNER, "DeploySpace", "text", "ok"),
        (OWNER, "GetSpace", "text", "UNKNOWN_SPACE"),
        (OPERATOR, "Where", "Text/a", "INVALID_NAME"),
        (OPERATOR, "GrantRole", "bob@staff ROLE_OWNER text", "ok"),
        (OPERATOR, "ChangeStanding", "n2 NODE_STANDING_DRAINING dry_run", "ok"),
    ]
