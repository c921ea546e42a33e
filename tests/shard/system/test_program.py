"""Tests for the system document of shard 0, and for the cluster metadata that nodes derive from it."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any

import msgspec
import pytest

from cluster.documents.runtime import Code, Invocation, Program
from cluster.errors import ApplyHalted, InvalidBundle, InvalidName, InvalidPayload, RejectedError, UnknownChannel, UnknownSpace
from cluster.ids import NodeId, Principal
from cluster.node.membership.join_server import required_version
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from cluster.shard.map.map import MapState, bootstrap
from cluster.shard.model.cluster_metadata import EVERYTHING_HELD, ClusterMetadata, HeldAlarms
from cluster.shard.model.code import program_cache
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.system import program as system
from cluster.shard.system.chunked_deploy import PART_BYTES_MAX
from cluster.shard.system.program import OPERATOR, SystemProgram, bundle_hash
from tests.node.core.tally import BUNDLE, TallyLoader, TallyProgram
from tests.shard.parts import Parts
from tests.shard.system.system_commands import SYSTEM, code, fresh, run

MAP = bootstrap([NodeId("n1"), NodeId("n2")], 2, 3)


def test_the_metadata_is_a_function_of_the_commands() -> None:
    states = set()
    for _ in range(2):
        program, instance = fresh()
        run(program, instance, "", shard_map=code(MAP.encode()))
        for space in ("b", "a"):
            run(program, instance, "deploy", space=space, bundle=code(BUNDLE))
        run(program, instance, "isolate", shard=1, index=2, offset=3, reason="loops")
        states.add(instance.dump())
        assert program.load(SYSTEM, instance.dump()).dump() == instance.dump()
        assert instance.metadata.version == 4
    assert len(states) == 1


def test_deploying_the_same_code_again_changes_nothing() -> None:
    program, instance = fresh()
    run(program, instance, "deploy", space="a", bundle=code(BUNDLE))
    before = instance.dump()
    assert run(program, instance, "deploy", space="a", bundle=code(BUNDLE)) is Code.OK
    assert instance.dump() == before


def test_large_code_is_committed_after_its_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "PARTS_MAX", 3)
    stored: dict[bytes, bytes] = {}
    program, whole = SystemProgram(TallyLoader(), stored), b"\x93\2" + BUNDLE
    monkeypatch.setattr(TallyLoader, "load", lambda loader, bundle: TallyProgram(bundle, lambda: False))
    instance = program.new(SYSTEM)
    parts = [bundle_hash(whole[:5]).hex(), bundle_hash(whole[5:]).hex()]
    with pytest.raises(InvalidBundle, match="some parts of the code are not here"):
        program.check("deploy_parts", msgspec.json.encode({"space": "a", "parts": parts}))
    for part in (whole[:5], whole[5:], whole[:5]):
        assert run(program, instance, "part", space="a", part=code(part)) is Code.OK
        stored.update(instance.new_bundles)  # type: ignore[arg-type]
        instance.new_bundles.clear()
    assert (instance.metadata.version, instance.metadata.bundle_format) == (2, 2)
    assert [each.hex() for each in instance.metadata.parts] == parts
    assert run(program, instance, "deploy_parts", space="a", parts=parts) is Code.OK
    ((code_hash, listed),) = instance.new_bundles
    assert (instance.metadata.spaces[0].code_hash, listed) == (code_hash, tuple(map(bytes.fromhex, parts)))
    assert program.load(SYSTEM, instance.dump()).metadata == instance.metadata
    assert instance.metadata.parts == ()
    assert run(program, instance, "deploy_parts", space="a", parts=parts) is Code.REFUSED, "not every replica may have them"
    for number in range(5):
        run(program, instance, "part", space="a", part=code(b"%d" % number))
    assert len(instance.metadata.parts) == 3


@pytest.mark.parametrize(
    ("channel", "fields", "error"),
    [
        ("deploy", {"space": "a", "bundle": code(b"not a tally")}, InvalidBundle),
        ("deploy", {"space": "a", "bundle": "!"}, InvalidPayload),
        ("deploy", {"space": "a", "bundle": "é"}, InvalidPayload),
        ("deploy", {"space": "a", "bundle": ""}, InvalidBundle),
        ("deploy", {"space": "A", "bundle": code(BUNDLE)}, InvalidName),
        ("deploy", {"space": "system", "bundle": code(BUNDLE)}, InvalidPayload),
        ("deploy", {"space": "a"}, InvalidPayload),
        ("part", {"space": "a", "part": ""}, InvalidPayload),
        ("part", {"space": "a", "part": "é"}, InvalidPayload),
        ("part", {"space": "a", "part": code(bytes(PART_BYTES_MAX + 1))}, InvalidPayload),
        ("deploy_parts", {"space": "a", "parts": ["../a"]}, InvalidPayload),
        ("isolate", {"shard": 1, "index": -1, "offset": 0, "reason": ""}, InvalidPayload),
        ("isolate", {"shard": 1, "index": 1 << 70, "offset": 0, "reason": ""}, InvalidPayload),
        ("isolate", {"shard": 1, "index": 1, "offset": 0, "reason": "x" * 1001}, InvalidPayload),
        ("", {"shard_map": code(b"garbage")}, InvalidPayload),
        ("", {"shard_map": "é"}, InvalidPayload),
        ("", {"shard_map": code(MAP.encode().replace(b"n1", b"n\xff"))}, InvalidPayload),
        ("", {"shard_map": code(msgspec.msgpack.encode(MapState(1, 1, MAP.shards[1:])))}, InvalidPayload),
        ("", {"shard_map": code(msgspec.msgpack.encode(MapState(1, 1, MAP.shards[:2])))}, InvalidPayload),
        ("release", {"per_second": 0}, InvalidPayload),
        ("place", {"shard": -1, "configured": 5, "replicas": [[1, "n1"]]}, InvalidPayload),
        ("place", {"shard": 1, "configured": 0, "replicas": [[1, "n1"]]}, InvalidPayload),
        ("place", {"shard": 1, "configured": 5, "replicas": []}, InvalidPayload),
        ("place", {"shard": 1, "configured": 5, "replicas": [[0, "n1"]]}, InvalidPayload),
        ("place", {"shard": 1, "configured": 5, "replicas": [[2, "n1"], [1, "n2"]]}, InvalidPayload),
        ("place", {"shard": 1, "configured": 5, "replicas": [[1, "n1"], [2, "n1"]]}, InvalidPayload),
        ("place", {"shard": 1, "configured": 5, "replicas": [[1, "N 1"]]}, InvalidName),
        ("nothing", {}, UnknownChannel),
    ],
)
def test_a_request_that_could_not_be_applied_is_refused_before_the_log(
    channel: str, fields: dict[str, object], error: type[RejectedError]
) -> None:
    program, _ = fresh()
    with pytest.raises(error):
        program.check(channel, msgspec.json.encode(fields))


def test_a_request_that_is_not_utf_8_is_refused() -> None:
    program, _ = fresh()
    with pytest.raises(InvalidPayload):
        program.check("retry", '{"space":"café"}'.encode("latin-1"))


def test_the_map_follows_a_shard_and_takes_only_what_is_newer() -> None:
    """Reports of leaders can be late or repeated. An older one must not undo a newer one."""
    program, instance = fresh()
    assert run(program, instance, "place", shard=1, configured=9, replicas=[[9, "n3"]]) is Code.REFUSED, "there is no map yet"
    run(program, instance, "", shard_map=code(MAP.encode()))
    assert run(program, instance, "place", shard=3, configured=9, replicas=[[9, "n3"]]) is Code.REFUSED, "nor such a shard"
    run(program, instance, "place", shard=1, configured=9, replicas=[[3, "n1"], [9, "n3"]])
    moved = instance.dump()
    assert instance.metadata.shard_map is not None
    shard = instance.metadata.shard_map.shards[1]
    assert (instance.metadata.version, instance.metadata.shard_map.version, shard.epoch, shard.configured) == (2, 2, 2, 9)
    assert [(place.replica, place.node) for place in shard.replicas] == [(3, "n1"), (9, "n3")]
    for late in (9, 4):
        assert run(program, instance, "place", shard=1, configured=late, replicas=[[3, "n1"], [4, "n2"]]) is Code.OK
        assert instance.dump() == moved
    run(program, instance, "place", shard=0, configured=7, replicas=[[1, "n1"], [10, "n2"]])
    assert [place.replica for place in instance.metadata.shard_map.shards[0].replicas] == [1, 10], "the system shard's too"


def test_only_the_cluster_itself_changes_the_metadata() -> None:
    program, instance = fresh()
    before = instance.dump()
    assert run(program, instance, "deploy", Principal("operator", "acme"), space="a", bundle=code(BUNDLE)) is Code.DENIED
    assert instance.dump() == before
    assert not instance.admits(Principal("alice", "acme"))


def test_alarms_are_released_where_a_restore_holds_them() -> None:
    program, instance = fresh()
    assert run(program, instance, "release", per_second=5) is Code.REFUSED
    unused = len(msgspec.msgpack.decode(instance.dump()))
    instance.metadata = ClusterMetadata(7, held_alarms=EVERYTHING_HELD)
    assert instance.metadata.upgraded, "older releases would let them ring"
    assert len(msgspec.msgpack.decode(instance.dump())) == unused + 3
    for per_second in (5, 9):
        assert run(program, instance, "release", per_second=per_second) is Code.OK
        assert instance.metadata.held_alarms == HeldAlarms(5, per_second)
    assert program.load(SYSTEM, instance.dump()).metadata == instance.metadata


def test_isolated_commands_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "ISOLATED_MAX", 1)
    program, instance = fresh()
    place = {"shard": 1, "index": 2, "offset": 3, "reason": ""}
    assert run(program, instance, "isolate", OPERATOR, **place) is Code.OK
    assert run(program, instance, "isolate", OPERATOR, **place) is Code.REFUSED


def test_only_newer_metadata_replaces_what_a_node_knows() -> None:
    parts = Parts()
    older = ClusterMetadata(1, None, (Space("other", b"x" * 32, 1, "", 0),))
    assert not parts.metadata.absorb(older)
    assert parts.metadata.absorb(ClusterMetadata(2, None, older.spaces))
    assert parts.metadata.code_for("other", "a") == b"x" * 32
    with pytest.raises(UnknownSpace):
        parts.metadata.code_for("tally", "a")


class CountingLoader(TallyLoader):
    def __init__(self) -> None:
        super().__init__()
        self.loads = 0

    def load(self, bundle: bytes) -> Any:
        self.loads += 1
        if bundle == b"tally old":
            raise InvalidBundle("no longer taken")
        return super().load(bundle)


class Shelf(dict[bytes, bytes]):
    """Bundles by hash."""


def shelved(*bundles: bytes) -> tuple[ProgramCache, CountingLoader, list[bytes]]:
    loader = CountingLoader()
    shelf = Shelf({bundle_hash(bundle): bundle for bundle in bundles})
    builtin: dict[bytes, Program] = {}
    return ProgramCache(shelf, loader, builtin), loader, [bundle_hash(bundle) for bundle in bundles]


@pytest.mark.parametrize(("bound", "value"), [("PROGRAMS_MAX", 2), ("BUNDLES_BYTES_MAX", 2 * len(b"tally 1"))])
def test_the_program_used_least_recently_is_compiled_again(monkeypatch: pytest.MonkeyPatch, bound: str, value: int) -> None:
    monkeypatch.setattr(program_cache, bound, value)
    programs, loader, (first, second, third) = shelved(b"tally 1", b"tally 2", b"tally 3")
    for wanted in (first, second, first, third, second):
        programs.get(wanted)
    assert loader.loads == 3, "nothing is dropped in the middle of a turn"
    programs.get(first)
    programs.get(third)
    programs.drop_unused()
    programs.get(first)
    assert loader.loads == 3
    programs.get(second)
    assert loader.loads == 4


def test_deployed_code_that_this_release_cannot_run_halts_apply() -> None:
    programs, _, (old,) = shelved(b"tally old")
    with pytest.raises(ApplyHalted):
        programs.get(old)


def test_log_version_4_begins_when_protocol_4_is_required() -> None:
    program, instance = fresh()
    run(program, instance, "", shard_map=code(MAP.encode()))
    assert run(program, instance, "require", protocol=4) is Code.OK
    assert (instance.metadata.semantics, required_version(instance.metadata)) == (4, PROTOCOL_VERSION_MIN)
    assert [ClusterMetadata(bundle_format=number).semantics for number in (1, 2, 3, 4)] == [1, 2, 3, 4]
    assert ClusterMetadata(protocol=3).semantics == 3
    with pytest.raises(InvalidPayload):
        run(program, instance, "require", protocol=PROTOCOL_VERSION_MAX + 1)


@pytest.mark.parametrize(("protocol", "at", "kept"), [(4, 500, True), (4, 2000, False), (3, 500, False)])
def test_the_late_report_of_a_split_keeps_a_plan_that_the_shard_may_be_executing(protocol, at, kept) -> None:
    program, instance = fresh()
    run(program, instance, "", shard_map=code(MAP.encode()))
    instance.metadata = msgspec.structs.replace(instance.metadata, protocol=protocol, next_shard=100)
    assert run(program, instance, "split", shard=1, at=at) is Code.OK
    assert run(program, instance, "divided", shard=1, at=1000, child=3, configured=8, replicas=[[1, "n1"]]) is Code.OK
    assert [split.child for split in instance.metadata.shard_map.splits] == [100] * kept


def test_a_split_is_planned_and_then_reported_as_done() -> None:
    program, instance = fresh()
    run(program, instance, "", shard_map=code(MAP.encode()))
    assert run(program, instance, "split", shard=1, at=1000) is Code.OK
    plan = instance.metadata.shard_map
    assert plan is not None
    assert [(split.shard, split.at, split.child) for split in plan.splits] == [(1, 1000, 3)]
    assert run(program, instance, "split", shard=1, at=2000) is Code.REFUSED
    said: dict[str, Any] = {"shard": 1, "at": 1000, "child": 3, "configured": 8, "replicas": [[1, "n1"], [2, "n2"]]}
    assert run(program, instance, "divided", **said) is Code.OK
    version = instance.metadata.version
    assert run(program, instance, "divided", **said) is Code.OK
    assert instance.metadata.version == version
    after = instance.metadata.shard_map
    assert after is not None
    assert [(shard.shard, shard.start) for shard in after.shards[1:3]] == [(1, 0), (3, 1000)]
    assert after.splits == ()


@pytest.mark.parametrize(
    ("channel", "fields", "message"),
    [
        ("split", {"shard": 0, "at": 9}, "the system shard is one document, which can not be divided"),
        ("split", {"shard": 1, "at": 0}, "shard 1 owns 00000000 to ffffffff: it can not be divided at 00000000"),
        ("rollback", {"space": "a"}, "no space 'a' is deployed"),
    ],
)
def test_the_texts_of_refusals_never_change(channel: str, fields: dict[str, object], message: str) -> None:
    """They are part of replicated answers: nodes of two releases must make the same ones."""
    program, instance = fresh()
    run(program, instance, "", shard_map=code(bootstrap([NodeId("n1")], 1, 1).encode()))
    payload = program.check(channel, msgspec.json.encode(fields))
    outcome = instance.run(Invocation(channel, payload, OPERATOR, 5, bytes(32), 2))
    assert (outcome.code, msgspec.json.decode(outcome.answer)["message"]) == (Code.REFUSED, message)


def test_the_system_document_has_no_roles() -> None:
    program, _ = fresh()
    assert not program.has_remote_policies


@pytest.mark.parametrize(("bundle_format", "is_old"), [(1, True), (2, False)])
def test_only_the_first_bundle_format_has_the_old_size_limit_and_needs_a_higher_version(
    bundle_format: int, is_old: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    bundle = bytes([0x93, bundle_format]) + BUNDLE
    monkeypatch.setattr(TallyLoader, "load", lambda loader, bundle: TallyProgram(bundle, lambda: False))
    program, instance = fresh()
    assert run(program, instance, "deploy", space="a", bundle=code(bundle)) is Code.OK
    assert run(program, instance, "deploy", space="a", bundle=code(bundle + b" ")) is (Code.REFUSED if is_old else Code.OK)

    monkeypatch.setattr(system, "OLD_BUNDLE_BYTES_MAX", len(bundle) - 1)
    with pytest.raises(InvalidBundle, match="a bundle has 1 to") if is_old else nullcontext():
        run(program, instance, "deploy", space="b", bundle=code(bundle))
