"""Tests for the commands that deploy, fund, configure, name and delete spaces, and for the limits of the system document."""

from __future__ import annotations

import random

import msgspec
import pytest

from cluster.documents.runtime import Code, Invocation
from cluster.errors import (
    InvalidArguments,
    InvalidBundle,
    InvalidName,
    InvalidPayload,
    InvalidRequest,
    InvalidSplit,
    StorageDamaged,
    UnknownRoute,
)
from cluster.foundation.access import AccessChange, on_behalf_of
from cluster.shard.model.code.deployments import Plan
from cluster.shard.model.usage import Payment
from cluster.shard.system import balances, deletions, hosts, settings, spaces
from cluster.shard.system import program as system
from cluster.shard.system.program import OPERATOR, SYSTEM_CODE, SystemProgram
from tests.node.core.tally import BUNDLE, TallyLoader
from tests.seeds import seeds
from tests.shard.system.access_cluster import SYSTEM, Cluster
from tests.shard.system.node_commands import MAP, place
from tests.shard.system.system_commands import code, fresh


def with_spaces(names="ab", *, secure=True, protocol=7):
    cluster = Cluster(secure=secure)
    for name in names:
        assert cluster.run("deploy", space=name, bundle=code(BUNDLE)).code is Code.OK
    if protocol:
        cluster.run("require", protocol=protocol)
    return cluster


def run(cluster, channel, **fields):
    """Return the name of a command's refusal, or whether it changed the metadata. Checks the version and the response."""
    before, outcome = cluster.instance.metadata, cluster.run(channel, on_behalf_of("n1@node"), **fields)
    after, answer = cluster.instance.metadata, msgspec.json.decode(outcome.answer)
    changed = after != before
    assert after.version == before.version + changed
    if outcome.code is not Code.OK:
        assert not changed
        return answer["name"]
    assert (answer["version"], answer.get("changed", changed)) == (after.version, changed)
    return changed


@pytest.mark.parametrize("secure", [True, False])
@pytest.mark.parametrize("seed", seeds(range(3)))
def test_the_commands_for_one_space_never_affect_another(seed, secure) -> None:
    source, names = random.Random(seed), "abcdef"
    cluster, deleted, audited = with_spaces(names, secure=secure), [], 0
    model = {name: {"paid": None, "days": None, "hosts": set()} for name in names}

    for _ in range(120):
        space, channel = source.choice(names), source.choices(["fund", "configure", "hosts", "delete_space"], [9, 9, 9, 1])[0]
        known = model.get(space)
        after = dict(known or {"paid": None, "days": None, "hosts": set()})
        if channel == "fund":
            fields = {"steps": source.randint(1, 9)}
            after["paid"] = (after["paid"] or 0) + fields["steps"]
        elif channel == "configure":
            fields = {"history_days": source.choice([None, 1, 2])}
            after["days"] = fields["history_days"]
        elif channel == "hosts":
            fields = {"hosts": [f"{each}.example" for each in source.sample("uvwxyz", source.randint(0, 2))]}
            fields["adds"] = source.random() < 0.5
            after["hosts"] = {*fields["hosts"], *(after["hosts"] if fields["adds"] else ())}
        else:
            fields, after = {}, None

        if known is None:
            expected = "UnknownSpace" if after else False
        elif after and any(after["hosts"] & other["hosts"] for other in model.values() if other is not known):
            expected = "InvalidRequest"
        else:
            expected, model[space] = after != known, after
            audited += expected and secure and channel != "fund"
            if after is None:
                deleted.append(space)
                del model[space]
        assert run(cluster, channel, space=space, **fields) == expected

        now = cluster.instance.metadata
        assert ([each.name for each in now.spaces], now.deleted_spaces) == (list(model), tuple(deleted))
        assert [(each.space, each.paid) for each in now.balances] == [(n, m["paid"]) for n, m in model.items() if m["paid"]]
        assert [(each.space, each.history_days) for each in now.settings if each.history_days] == [
            (name, each["days"]) for name, each in model.items() if each["days"]
        ]
        assert list(now.hosts) == sorted((host, name) for name, each in model.items() for host in each["hosts"])
        assert [change.by for change in now.access.changes] == ["n1@node"] * audited


def test_a_balance_keeps_its_daily_minimum_and_its_latest_payments() -> None:
    cluster = with_spaces()
    run(cluster, "fund", space="a", daily=5)
    for steps in range(1, balances.PAYMENTS_KEPT_MAX + 1):
        run(cluster, "fund", space="a", steps=steps, reason="invoice")
    (balance,) = cluster.instance.metadata.balances
    assert (balance.daily, balance.limited) == (5, True)
    assert balance.payments == tuple(Payment(1_000, "n1@node", steps, "invoice") for steps in range(1, 21))

    assert run(cluster, "fund", space="a", steps=balances.PAID_MAX - balance.paid, daily=0, limited=False) is True
    assert run(cluster, "fund", space="a", steps=1) == "InvalidRequest"
    assert [(each.daily, each.limited) for each in cluster.instance.metadata.balances] == [(0, False)]


