"""Tests that the commands of operators and leaders are accepted exactly within their preconditions, and of their effects."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from typing import Any

import pytest
from msgspec import UNSET, json, msgpack
from msgspec.structs import replace

from cluster import errors
from cluster.documents.canonical_json import INTEGER_MAX
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.repairs import RepairOrder, WholeState
from cluster.documents.handlers.outbox import Delivery
from cluster.documents.runtime import ADDED_CHANNEL, DELIVER_CHANNEL, RESTORE_CHANNEL, Code, Outcome
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, Principal
from cluster.shard.apply import (
    cold_storage,
    deliveries,
    drafts,
    endings,
    forks,
    heals,
    imports,
    purges,
    repairs,
    thaws,
    upgrades,
)
from cluster.shard.apply.kinds import copied_state
from cluster.shard.apply.run import Run, is_stale
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.deduplication import DedupEntry, DedupTable
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, decode_record
from cluster.shard.model.entries import SEMANTICS, CommandKind, LogCommand, Rules, principal_of
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.model.lifetime import Lifetime
from cluster.shard.system.program import bundle_hash
from tests.shard.apply.operations import offloaded
from tests.shard.parts import Parts

BUNDLE = bundle.from_source("""
from cluster import Document, anyone, field

class Note(Document):
    gate = anyone
    text: str = field.public("first")
