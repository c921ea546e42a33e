"""Tests for authentication by token: why credentials are rejected, which tokens are issued, and when streams end."""

from __future__ import annotations

import json
import logging
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.errors import Overloaded, Unauthenticated
from cluster.foundation.access import REVOKED_AHEAD_S, Authority, Issuer, Revocation
from cluster.foundation.guests import guest_of
from cluster.foundation.security.issuers import IssuerTokenVerifier
from cluster.foundation.security.key_sets import read_key_set
from cluster.foundation.security.tokens import LEEWAY_S, TokenVerifier
from cluster.router.auth import audit, guest_admission
from cluster.router.auth.claims import NAMED_CLAIMS_MS, write_claims
from cluster.router.auth.guest_admission import GuestAdmission
from cluster.router.auth.identity import Caller
from cluster.router.auth.stream_token import AHEAD_MS, StreamToken
from cluster.router.auth.token_identity import PAGE_TOKEN_S, VISIT_S, TokenIdentity
from cluster.router.calls import end
from tests.foundation.security.providers import supabase
from tests.foundation.security.signing_keys import Keys
from tests.router.auth.guest_token import TOKEN
from tests.router.scripted import PEER, Call, advance, attempt, expect_after, read_audit_log
from tests.router.secure import ACCESS, CLUSTER, SIGNER, TOKEN_KEY

NOW_S, ANN, GUEST = 1_800_000_000, "ann@staff", guest_of(TOKEN)
PUBLIC = (*ACCESS.authorities, Authority("acme", "", 0), Authority("public", "", 0, anonymous=("text", "wiki")))
OPEN_TO_GUESTS = SimpleNamespace(admits=lambda space: space == "text", any_admits=lambda: True)


class Node:
    def __init__(self, **access):
        self.access = replace(ACCESS, **{"authorities": PUBLIC} | access)
        self.verifier = TokenVerifier([TOKEN_KEY.public_key()], CLUSTER)
        self.identity = TokenIdentity(self.verifier, lambda: self.access, lambda: NOW_S, signer=SIGNER, removed=lambda: ["old"])
        self.identity.guests = GuestAdmission(OPEN_TO_GUESTS, 10)

    def judge(self, *metadata):
        """Return the principal, or the cause of the rejection."""
        try:
            return self.identity.authenticate(PEER, metadata).principal
        except Unauthenticated as error:
            return error.details["cause"]

    def describe(self, token):
        proven = self.verifier.verify(token, "", NOW_S)
        return str(proven.principal), proven.issued_s - NOW_S, proven.expires_s - NOW_S, set(proven.spaces)


def sign(who=ANN, life_s=60, issued_s=NOW_S, spaces=()):
    return SIGNER.create(who, life_s, issued_s, spaces)


def present(token):
    return "authorization", f"Bearer {token}"


def test_a_rejection_names_its_cause():
    node, ann, user = Node(), present(sign()), ("moot-principal", "bob@acme")
    cases = [
        ([ann], ANN),
        ([present(TOKEN)], GUEST),
        ([], "missing"),
        ([ann, ann], "several"),
        ([("authorization", ""), ann], "several"),
        ([ann, user, user], "several"),
        ([user], "header"),
        ([ann, user], "header"),
        ([present(TOKEN), user], "header"),
        ([("authorization", f"Basic {sign()}")], "malformed"),
        ([ann, ("moot-principal", GUEST)], "authority"),
        ([present(sign(GUEST))], "authority"),
        ([present(sign("ann@unknown"))], "authority"),
        ([present(sign("ann@old"))], "revoked"),
    ]
    assert [node.judge(*metadata) for metadata, _ in cases] == [verdict for _, verdict in cases]


