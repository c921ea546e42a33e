"""Tests for the audit log of admin calls in a secure cluster."""

from __future__ import annotations

import logging

import pytest

from cluster.router.auth import audit
from tests.router.scripted import read_audit_log


def test_monitoring_a_cluster_does_not_flood_the_log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    calls = [
        ("GetStatus", "ok"),
        ("GetStatus", "ok"),
        ("GetStatus", "PERMISSION_DENIED"),
        ("DeploySpace", "ok"),
        ("DeploySpace", "ok"),
    ]
    for method, outcome in calls:
        audit.admin_call("wendy@staff", "10.0.0.7", method, {}, outcome)
    audit.admin_call("wendy@staff", "10.0.0.8", "GetStatus", {}, "ok")
    assert len(caplog.records) == 5


def test_a_caller_that_keeps_monitoring_is_logged_every_ten_minutes() -> None:
    looks, caller = audit.RecentEvents(), ("wendy@staff", "10.0.0.7", "GetStatus")
    assert [looks.is_new(caller, now_s) for now_s in (100.0, 101.0, 699.0, 700.0, 701.0)] == [True, False, False, True, False]


def test_callers_are_forgotten_when_there_are_too_many() -> None:
    looks = audit.RecentEvents()
    for number in range(3 * audit.CALLERS_KEPT_MAX):
        assert looks.is_new((f"user{number}@staff", "10.0.0.7", "GetStatus"), 100.0)
    assert len(looks._until_s) <= audit.CALLERS_KEPT_MAX


def test_a_line_names_the_spaces_that_a_token_is_for(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    audit.admin_call("olga@staff", "10.0.0.7", "CreateToken", {"principal": "ann@acme", "spaces": ["chat", "polls"]}, "ok")
    assert '"target": "ann@acme chat,polls"' in caplog.text


def test_denials_do_not_flood_the_log_or_hide_authentication_failures(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    now_s = 1_000.0
    monkeypatch.setattr(audit.time, "monotonic", lambda: now_s)
    for number in range(1_000):
        audit.log_denial("mallory@acme", "Read", f"chat/{number}")
        audit.admin_call("mallory@acme", "10.0.0.7", "DeploySpace", {"space": f"s{number}"}, "PERMISSION_DENIED")
    audit.failed_proof("10.0.0.7", "Read", "expired")
    audit.refused_peer("n3", "10.0.0.9", "UNPROVEN")
    audit.refused_site("10.0.0.9", "https://evil.example")
    assert len(caplog.records) == audit.REFUSALS_PER_SECOND + 3
    now_s += 1
    audit.log_denial("mallory@acme", "Read", "chat/another")
    assert f"{2_000 - audit.REFUSALS_PER_SECOND} more refusals" in caplog.text


def test_the_key_of_an_erased_document_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    audit.admin_call("wendy@staff", "10.0.0.7", "EraseDocument", {"document": {"space": "chat", "key": "ann"}}, "ok")
    assert '"target": "chat"' in caplog.text


def test_a_target_lists_the_fields_that_are_set() -> None:
    request = {"document": {"space": "chat", "key": "a"}, "shard_id": 0, "code_hash": b"\xab", "force": True, "dry_run": False}

    assert audit.target_of(request | {"name": "", "spaces": [], "payload": "secret"}) == "chat/a 0 ab force"
    assert len(audit.target_of({"name": "x" * 999})) == audit.TARGET_CHARACTERS_MAX


def test_failed_authentications_of_all_kinds_share_one_rate_limit(caplog, monkeypatch) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    monkeypatch.setattr(audit.time, "monotonic", lambda: now_s)
    for now_s, rounds in ((1, 5), (2, 6), (3, 1)):  # noqa: B007 - the clock reads it
        for _ in range(rounds):
            audit.failed_proof("here", "Read", "expired")
            audit.refused_to_act_for("shop@acme", "here", "ann@acme")
            audit.refused_peer("n3", "here", "UNPROVEN")
            audit.refused_site("here", "site")

    lines = read_audit_log(caplog)
    assert lines[:4] == [
        {"address": "here", "method": "Read", "outcome": "UNAUTHENTICATED expired"},
        {"who": "shop@acme", "address": "here", "method": "act", "target": "ann@acme", "outcome": "PERMISSION_DENIED"},
        {"address": "here", "method": "Connect", "target": "n3", "outcome": "UNPROVEN"},
        {"address": "here", "method": "HTTP", "target": "site", "outcome": "PERMISSION_DENIED site"},
    ]
    assert lines[4:] == [*lines[:4] * 9, {"outcome": "4 more failed proofs"}, *lines[:4]]


def test_a_denial_is_logged_once_even_if_its_first_occurrence_was_over_the_rate(caplog, monkeypatch) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    monkeypatch.setattr(audit.time, "monotonic", lambda: now_s)
    for now_s in (1, 2, 3):  # noqa: B007 - the clock reads it
        for target in "abcdef":
            audit.log_denial("ann@acme", "Read", target)

    assert [line.get("target", line["outcome"]) for line in read_audit_log(caplog)] == [*"abcde", "1 more refusals", "f"]