def test_settings_record_what_changed_and_keep_the_latest_records() -> None:
    cluster = with_spaces()
    run(cluster, "configure", space="a", steps_max=1)
    for days in range(settings.CHANGES_KEPT_MAX):
        run(cluster, "configure", space="b", history_days=days, http_origins=["x", "y"])
    run(cluster, "configure", space="b", history_days=None, http_origins=[], page_policy="p", reason="tidy")

    changes = cluster.instance.metadata.settings[1].changes
    assert (len(changes), changes[0].what) == (settings.CHANGES_KEPT_MAX, "history_days = 1")
    assert set(changes[-1].what.split(", ")) == {"history_days as usual", "http_origins = none", "page_policy = p"}
    assert cluster.access.changes[-1] == AccessChange(1_000, "n1@node", f"settings of b: {changes[-1].what}", "tidy")


@pytest.mark.parametrize(
    ("before", "setting", "after"), [(0, "steps_max", 0), (0, "file_bytes_max", 3), (5, "file_bytes_max", 5)]
)
def test_a_newer_setting_raises_the_minimum_protocol_version_and_never_lowers_it(before, setting, after) -> None:
    cluster = with_spaces(protocol=before)
    run(cluster, "configure", space="a", **{setting: 1})
    assert cluster.instance.metadata.protocol == after


@pytest.mark.parametrize(
    ("names", "valid"),
    [
        ([f"h{number}.example" for number in range(hosts.SPACE_HOSTS_MAX)], True),
        ([f"h{number}.example" for number in range(hosts.SPACE_HOSTS_MAX + 1)], False),
        (["a." * 126 + "a"], True),
        (["a." * 126 + "ab"], False),
        (["localhost"], False),
        (["10.0.0.1"], False),
        (["quiz.example:80"], False),
    ],
)
def test_host_names_are_a_few_domain_names(names, valid) -> None:
    cluster = with_spaces()
    assert run(cluster, "hosts", space="a", hosts=names) == (valid or "InvalidRequest")
    assert [names[0] in change.what for change in cluster.access.changes] == [True] * valid


def test_a_deleted_space_loses_its_owners_and_restrictions_and_its_name_is_not_reused(monkeypatch) -> None:
    monkeypatch.setattr(deletions, "DELETED_MAX", 1)
    assert run(with_spaces(protocol=0), "delete_space", space="a") == "InvalidRequest"
    cluster = with_spaces()
    run(cluster, "access", do="add_authority", name="a")
    run(cluster, "access", do="grant", principal="x@a", role=4, authority="a")
    for space in "ab":
        run(cluster, "access", do="grant", principal="x@a", role=3, space=space)
        run(cluster, "access", do="restrict_code", space=space, wasm_only=True)
        run(cluster, "configure", space=space, steps_max=1)

    outcomes = [run(cluster, "delete_space", space=space) for space in "caab"]
    assert outcomes == ["UnknownSpace", True, False, "InvalidRequest"]
    now = cluster.instance.metadata
    assert [str(grant) for grant in now.access.grants] == ["delegate:a", "owner:b"]
    assert (now.wasm_only, [each.space for each in now.settings]) == (("b",), ["b"])
    assert run(cluster, "deploy", space="a", bundle=code(BUNDLE)) == "InvalidRequest"


def deploy(before, name, version, *, rises=False, **fields):
    return spaces.deploy(spaces.Deploy("s", "", version=version, **fields), name, before, "alice", 5, rises=rises)


def test_the_version_of_new_code_never_falls_unless_the_code_was_rolled_back() -> None:
    first = deploy(None, b"A", 2, expected=0)
    for version, rises in ((1, False), (2, True)):
        with pytest.raises(InvalidBundle, match="version=3"):
            deploy(first, b"B", version, rises=rises)
    assert deploy(first, b"B", 2).code_hash == b"B"

    second = deploy(first, b"B", 3, rises=True, expected=1)
    with pytest.raises(InvalidBundle):
        deploy(second, b"A", 2)

    back = spaces.roll_back(spaces.Rollback("s", expected=2), second, "bob", 6)
    assert (back.code_hash, back.all_deployments[-1].returns) == (b"A", False)
    assert deploy(back, b"B", 3, rises=True).code_hash == b"B"
    with pytest.raises(InvalidBundle):
        deploy(back, b"C", 3, rises=True)


def test_a_deployment_can_change_only_the_plan_or_replace_the_timeline() -> None:
    first = deploy(None, b"A", 2)
    staged = deploy(first, b"A", 2, rises=True, plan=spaces.PlanRequest(("k",), "p", 10))
    assert (staged.deployments, staged.all_deployments[-1].plan) == (2, Plan(("k",), "p", 10))

    replaced = deploy(first, b"B", 1, replaces=True)
    assert (replaced.deployments, [each.code_hash for each in replaced.all_deployments]) == (2, [b"B"])


