"""Tests of metering and leases, against counters and by enumeration."""

from __future__ import annotations

from collections import Counter
from contextlib import nullcontext
from itertools import product

import pytest

from cluster.documents.runtime import Code, Outcome
from cluster.errors import BalanceExhausted, Unavailable
from cluster.ids import DocumentId
from cluster.shard.model import usage as metering
from cluster.shard.model.entries import CommandKind, LogCommand, principal_of
from cluster.shard.model.usage import MESSAGE_STEPS, Balance, StepCounts, Usage
from tests.seeds import chance


def with_balance(*, limited: bool = True, daily: int = 0) -> Usage:
    usage = Usage()
    usage.adopt_balances([Balance("s", 10, limited, daily=daily)])
    return usage


def test_every_step_is_charged_once_to_its_document_principal_and_lease() -> None:
    source, usage = chance(), with_balance()
    documents, principals, read = Counter(), Counter(), 0
    for _ in range(50):
        key, batch = source.choice("ab"), [(source.choice("xy"), source.randint(1, 99)) for _ in range(source.randint(1, 3))]
        commands = [LogCommand(CommandKind.SEND, "s", key, "", b"", who, b"", 0, 0, b"") for who, _ in batch]
        usage.charge(commands, [Outcome(Code.OK, b"", steps=steps) for _, steps in batch])
        for who, steps in batch:
            usage.charge_read("s", key, who, 7)
            read += 7
            documents[key] += MESSAGE_STEPS + steps + 7
            principals[who] += MESSAGE_STEPS + steps + 7
    used = usage.spaces["s"]
    assert (used.documents.by_name, used.principals.by_name, used.read) == (documents, principals, read)
    assert used.steps == usage.leases["s"].used == documents.total()
    assert list(usage.wanting) == ["s"]


def test_a_full_table_keeps_the_largest_counts_and_the_total(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metering, "NAMES_MAX", 3)
    counts = StepCounts()
    for name, steps in zip("fedcba", [5, 1, 5, 9, 2, 3], strict=True):
        counts.add([name], [steps])
    assert counts.others == 0
    counts.add(["g"], [4])
    assert (counts.most(9), counts.others) == ([("c", 9), ("d", 5), ("f", 5)], 10)


def test_a_space_writes_until_its_balance_or_its_overdraft_is_exhausted() -> None:
    for limited, used, empty_at, asked in product([False, True], range(1, 13), [-1, 9, 10, 11], [False, True]):
        usage = with_balance(limited=limited)
        lease, usage.lease_steps = usage.leases["s"], 3
        lease.granted, lease.last, lease.used, lease.empty_at, lease.asked = 7, 6, used, empty_at, asked
        is_exhausted = limited and used >= 7 and empty_at >= 10
        error = BalanceExhausted if is_exhausted else Unavailable if limited and used >= 10 else None
        with pytest.raises(error) if error else nullcontext():
            usage.check("s")
        assert lease.wanting == (limited and used >= 4 and empty_at < 10 and not asked), "half of the last grant is used"
        assert bool(usage.wanting) == (lease.wanting and used >= 7)
        usage.charge_read("s", "", "x", 1)
        assert lease.used == used + (limited and not is_exhausted)


def test_a_payment_or_another_daily_minimum_reopens_a_balance() -> None:
    for paid, daily in product([10, 11], [4, 5, 6]):
        usage = with_balance(daily=5)
        usage.leases["s"].empty_at = 10
        usage.adopt_balances([Balance("s", paid, daily=daily)])
        assert usage.closed("s") == ((paid, daily) == (10, 5))


def test_erased_documents_and_deleted_spaces_leave_no_names() -> None:
    usage = with_balance(daily=5)
    usage.charge_read("s", "a", "x", 3)
    usage.charge_read("other", "", principal_of("s/a"), 3)
    for _ in range(2):
        usage.forget(DocumentId("s", "a"))
    for counts in (usage.spaces["s"].documents, usage.spaces["other"].principals):
        assert (counts.by_name, counts.others) == ({}, 3)
    usage.forget_spaces(["unknown", "s"])
    assert (list(usage.spaces), usage.leases["s"].limited, usage.leases["s"].daily) == (["other"], False, 0)


def test_a_new_lease_has_no_steps_and_asks_for_some() -> None:
    usage = Usage()
    usage.adopt_balances([Balance("s", 0)])
    lease = usage.leases["s"]
    assert (lease.used, lease.granted, lease.last, lease.daily, lease.closed, lease.wanting) == (0, 0, 0, 0, False, True)