def test_a_revocation_covers_the_tokens_issued_up_to_its_time():
    node = Node(revocations=(Revocation(ANN, NOW_S), Revocation(GUEST, 1)))
    verdicts = [node.judge(present(sign(issued_s=NOW_S + at))) for at in (-REVOKED_AHEAD_S, 1 - REVOKED_AHEAD_S, 0, 1)]

    assert verdicts == ["revoked", "revoked_lately", "revoked_lately", ANN]
    assert node.judge(present(TOKEN)) == "revoked"
    assert node.judge(present(sign("bob@staff", NOW_S + 60, 1))) == "bob@staff"


def test_anonymous_tokens_are_for_the_open_spaces_and_postdate_a_revocation():
    node, closed = Node(revocations=(Revocation("anyone@public", NOW_S + 1),)), Node(authorities=ACCESS.authorities).identity
    ((_, visitor),) = proof = node.identity.visitor_proof()

    assert node.describe(visitor.split()[1]) == ("anyone@public", 2, 2 + VISIT_S, {"text", "wiki"})
    assert node.describe(node.identity.page_token(PEER, [], "text")) == ("anyone@public", 2, 2 + PAGE_TOKEN_S, {"text"})
    assert attempt(node.identity.page_token, PEER, [], "other") == "UNAUTHENTICATED"
    assert (closed.visitor_proof(), closed.anyone_in("text", PEER)) == ([], "")
    for metadata, verdict in ((proof, "UNAUTHENTICATED"), ([present(TOKEN)], "UNAUTHENTICATED"), ([present(sign())], None)):
        assert attempt(node.identity.check_account, PEER, metadata) == verdict


async def test_a_stream_ends_once_when_its_newest_token_expires():
    identity, lost = Node().identity, []
    await advance()
    stream = StreamToken(identity, PEER, [present(sign(life_s=10))], lost.append)
    StreamToken(identity, PEER, [present(sign(life_s=10))], lost.append).close()
    stream.renew(sign(life_s=60))
    stream.renew(sign(issued_s=NOW_S + 9000))  # not valid yet, so the previous one stays in use
    assert attempt(stream.renew, "garbage") == "UNAUTHENTICATED"

    expiries = [stream.expires_ms(NOW_S * 1000 + ahead) - NOW_S * 1000 for ahead in (AHEAD_MS, AHEAD_MS + 1)]
    assert expiries == [60_000, 60_001 + AHEAD_MS]
    await expect_after((60 + LEEWAY_S) * 1000, lambda: lost)
    assert ([each.reason for each in lost], identity.streams) == (["TOKEN_EXPIRED"], set())


async def test_a_change_of_access_or_keys_ends_only_the_streams_that_it_invalidates():
    node, lost = Node(), {}
    for name, token in {"ann": sign(), "bob": sign("bob@staff"), "guest": TOKEN}.items():
        StreamToken(node.identity, PEER, [present(token)], lambda why, name=name: lost.update({name: why.details["cause"]}))

    node.access = replace(node.access, revocations=(Revocation(ANN, NOW_S + 100),))
    node.identity.learn()
    await advance()
    assert lost == {"ann": "revoked"}

    node.verifier.replace_keys([])
    node.identity.revalidate_streams()
    assert lost == {"ann": "revoked", "bob": "signature"}


async def test_claims_come_from_the_token_or_else_from_a_trusted_caller():
    identity, named = Node().identity, b'{"email": "ann@acme.example", "groups": ["a"]}'
    ann, visitor = (StreamToken(identity, PEER, proof, print) for proof in ([present(sign())], identity.visitor_proof()))

    claims = json.loads(write_claims(b"", ANN, ann.claims, 5))
    assert list(claims.values()) == ["", (NOW_S + 60) * 1000, [], NOW_S * 1000]
    assert list(json.loads(write_claims(named, ANN, None, 5)).values()) == ["ann@acme.example", 5 + NAMED_CLAIMS_MS, ["a"], 5]
    assert attempt(write_claims, named, ANN, ann.claims, 5) == attempt(write_claims, b"[]", ANN, None, 5) == "INVALID_REQUEST"
    assert attempt(visitor.claims) == attempt(write_claims, b"", GUEST, None, 5) == "PERMISSION_DENIED"