def test_deployments_and_rollbacks_are_a_compare_and_set_on_the_deployment_count() -> None:
    second = deploy(deploy(None, b"A", 1), b"B", 2)
    with pytest.raises(InvalidRequest, match="meanwhile"):
        deploy(second, b"C", 3, expected=1)
    with pytest.raises(InvalidRequest, match="meanwhile"):
        spaces.roll_back(spaces.Rollback("s", expected=1), second, "bob", 6)

    cluster = with_spaces()
    assert [run(cluster, channel, space="a") for channel in ("rollback", "retry")] == ["InvalidRequest", True]
    assert [each.deployments for each in cluster.instance.metadata.spaces] == [2, 1]


def test_a_full_cluster_takes_new_code_only_for_its_existing_spaces(monkeypatch) -> None:
    monkeypatch.setattr(system, "SPACES_MAX", 2)
    cluster = with_spaces("ab")
    assert [run(cluster, "deploy", space=space, bundle=code(BUNDLE)) for space in "ac"] == [False, "ValueError"]


def test_bundles_and_parts_may_have_exactly_their_maximum_size(monkeypatch) -> None:
    monkeypatch.setattr(system, "OLD_BUNDLE_BYTES_MAX", len(BUNDLE))
    monkeypatch.setattr(system, "PART_BYTES_MAX", 2)
    cluster = with_spaces("a")
    assert [run(cluster, "part", space="a", part=code(part)) for part in (b"x", b"xy", b"x")] == [True, True, False]

    for channel, fields in (
        ("deploy", {"bundle": code(BUNDLE + b" ")}),
        ("part", {"part": code(b"xyz")}),
        ("part", {"part": ""}),
    ):
        with pytest.raises((InvalidBundle, InvalidPayload), match="has 1 to"):
            cluster.run(channel, space="a", **fields)


@pytest.mark.parametrize(
    ("channel", "fields", "error"),
    [
        ("split", {"shard": 1, "at": 5}, InvalidSplit),
        ("", {"shard_map": code(MAP.encode()), "nodes": [place("n1"), place("n1")]}, InvalidPayload),
        ("", {"shard_map": code(MAP.encode()), "nodes": [place("N 1")]}, InvalidName),
        ("recover", {"by": "", "reason": "fire", "lost": ["N 1"]}, InvalidName),
    ],
)
def test_requests_are_validated_before_they_are_logged(channel, fields, error) -> None:
    with pytest.raises(error):
        SystemProgram(TallyLoader(), {}, lambda: True).check_sent(channel, msgspec.json.encode(fields))


def test_commands_that_cannot_apply_are_denied_or_refused_without_a_change() -> None:
    program, instance = fresh()
    for channel, payload, expected in (
        ("nonsense", b"{}", Code.DENIED),
        ("split", b'{"shard":1,"at":5}', Code.REFUSED),
        ("place", b'{"shard":1,"configured":5,"replicas":[[1,"n1"]]}', Code.REFUSED),
    ):
        assert instance.run(Invocation(channel, payload, OPERATOR, 5, bytes(32), 1)).code is expected
    assert instance.metadata.version == 0

    with pytest.raises(StorageDamaged):
        program.load(SYSTEM, b"\xc1")


def test_the_system_document_offers_none_of_the_features_of_deployed_code() -> None:
    program, instance = fresh()
    assert (program.code_hash, program.semantics, dict(program.aggregates)) == (SYSTEM_CODE, 0, {})
    assert (program.admits_guests, program.creates_missing, program.has_page) == (False, False, False)
    assert program.lists_to(OPERATOR) == system.GateResult(False)
    assert "deploy" in program.schema()["channels"]
    assert program.upgrade(SYSTEM, b"", program, None)[1].code is Code.DENIED
    assert (instance.knows_claims(OPERATOR, b"", 0), instance.gate_may_differ([]), instance.steps_read()) == (False, False, 0)
    assert [instance.arguments(raw) for raw in (b"", b"{}")] == [b"", b""]

    with pytest.raises(UnknownRoute):
        program.public_file(b"")
    with pytest.raises(InvalidArguments):
        instance.arguments(b'{"page":1}')


def test_a_watch_of_the_system_document_gets_the_whole_view_after_each_change() -> None:
    cluster = with_spaces("")
    projection, size = cluster.instance.projection(OPERATOR).fork(), cluster.instance.size_bytes()
    run(cluster, "deploy", space="a", bundle=code(BUNDLE))

    view = msgspec.json.decode(projection.full())
    assert [space["name"] for space in view["spaces"]] == ["a"]
    assert msgspec.json.decode(projection.advance([])) == [{"op": "replace", "path": "", "value": view}]
    assert cluster.instance.size_bytes() > size


@pytest.mark.parametrize(("first", "others"), [(b"\x93\2" + BUNDLE, ["cd" * 32]), (BUNDLE, [])], ids=["missing", "old format"])
def test_chunked_code_must_be_complete_and_in_a_format_that_supports_chunks(first, others) -> None:
    program = SystemProgram(TallyLoader(), {b"\xab" * 32: first})
    with pytest.raises(InvalidBundle, match="some parts"):
        program.check("deploy_parts", msgspec.json.encode({"space": "a", "parts": ["ab" * 32, *others]}))
