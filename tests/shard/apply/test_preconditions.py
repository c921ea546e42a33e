"""Tests that the commands of operators and leaders are accepted exactly within their preconditions, and of their effects."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from typing import Any

import pytest
from msgspec import json, msgpack
from msgspec.structs import replace

from cluster import errors
from cluster.documents.canonical_json import INTEGER_MAX
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import ADDED_CHANNEL, Code, Outcome
from cluster.ids import DocumentId, Principal
from cluster.shard.apply import endings, forks, heals, imports, incarnations, purges, thaws, upgrades
from cluster.shard.apply.run import Run
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, decode_record
from cluster.shard.model.entries import SEMANTICS, CommandKind, LogCommand
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.model.lifetime import Lifetime
from cluster.shard.system.program import bundle_hash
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
        assert error_of(forks.check_order, NEW, json.encode(replace(order, **changes)), parts.metadata, parts.programs) is error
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
        assert [epoch for epoch in range(1_000, 1_007) if not incarnations.is_stale(live, (epoch, is_exact))] == valid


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
        endings.settle(live, msgpack.decode(msgpack.encode(command), type=LogCommand), outcome, 9)
        assert live.lifetime == Lifetime(7, 9 if is_use else 5, False)


def test_the_commands_of_a_leader_have_no_session(parts: Parts) -> None:
    live = parts.live("a")
    for command in (endings.expiry(live), purges.command(live.id), heals.command(live.id, decode_record(live.record()), 2, "")):
        assert (command.session, command.sequence, command.acked_through) == (b"", 0, 0)
