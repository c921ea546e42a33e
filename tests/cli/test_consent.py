"""Tests that a command consents only to the plan that the user has accepted."""

import pytest

from cluster.cli.consent import FLAGS, Consent, combined
from cluster.errors import ConsentRequired, RejectedError
from cluster.foundation.command_errors import Exit
from cluster.foundation.consent import NO_CHANGE, Effect, EffectKind, read_plan
from cluster.v1 import admin_pb2
from tests.cli.plans import answering, planned
from tests.cli.stub_cluster import StubCluster

BOTH = planned(fields=["documents lose b"], access=["more viewers see c"])
DIGEST = BOTH["plan"]["digest"]


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    stub = StubCluster(monkeypatch, tmp_path)
    stub.answers |= {"GetPlan": BOTH, "RollbackSpace": {"returns": True}}
    return stub


def test_every_kind_has_a_flag():
    assert Consent("").missing_flags(Effect(kind, "") for kind in EffectKind) == sorted(set(FLAGS.values()))


@pytest.mark.parametrize(
    ("options", "answer", "asks", "reason"),
    [
        ("", None, False, "FIELDS_LOST"),
        ("--force", None, False, "FIELDS_LOST"),
        ("--drop-fields", None, False, "CONSENT_REQUIRED"),
        ("--drop-fields --force", None, False, ""),
        ("--drop-fields --force", False, False, ""),
        (f"--consent {DIGEST}", None, False, ""),
        ("--consent 00 --drop-fields --force", True, False, "CONSENT_REQUIRED"),
        ("--keep-fields", True, False, "FIELDS_LOST"),
        ("--drop-fields", False, True, "NOT_AGREED"),
        ("", True, True, ""),
    ],
)
def test_every_effect_is_shown_once_and_needs_consent(cluster, monkeypatch, options, answer, asks, reason):
    questions = answering(monkeypatch, answer)
    done = cluster.moot(f"space rollback chat {options}")
    assert (done.code, len(questions)) == (Exit.REFUSED if reason else Exit.DONE, asks)
    assert reason in done.err
    assert [(done.out + done.err).count(each["text"]) for each in BOTH["plan"]["effects"]] == [1, 1]
    assert [each.consent for each in cluster.asked("RollbackSpace")] == ([] if reason else [DIGEST])


def test_a_refusal_tells_a_script_how_to_consent(cluster):
    error = cluster.moot("space rollback chat --force --json").json["error"]
    assert error["details"] == {"digest": DIGEST, "kinds": "access,fields"}
    assert error["next"].endswith(f"--consent {DIGEST}; to accept any such effects, pass --drop-fields")


def test_flags_do_not_accept_a_plan_that_changes_after_it_was_shown(cluster):
    cluster.answers["RollbackSpace"] = ConsentRequired("the plan has changed", digest="11", kinds="fields")
    assert cluster.moot("space rollback chat --drop-fields --force").code == Exit.REFUSED
    assert len(cluster.asked("RollbackSpace")) == 1


def test_a_node_that_cannot_plan_is_not_asked_to_execute(cluster):
    cluster.answers["GetPlan"] = RejectedError("the server does not implement this call")
    assert (cluster.moot("space rollback chat").code, cluster.asked("RollbackSpace")) == (Exit.REFUSED, [])


def test_the_digest_of_several_plans_depends_on_those_without_effects():
    one, two, three = (read_plan(admin_pb2.OperationPlan(**each["plan"])) for each in (BOTH, planned(2), planned(3)))
    assert combined([NO_CHANGE, one]) == one
    assert combined([one, two]).effects == one.effects
    assert len({one.digest, combined([one, two]).digest, combined([one, three]).digest}) == 3


@pytest.mark.parametrize(
    ("command", "method", "kind", "flag"),
    [
        ("authority add acme --cluster", "AddAuthority", "access", "--force"),
        ("space settings chat --set history_days=1", "ConfigureSpace", "history", "--drop-history"),
    ],
)
def test_a_call_that_turns_out_to_have_effects_needs_consent(cluster, command, method, kind, flag):
    plan = planned(**{kind: ["it hurts"]})
    cluster.answers |= {"GetPlan": plan, "GetSpaceSettings": {}}
    cluster.answers[method] = lambda request: {} if request.consent == plan["plan"]["digest"] else ConsentRequired()
    refused = cluster.moot(command)
    assert (refused.code, "it hurts" in refused.err, flag in refused.err) == (Exit.REFUSED, True, True)
    assert cluster.moot(f"{command} {flag}").code == Exit.DONE
    assert cluster.moot(f"{command} --consent {plan['plan']['digest']}").code == Exit.DONE
