"""Tests for tokens that are restricted to specific spaces."""

from __future__ import annotations

import time
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from cluster.errors import Unauthenticated
from cluster.foundation.access import Access, Revocation
from cluster.foundation.security.tokens import TokenVerifier
from cluster.router.limits import Limits
from cluster.v1 import admin_pb2
from cluster.v1 import documents_pb2 as wire
from tests.router.http.secure_browser import SecureBrowser
from tests.router.http_serving import MemoryBackend
from tests.router.live_serving import socket
from tests.router.secure import ACCESS, CLUSTER, SIGNER, TOKEN_KEY, TRUSTING, identity, serving_securely
from tests.router.serving import ADMIN, SESSION, Caller, ask, ending_of, info_of, operation
from tests.router.shared_port import SOURCE

CREATE = wire.Create()
OTHER = wire.Document(space="other", key="a")


def limited(who: str = "alice@staff", *spaces: str) -> str:
    return f"Bearer {SIGNER.create(who, 60, int(time.time()), spaces or ('text',))}"


def given(who: str = "alice@staff") -> tuple[tuple[str, str], ...]:
    return (("authorization", limited(who)),)


async def refused(caller: Caller, method: str, request: Any, **options: Any) -> None:
    error = await caller.refusal(method, request, metadata=given("olga@staff"), **options)
    assert error.code() is grpc.StatusCode.PERMISSION_DENIED
    assert info_of(error).metadata["spaces"] == "text"


async def test_single_calls_reach_the_spaces_of_their_token_and_no_others() -> None:
    async with serving_securely() as caller:
        own = wire.CreateRequest(document=wire.Document(space="text", key="a"))
        await caller.unary("Create", own, wire.CreateResponse, metadata=given())
        await refused(caller, "Create", wire.CreateRequest(document=OTHER))
        await refused(caller, "List", wire.ListRequest(space="other"))
        code, info = await ending_of(caller.watch(wire.WatchRequest(document=OTHER), metadata=given()))
        assert (code, info.metadata["spaces"]) == (grpc.StatusCode.PERMISSION_DENIED, "text")
        assert [each.space for each in caller.backend.seen] == ["text"]


async def test_a_limited_token_has_no_admin_rights_whatever_the_roles_of_its_user() -> None:
    async with serving_securely() as caller:
        await refused(caller, "GetStatus", b"", service=ADMIN)
        request = admin_pb2.CreateTokenRequest(principal="olga@staff", duration_ms=60_000)
        await refused(caller, "CreateToken", request, service=ADMIN)
        assert caller.backend.admin_calls == []


async def test_a_session_continues_after_an_operation_outside_its_token_scope() -> None:
    async with serving_securely() as caller:
        call = caller.stream(metadata=given())
        await call.write(wire.SessionRequest(open=wire.Open(session=SESSION)))
        await call.read()
        several = [
            operation(1, "a", 1, "other", create=CREATE),
            operation(2, "a", 0, "other", read=wire.Read()),
            operation(3, "a", 0, "other", watch=wire.Watch()),
            operation(4, "a", 1, create=CREATE),
        ]
        replies = await ask(call, several)
        assert [replies[number].error.reason for number in range(1, 5)] == ["PERMISSION_DENIED"] * 3 + [""]
        run = wire.SendRun(document=OTHER, channel="echo", first_id=5, first_sequence=1, payloads=[b"1"])
        await call.write(wire.SessionRequest(sends=[run]))
        assert (await call.read()).events[0].reply.error.reason == "PERMISSION_DENIED"
        assert [each.space for each in caller.backend.seen] == ["text"]
        call.cancel()


async def test_a_worker_works_for_the_spaces_of_its_token() -> None:
    async with serving_securely() as caller:
        call = caller.stream("Work", metadata=given())
        await call.write(wire.WorkRequest(open=wire.WorkOpen(space="other")))
        code, info = await ending_of(call)
        assert (code, info.metadata["spaces"]) == (grpc.StatusCode.PERMISSION_DENIED, "text")


async def test_a_page_does_not_take_over_the_session_of_a_page_of_another_space() -> None:
    """Both are of the same person, and the second one has learnt the name of the session."""
    first = {"open": {"session": SESSION.hex(), "resumes": True}}
    async with (
        serving_securely(limits=Limits(grace_ms=60_000)) as caller,
        socket(caller.port, first=first | {"metadata": {"authorization": limited()}}, tls=TRUSTING) as page,
    ):
        assert "opened" in await page.message()
        async with socket(
            caller.port, first=first | {"metadata": {"authorization": limited("alice@staff", "other")}}, tls=TRUSTING
        ) as other:
            assert (await other.refusal())["reason"] == "PERMISSION_DENIED"
        page.send({"token": limited("alice@staff", "text", "other").removeprefix("Bearer ")})
        assert (await page.refusal())["details"] == {"cause": "principal"}


async def test_pages_get_a_token_for_their_own_space_that_does_not_outlive_the_given_one() -> None:
    backend = MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@staff")
    async with serving_securely(backend) as caller:
        browser = SecureBrowser(caller.port)
        answer = await browser.get("/pages/a/-token", method="POST", content_length="0")
        assert (answer.status, answer.headers["cache-control"]) == (200, "no-store")
        token = answer.body.decode()
        proven = TokenVerifier([TOKEN_KEY.public_key()], CLUSTER).verify(token, "", time.time())
        assert (str(proven.principal), proven.spaces) == ("alice@staff", {"pages"})
        assert proven.expires_s <= time.time() + 60
        for path, status in (("/pages/a/", 200), ("/other/a/", 403)):
            assert (await browser.get(path, authorization=f"Bearer {token}")).status == status
        more = {"method": "POST", "content_length": "0", "authorization": f"Bearer {token}"}
        assert (await browser.get("/other/a/-token", **more)).status == 403
        browser.who = ""
        for query, status in (("", 401), ("?if-known", 204)):
            assert (await browser.get(f"/pages/a/-token{query}", method="POST", content_length="0")).status == status


def test_a_page_token_is_revoked_with_the_token_it_was_derived_from() -> None:
    """Also by a node that hears of the revocation only after it gave it."""
    known: Access = ACCESS
    began_s = 1_800_000_000
    checking = identity(lambda: known, lambda: began_s + 100)

    def shown(token: str) -> list[tuple[str, str | bytes]]:
        return [("authorization", f"Bearer {token}")]

    page = shown(checking.page_token("", shown(SIGNER.create("alice@staff", 3_600, began_s)), "chat"))
    assert checking.authenticate("", page).spaces == {"chat"}
    known = replace(ACCESS, revocations=(Revocation("alice@staff", began_s + 50),))
    with pytest.raises(Unauthenticated) as refusal:
        checking.authenticate("", page)
    assert refusal.value.details["cause"] == "revoked"
