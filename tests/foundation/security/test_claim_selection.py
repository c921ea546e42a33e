"""Tests that only verified addresses and complete lists of groups leave a token."""

import pytest

from cluster.errors import InvalidRequest, TooLarge
from cluster.foundation.access import ClaimSelection
from cluster.foundation.security.claim_selection import select_email, select_groups


def email_of(*conditions, email="Ann@Example.org", **claims):
    return select_email({"email": email, **claims}, ClaimSelection("acme", conditions))


def groups_of(claims, name="groups", patterns=("*",)):
    return select_groups(claims, ClaimSelection("acme", (), name, patterns))


def test_no_claim_passes_by_default():
    assert email_of(email_verified=True) == ""
    assert groups_of({"groups": ["leads"], "hasgroups": True}, "", ()) == []


@pytest.mark.parametrize("value", [False, "false", "False", "0", "", " ", 0, None, [], [True], {"a": True}])
def test_every_condition_must_confirm_the_address(value):
    assert email_of("email_verified", "hd", email_verified="true", hd="example.org") == "ann@example.org"
    assert email_of("email_verified", "hd", email_verified=True, hd=value) == ""
    assert email_of("email_verified", "hd", email_verified=True) == ""


@pytest.mark.parametrize("verdict", ["email_verified", "xms_edov"])
@pytest.mark.parametrize("value", [False, "no", None])
def test_no_selection_passes_an_address_that_the_issuer_doubts(verdict, value):
    assert email_of("hd", hd="example.org", **{verdict: value}) == ""


def test_only_ascii_letters_are_folded():
    others = "".join(map(chr, range(128, 0xD800)))
    assert email_of("ok", ok=True, email=f"K{others}") == f"k{others}"


def test_patterns_match_whole_names():
    claims = {"groups": ["leads", "Leads", "leads\n", "misleads", "leads2", "desk-a", "desk"]}
    assert groups_of(claims, patterns=("leads", "desk-*")) == ["leads", "desk-a"]


@pytest.mark.parametrize(
    ("name", "groups"),
    [("https://a.example/g", ["url"]), ("/https:~1~1a.example~1g", ["url"]), ("/a/0/b", ["one group"]), ("/a/1/b", [])],
)
def test_a_name_is_literal_or_a_pointer(name, groups):
    assert groups_of({"https://a.example/g": ["url"], "a": [{"b": "one group"}]}, name) == groups


@pytest.mark.parametrize("name", ["groups", "/groups"])
@pytest.mark.parametrize("marker", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}, {"groups:src1": {}}])
def test_an_overage_is_an_error_for_its_own_claim(name, marker):
    with pytest.raises(TooLarge):
        groups_of({"groups": ["some"], **marker}, name)
    assert groups_of({"roles": ["leads"], **marker}, "roles") == ["leads"]


def test_the_roles_of_zitadel_are_the_keys_of_an_object():
    assert groups_of({"groups": {"leads": {"2019": "acme.example"}}}) == ["leads"]


@pytest.mark.parametrize("value", [["leads", 7], {"leads": True}, {"leads": {}}, {"leads": {"roles": []}}, False, 0])
def test_a_malformed_list_is_an_error(value):
    with pytest.raises(InvalidRequest):
        groups_of({"groups": value})


@pytest.mark.parametrize("other", [True, {"2019": "acme.example", "2020": 7}])
def test_one_malformed_role_of_zitadel_is_an_error(other):
    with pytest.raises(InvalidRequest):
        groups_of({"groups": {"leads": {"2019": "acme.example"}, "other": other}})
