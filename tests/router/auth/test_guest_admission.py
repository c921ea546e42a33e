"""Tests for the authentication and the limits of guests."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidRequest, Overloaded, PermissionDenied, Unauthenticated
from cluster.foundation.access import Authority, Grant, Revocation, Role
from cluster.foundation.guests import guest_named, guest_of
from cluster.router.auth.guest_admission import GuestAdmission
from cluster.router.auth.identity import InsecureHeader
from cluster.router.limits import Limits
from cluster.router.sessions.codec import adoption_payload
from cluster.router.sessions.fairness import FairBackend
from tests.router.auth.guest_token import TOKEN
from tests.router.secure import ACCESS, bearer, identity
from tests.router.sessions.askers import Asker, Clock

GUEST = "~fbe7e2fad773671a5083121d5ce37355@guest"
PROOF = [("authorization", f"Bearer {TOKEN}")]
PEER = "ipv4:127.0.0.1:1"


class OneSpace:
    def admits(self, space: str) -> bool:
        return space == "party"

    def any_admits(self) -> bool:
        return True


def test_a_token_is_the_same_guest_in_every_cluster_and_release() -> None:
    for each in (identity(), InsecureHeader("127.0.0.1")):
        each.guests = GuestAdmission(OneSpace())
        caller = each.authenticate(PEER, PROOF)
        assert caller.principal == guest_of(TOKEN) == GUEST
        caller.from_site("https://app.example", frozenset(["party"])).check("party")
        with pytest.raises(PermissionDenied, match="does not admit guests"):
            caller.from_site("https://app.example", frozenset(["office"])).check("office")


def test_only_its_token_authenticates_a_guest() -> None:
    access = replace(ACCESS, authorities=(Authority("guest", "", 0),), grants=(Grant("shop@guest", Role.DELEGATE, "guest"),))
    secure = identity(lambda: access)
    secure.guests = GuestAdmission(OneSpace())
    assert secure.authenticate(PEER, bearer("ann@guest")).guests is None
    for proof in (bearer(GUEST), [*bearer("shop@guest"), ("moot-principal", GUEST)], [("authorization", "Bearer guest:1")]):
        with pytest.raises(Unauthenticated):
            secure.authenticate(PEER, proof)
    access = replace(access, revocations=(Revocation(GUEST, 1),))
    with pytest.raises(Unauthenticated, match="revoked"):
        secure.authenticate(PEER, PROOF)


@pytest.mark.parametrize("payload", [f'{{"guest":"{GUEST}"}}', f'{{"token":"{GUEST}"}}', f'"{TOKEN}"', "[" * 999, ""])
def test_an_adoption_requires_the_token(payload: str) -> None:
    with pytest.raises(InvalidRequest) as raised:
        adoption_payload(payload.encode(), "ann@acme")
    assert TOKEN not in raised.value.message


def test_only_new_guests_of_the_same_network_are_rate_limited() -> None:
    clock = Clock()
    guests = GuestAdmission(OneSpace(), 30, clock)
    for number in range(30):
        guests.arrive(guest_named(str(number)), f"2001:db8::{number}")
    with pytest.raises(Overloaded):
        guests.arrive(GUEST, "2001:db8::ffff")
    guests.arrive(guest_named("0"), "2001:db8::1")
    guests.arrive(guest_named("neighbor"), "2001:db8:0:1::1")
    clock.now += 2
    guests.arrive(GUEST, "2001:db8::ffff")


def test_guests_of_one_network_share_the_limits_of_one_principal() -> None:
    guests = GuestAdmission(OneSpace(), 100)
    fair = FairBackend(Mock(), Limits(principal_streams_max=30, principal_operations_per_second=128), Clock(), guests=guests)

    def pupil(name: object, address: str = "192.0.2.1", stream_of: str | None = None) -> Asker:
        guests.arrive(guest_named(str(name)), address)
        return Asker(fair, guest_named(str(name)), stream_of)

    pupils = [pupil(number) for number in range(30)]
    with pytest.raises(Overloaded, match="guest network"):
        pupil("late")
    accepted = [sum(not each.send(1) for _ in range(100)) for each in pupils]
    assert (max(accepted), sum(accepted)) == (33, 129)
    assert pupil("unary", stream_of="").send(1)
    assert not pupil("elsewhere", "192.0.2.2").send(1)
    for each in pupils:
        each.stream.close()
    assert len(fair.streams) == 2