""").encode()
CODE = bundle_hash(BUNDLE)
OTHER_CODES = [bytes(32), b"\xff" * 32]
NEW = DocumentId("tally", "new")


@pytest.fixture
def parts() -> Parts:
    """A shard with the note `a`."""
    made = Parts(loader=BundleLoader(), with_code=False)
    made.store_code(BUNDLE)
    made.metadata.absorb(ClusterMetadata(2, None, (Space("tally", CODE, 1, "", 0),), protocol=SEMANTICS))
    made.apply(made.create("a", code_hash=CODE))
    return made


def error_of(check: Callable[..., object], *arguments: Any) -> type[Exception] | None:
    try:
        check(*arguments)
    except errors.ClusterError as error:
        return type(error)
    return None


def run_of(parts: Parts, command: LogCommand, now_ms: int = 0) -> Run:
    return Run(command, Principal.parse(command.principal), command.payload, now_ms, parts.programs.get, bytes(32), None)


def test_a_fork_needs_a_valid_source_and_continues_its_index(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    order = forks.ForkOrder("s" * forks.SOURCE_CHARACTERS_MAX, (3, 7), "", CODE.hex(), parts.live("a").instance.dump())
    monkeypatch.setattr(forks, "STATE_BYTES_MAX", len(order.state))
    for changes, error in [
        ({"position": (1, 1), "source": ""}, None),
        ({"position": (2, INTEGER_MAX), "seen_by": "ann@acme"}, None),
        ({"position": (1, 0)}, errors.InvalidRequest),
        ({"position": (1, INTEGER_MAX + 1)}, errors.InvalidRequest),
        ({"source": order.source + "s"}, errors.InvalidRequest),
        ({"seen_by": "ann"}, errors.InvalidName),
        ({"state": order.state + b" "}, errors.TooLarge),
        ({"state": b"\x01"}, errors.InvalidRequest),
        *(({"code": code.hex()}, errors.CodeMissing) for code in OTHER_CODES),
    ]:
        payload = json.encode(replace(order, **changes))
        assert error_of(forks.check_order, NEW, payload, parts.metadata, parts.programs, 0) is error
    first, second = parts.apply(*[parts.command(CommandKind.FORK, NEW.key, "", json.encode(order), code_hash=CODE)] * 2)
    assert (first.epoch, first.index, second.failure.reason) == (1, 8, errors.DocumentExists.reason)


@pytest.mark.parametrize("options", [{}, {"frozen": True}])
def test_an_import_is_validated_and_recognized_again(parts: Parts, monkeypatch: pytest.MonkeyPatch, options: dict) -> None:
    order = imports.ImportOrder(7, CODE.hex(), parts.live("a").instance.dump(), **options)
    monkeypatch.setattr(imports, "STATE_BYTES_MAX", len(order.state))
    for changes, error in [
        *(({"index": index}, None) for index in (0, 1, INTEGER_MAX // 2)),
        *(({"index": index}, errors.InvalidRequest) for index in (-1, INTEGER_MAX // 2 + 1)),
        *(({"code": code.hex()}, errors.CodeMissing) for code in OTHER_CODES),
        ({"state": order.state + b" "}, errors.TooLarge),
    ]:
        payload = json.encode(replace(order, **changes))
        assert error_of(imports.check_order, NEW, None, payload, parts.metadata, parts.programs) is error

    def imported(key: str, **changes: Any) -> Any:
        return parts.apply(parts.command(CommandKind.IMPORT, key, "", json.encode(replace(order, **changes)), code_hash=CODE))[
            0
        ]

    assert (imported(NEW.key).index, parts.live(NEW.key).awaits_repair) == (8, bool(options))
    for key in (NEW.key, "a"):
        assert imported(key).failure.details == {"same": "yes"}
        for other in OTHER_CODES:
            assert imported(key, state=other).failure.details == imported(key, code=other.hex()).failure.details == {}


def test_a_thaw_needs_a_frozen_document_a_later_epoch_and_a_valid_checkpoint(parts: Parts) -> None:
    live = parts.live("a")

    def error(epoch: int = 2, **changes: Any) -> type[Exception] | None:
        record = msgpack.encode(replace(decode_record(live.record()), **changes))
        return error_of(thaws.check_order, live, json.encode(thaws.ThawOrder("n1", "why", epoch, record)), parts.programs)

    assert error() is errors.InvalidRequest
    live.frozen = FREEZE_AFTER_DIVERGENCE
    assert {error(), error(EPOCHS_SKIPPED), error(index=INTEGER_MAX)} == {None}
    assert {error(epoch) for epoch in (0, 1, EPOCHS_SKIPPED + 1, EPOCHS_SKIPPED + 2)} == {errors.InvalidRequest}
    for changes in ({"index": 0}, {"index": INTEGER_MAX + 1}, {"alive": False}, {"format": 9}, {"state": b"\xc1"}):
        assert error(**changes) is errors.InvalidRequest
    assert error(state=bytes(thaws.RECORD_BYTES_MAX)) is errors.TooLarge


def test_thaws_and_heals_only_raise_the_epoch(parts: Parts) -> None:
    live = parts.live("a")
    record = decode_record(live.record())
    for epoch, chain in product(range(3), [live.chain, *OTHER_CODES]):
        thaw = parts.command(CommandKind.THAW, "a", "", json.encode(thaws.ThawOrder("n1", "", epoch, b"")))
        heal = heals.command(live.id, replace(record, chain=chain), epoch, "")
        assert (error_of(thaws.check, live, run_of(parts, thaw)) is None) == (epoch == 2)
        assert (error_of(heals.check, live, run_of(parts, heal)) is None) == (epoch == 2 and chain == live.chain)


def test_an_upgrade_starts_from_the_current_code_and_is_not_repeated_after_a_failure(parts: Parts) -> None:
    live = parts.live("a")
    live.upgrade_failed = 3
    for before, after, deployment in product([CODE, *OTHER_CODES], [CODE, *OTHER_CODES], [2, 3, 4]):
        order = json.encode(upgrades.UpgradeOrder(before.hex(), deployment))
        run = run_of(parts, parts.command(CommandKind.UPGRADE, "a", "", order, code_hash=after))
        assert (error_of(upgrades.check, live, run) is None) == (before == CODE != after and deployment == 4)


def test_a_pin_is_valid_in_the_epochs_of_its_incarnation(parts: Parts) -> None:
    live = parts.live("a")
    live.created_epoch, live.epoch = 1_002, 1_004
    for is_exact, valid in [(False, [1_002, 1_003, 1_004]), (True, [1_004])]:
        assert [epoch for epoch in range(1_000, 1_007) if not is_stale(live, (epoch, is_exact))] == valid


def test_a_document_expires_only_after_a_whole_period_without_viewers(parts: Parts) -> None:
    live = parts.live("a")
    for check in (endings.check_renewal, endings.check_expiry):
        assert error_of(check, live, run_of(parts, endings.expiry(live))) is errors.NotArmed
    for renewed_ms, options, now_ms in product([4, 6], [{}, {"watched": True}], range(11, 15)):
        live.lifetime = Lifetime(7, 5)
        endings.renew(live, run_of(parts, endings.renewal(live, renewed_ms, **options)))
        error = error_of(endings.check_expiry, live, run_of(parts, endings.expiry(live), now_ms))
        assert (error is None) == (not options and now_ms >= max(5, renewed_ms) + 7)


def test_only_an_admitted_use_restarts_the_period(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    live = parts.live("a")
    monkeypatch.setattr(type(live.instance), "delete_after_ms", 7)
    for command, outcome, is_use in [
        (parts.add("a", 1), Outcome(Code.REFUSED, b""), True),
        (parts.add("a", 1, principal="zoe@acme"), Outcome(Code.OK, b""), True),
        (parts.add("a", 1), Outcome(Code.DENIED, b""), False),
        (parts.command(CommandKind.DELIVER, "a"), Outcome(Code.OK, b""), True),
        (parts.command(CommandKind.LINK, "a"), Outcome(Code.OK, b""), False),
        (parts.command(CommandKind.SEND, "a", ADDED_CHANNEL), Outcome(Code.OK, b""), False),
        (parts.command(CommandKind.SEND, "a", ADDED_CHANNEL), Outcome(Code.OK, b"", b"writes"), True),
        (endings.renewal(live, 0), Outcome(Code.OK, b""), False),
    ]:
        live.lifetime = Lifetime(7, 5)
        endings.settle(live, msgpack.decode(msgpack.encode(command), type=LogCommand), outcome, 9, Rules())
        assert live.lifetime == Lifetime(7, 9 if is_use else 5, False)


def test_the_commands_of_a_leader_have_no_session(parts: Parts) -> None:
    live = parts.live("a")
    for command in (
        *offloaded(parts),
        endings.expiry(live),
        purges.command(live.id),
        heals.command(live.id, decode_record(live.record()), 2, ""),
    ):
        assert (command.session, command.sequence, command.acked_through) == (b"", 0, 0)


def test_a_restore_needs_a_state_of_the_current_code_and_starts_an_epoch(parts: Parts) -> None:
    live = parts.live("a")
    state = WholeState(CODE.hex(), live.instance.dump(), ())

    def checked(changes: dict[str, Any], rewinds: bool = True) -> bytes:
        order = replace(RepairOrder([], "why", state=state), **changes)
        logged = repairs.check_restore(live.id, json.encode(order), live.program, 0)
        if rewinds:
            return logged
        return json.encode(
            replace(order, state=replace(repairs.order_of(logged).state, rewinds=False))
        )  # as before release 0.6

    assert (
        error_of(checked, {"state": UNSET})
        is error_of(checked, {"patch": [{"op": "remove", "path": "/text"}]})
        is errors.InvalidRequest
    )
    assert {error_of(checked, {"state": replace(state, code=code.hex())}) for code in OTHER_CODES} == {errors.PositionMoved}
    assert copied_state(int(CommandKind.REPAIR), checked({})) == state.encoded
    with pytest.raises(errors.PositionMoved, match=r"not at 3\.4"):
        repairs.check_target(live, RepairOrder([], "why", (3, 4)))
    live.frozen = "poison"
    for changes, rewinds, expected in [
        ({"expect": (1, 2)}, True, (1, 1, "poison")),
        ({"expect": (1, 1)}, False, (1, 2, "poison")),
        ({"expect": (1, 1)}, True, (1, 2, "poison")),
        ({"thaw": True}, True, (2, 3, "")),
    ]:
        parts.apply(parts.command(CommandKind.REPAIR, "a", "", checked(changes, rewinds), code_hash=CODE))
        assert (live.epoch, live.index, live.frozen) == expected


def test_a_repeated_delivery_gets_its_first_answer_until_its_sender_is_evicted(parts: Parts) -> None:
    parts.live("a").heard = DedupTable([DedupEntry("s/b", (1, 2, 0), Code.OK, b"7")])
    payload = json.encode(Delivery((1, 2, 0), (1, 0)))
    repeat = parts.command(CommandKind.DELIVER, "a", DELIVER_CHANNEL, payload, principal=principal_of("s/b"), code_hash=CODE)
    for index, outcome in [(1, errors.NotArmed.reason), (3, errors.NotArmed.reason), (2, None)]:
        forget = parts.command(CommandKind.FORGET, "a", "", json.encode(deliveries.ForgetOrder((("s/b", (1, index, 0)),))))
        repeated, forgotten = parts.apply(repeat, forget)
        assert (repeated.id, repeated.index, repeated.payload, repeated.failure) == (0, 1, b"7", None)
        assert (forgotten.failure and forgotten.failure.reason) == outcome
    assert parts.apply(repeat)[0].failure.reason == errors.PositionMoved.reason


def test_only_an_idle_document_with_the_same_chain_moves_to_or_from_cold_storage(parts: Parts) -> None:
    live = parts.live("a")
    body, program = live.record(), live.program
    record = decode_record(body)
    others = [replace(record, chain=chain) for chain in OTHER_CODES]

    def offload(packed: Any = record, cluster: bytes = b"ours") -> bool:
        return cold_storage.offload(live, cold_storage.offload_command(live.id, packed, "cold/1", cluster), b"ours")

    assert not any([*map(offload, others), offload(cluster=b"another"), offload(cluster=b"theirs")])
    for lifetime, frozen in [(Lifetime(7, 5), ""), (None, FREEZE_AFTER_DIVERGENCE), (None, "")]:
        live.lifetime, live.frozen = lifetime, frozen
        assert offload() == (not lifetime and not frozen)
    live.epoch, live.rested = 9, False
    stub = decode_record(live.record())
    for other in map(msgpack.encode, others):
        assert not cold_storage.reload(live, other, program)
        assert error_of(cold_storage.whole_record, stub, other) is errors.StorageDamaged
    assert [cold_storage.reload(live, body, program) for _ in range(2)] == [True, False]
    assert (live.record(), live.rested) == (cold_storage.whole_record(stub, body), True)


def test_the_leader_checks_the_document_only_in_a_dry_run(parts: Parts) -> None:
    state = parts.live("a").instance.dump()
    for draft, kind, order, error in [
        (drafts.fork, Kind.FORK, forks.ForkOrder("", (1, 1), "", CODE.hex(), state), errors.DocumentExists),
        (
            drafts.repair,
            Kind.REPAIR,
            RepairOrder([], "why", (9, 9), state=WholeState(CODE.hex(), state, ())),
            errors.PositionMoved,
        ),
    ]:
        operation = parts.operation(kind, "a", RESTORE_CHANNEL, json.encode(order))
        assert error_of(draft, parts.batcher.builder, operation) is None
        operation.dry_run = 1
        assert error_of(draft, parts.batcher.builder, operation) is error


def test_an_answer_has_an_ask_and_either_a_value_or_a_refusal(parts: Parts) -> None:
    valid = [{"ask": "a", "value": 1}, {"ask": "a", "refused": "no"}]
    for given in [*valid, valid[0] | valid[1], {"ask": "a"}, {"ask": 1, "value": 1}, {"ask": "a", "refused": 1}]:
        error = error_of(drafts.answer, parts.batcher.builder, parts.operation(Kind.ANSWER, "a", "", json.encode(given)))
        assert error is (None if given in valid else errors.InvalidPayload)