def test_only_a_token_of_the_issuer_has_claims_and_only_while_it_is_trusted():
    provider = supabase("https://login.example")
    issuer = Issuer(url=provider.issuer, audience=provider.audience, keys=read_key_set(json.dumps(provider.key_set)))
    access = replace(ACCESS, authorities=(Authority("acme", "", 0, issuer),))
    verifier = TokenVerifier([TOKEN_KEY.public_key()], CLUSTER, IssuerTokenVerifier(Keys()))
    identity = TokenIdentity(verifier, lambda: access, lambda: NOW_S, signer=SIGNER)
    login = [present(provider.token(NOW_S))]
    caller, own = identity.examine(PEER, login)
    _, of_page = identity.examine(PEER, [present(identity.page_token(PEER, login, "text"))])

    assert json.loads(identity.claims_of(own, caller.principal))["issued_ms"] == NOW_S * 1000
    assert attempt(identity.claims_of, of_page, caller.principal) == "PERMISSION_DENIED"
    access = replace(access, revocations=(Revocation(caller.principal, NOW_S + 100),))
    assert attempt(identity.claims_of, own, caller.principal) == "UNAUTHENTICATED"


def test_a_call_that_ends_for_a_bad_token_is_audited(caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    call = Call()
    end(call, Unauthenticated("the token is forged", cause="signature"), "Read")
    assert call.outcome == "UNAUTHENTICATED"
    assert [(line["address"], line["method"]) for line in read_audit_log(caplog)] == [("127.0.0.1", "Read")]


def test_an_origin_never_widens_the_spaces_of_a_caller():
    caller = Caller(ANN, frozenset("ab"))

    assert caller.from_site("site", frozenset("bc")).spaces == {"b"}
    assert attempt(caller.from_site, "site", frozenset("c")) == "PERMISSION_DENIED"


def test_a_denial_is_logged_with_the_address_of_the_latest_authentication(caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    identity = Node().identity
    ann, guest = (identity.authenticate(PEER, [present(token)]) for token in (sign(spaces=["text"]), TOKEN))
    for caller in (ann, guest):
        assert [attempt(caller.check, space) for space in ("text", "wiki", "")] == [None, *["PERMISSION_DENIED"] * 2]
    audit.log_denial(identity.anyone_in("text", PEER), "use", "wiki")

    line = {"address": "127.0.0.1", "method": "use", "target": "wiki", "outcome": "PERMISSION_DENIED"}
    assert read_audit_log(caplog) == [{"who": who, **line} for who in (ANN, GUEST, "anyone@public")]


def test_the_arrivals_of_a_network_are_replenished_evenly_up_to_one_window(monkeypatch):
    monkeypatch.setattr(guest_admission, "KNOWN_MAX", 2)
    now_s = 0
    admission = GuestAdmission(OPEN_TO_GUESTS, 2, lambda: now_s)
    steps = [(0, "a", None), (0, "b", None), (15, "c", 15_001), (15, "a", None), (30, "c", None), (30, "a", None)]
    steps += [(30, "b", 30_001), (900, "d", None), (900, "e", None), (900, "f", 30_001)]
    for now_s, guest, retry_after_ms in steps:  # noqa: B007 - the clock reads it
        if retry_after_ms is None:
            admission.arrive(guest, "192.0.2.1")
        else:
            with pytest.raises(Overloaded) as raised:
                admission.arrive(guest, "192.0.2.1")
            assert raised.value.retry_after_ms == retry_after_ms


def test_guests_are_rejected_if_no_space_admits_them():
    for spaces in (None, SimpleNamespace(any_admits=lambda: False, admits=lambda space: False)):
        assert attempt(GuestAdmission(spaces).arrive, GUEST, "192.0.2.1") == "UNAUTHENTICATED"
        assert attempt(GuestAdmission(spaces).check, GUEST, "text") == "PERMISSION_DENIED"
