"""Tests for the accounts of recent CPU usage, and for the cost estimates that they provide."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest

from cluster.documents.runtime import Code, Outcome
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.shard.accounting import fair_shares
from cluster.shard.accounting.fair_shares import (
    HALF_LIFE_MS,
    LEAST_MS,
    OWN_STEPS_MIN,
    STEP_MS_MIN,
    UNKNOWN_MS,
    FairShareAccounting,
    count_by_payer,
    payer_of,
)
from cluster.shard.model.entries import CHEAP_STEPS_MAX, TIME_PRINCIPAL
from cluster.shard.model.usage import MESSAGE_STEPS

ANN, BOB = ("shop", "ann@acme"), ("shop", "bob@acme")


def compute_usage_ms(account, now_ms):
    return pytest.approx(2 ** ((account.level_ms - now_ms) / HALF_LIFE_MS))


def test_an_entry_is_divided_by_steps_and_usage_halves_with_time():
    shares = FairShareAccounting()
    shares.charge(100, 80.0, {ANN: (2, 0), BOB: (1, 4 * MESSAGE_STEPS), ("other", "ann@acme"): (1, 0)})
    shop = shares.space("shop", 100)
    assert [compute_usage_ms(each, 100) for each in (shop, *shop.principals.values())] == [70, 20, 50]

    shares.charge_one(*ANN, 100 + HALF_LIFE_MS, 0.5)
    shares.charge_one(*BOB, 100 + HALF_LIFE_MS, 0.0)
    assert [compute_usage_ms(each, 100 + HALF_LIFE_MS) for each in (shop, *shop.principals.values())] == [35.5, 10.5, 25]


def test_a_new_principal_is_estimated_from_the_first_commands_of_other_principals():
    shares = FairShareAccounting()
    assert shares.estimate_ms(*ANN) == UNKNOWN_MS
    shares.charge(0, 99.0, {("shop", payer_of("a")): (1, 0)})
    assert shares.estimate_ms(*ANN) == UNKNOWN_MS

    for took_ms in (8.0, 16.0):
        shares.charge(0, took_ms, {ANN: (2, 0)})
    shares.charge_one(*BOB, 0, 50.0)
    assert (shares.estimate_ms(*ANN), shares.estimate_ms(*BOB), shares.estimate_ms("shop", "cleo@acme")) == (6, 4, 4)


@pytest.mark.parametrize("steps", [0, CHEAP_STEPS_MAX, CHEAP_STEPS_MAX + 1])
def test_the_estimate_has_a_floor_even_if_the_clock_stands_still(steps):
    shares = FairShareAccounting()
    shares.charge(0, 0.0, {ANN: (2, 2 * steps)})
    floor_ms = STEP_MS_MIN * steps if steps > CHEAP_STEPS_MAX else LEAST_MS * (1 + steps / MESSAGE_STEPS)
    assert shares.estimate_ms(*ANN) == pytest.approx(floor_ms)


def test_a_document_pays_for_its_own_expensive_background_commands():
    shares, runs = FairShareAccounting(), [("a", TIME_PRINCIPAL, OWN_STEPS_MIN), ("b", TIME_PRINCIPAL, OWN_STEPS_MIN - 1)]
    shares.ran = []
    for key, who, steps in [*runs, ("a", ANN[1], OWN_STEPS_MIN), ("b", ANN[1], 5)]:
        ran = SimpleNamespace(
            commands=[SimpleNamespace(space="shop", principal=who)], outcomes=[Outcome(Code.OK, b"", steps=steps)]
        )
        shares.ran.append((SimpleNamespace(id=DocumentId("shop", key)), ran))
    assert shares.costs() == {
        ("shop", payer_of("a")): (1, OWN_STEPS_MIN),
        ("shop", TIME_PRINCIPAL): (1, OWN_STEPS_MIN - 1),
        ANN: (2, OWN_STEPS_MIN + 5),
    }
    runs = shares.ran
    shares.ran = runs[:1]
    assert shares.costs() == {("shop", payer_of("a")): (1, OWN_STEPS_MIN)}
    shares.ran = runs[2:]
    assert shares.costs() == {ANN: (2, OWN_STEPS_MIN + 5)}


@pytest.mark.parametrize("of", ["spaces", "principals"])
@pytest.mark.parametrize(("busy", "kept_until"), [(0, 4), (3, 6)])
def test_idle_accounts_are_pruned_when_their_number_has_doubled(of, busy, kept_until, monkeypatch):
    monkeypatch.setattr(fair_shares, "KNOWN_MIN", 4)
    shares = FairShareAccounting()
    find = shares.space if of == "spaces" else shares.space("shop", 0).principal
    accounts = [find(str(number), 0) for number in range(4)]
    for account in accounts[:busy]:
        account.charge(0, 2.0)

    idle = find("idle", 0)
    for number in range(kept_until - busy - 1):
        find(f"new {number}", 0)
    assert find("idle", 0) is idle

    find("last", 0)
    assert find("idle", 0) is not idle
    assert [find(str(number), 0).level_ms > -math.inf for number in range(4)] == [number < busy for number in range(4)]


def test_commands_are_counted_in_runs_of_one_space_and_principal():
    other = ("other", "bob@acme")
    commands = [Operation(1, Kind.SEND, space, "a", principal) for space, principal in (ANN, ANN, BOB, other, other, ANN)]
    assert count_by_payer(commands) == [(ANN, 2), (BOB, 1), (other, 2), (ANN, 1)]
    assert count_by_payer([]) == []
