"""Tests that values which a hook has converted in place are never read by earlier code, and never converted twice."""

from __future__ import annotations

import pytest

from cluster.errors import DocumentSuspended, InvalidBundle
from tests.simulate.conftest import Define

WALLET = """from moot import Before, Command, Document, Record, anyone, field, on

class Coin(Record):
    worth: int = field.public(0)

class Wallet(Document, version={version}):
    gate = anyone
    {name}: {kind} = field.public(0{was})
    coins: list[Coin] = field.public()

    @on.message
    def pay_in(self, ctx: Command, euros: int) -> None:
        self.{name} += euros * {factor}
        self.coins.append(Coin(euros * {factor}))
"""
IN_PLACE = """
    @on.upgrade(since={since})
    def since_{since}(self, ctx: Command) -> None:
        self.{name} = self.{name} {change}
        for coin in self.coins:
            coin.worth = coin.worth {change}
"""
BY_RECORD = """
    @on.upgrade(since={since})
    def since_{since}(self, ctx: Command) -> None:
        self.{name} = self.{name} {change}

    @on.upgrade(since={since}, record=Coin)
    def coin_{since}(self, ctx: Command, before: Before) -> Coin:
        return Coin(before.worth {change})
"""
SWAPS_BACK = """
    @on.upgrade(since=3)
    def swap_back(self, ctx: Command, before: Before) -> None:
        if self.balance == 0:
            self.balance = before.debt
            self.debt = before.balance
"""
TO_CENTS = "* 100"
TO_EUROS = "// 100"


@pytest.fixture
def wallet(define: Define):
    """Returns a version of the class. hooks: the change that the hook for each version makes."""

    def version(number, factor, hooks=None, *, name="balance", style=IN_PLACE, kind="int", renames=True):
        was = ', was="balance"' if renames and name != "balance" else ""
        source = WALLET.format(version=number, name=name, was=was, factor=factor, kind=kind)
        source += "".join(style.format(since=since, name=name, change=change) for since, change in (hooks or {}).items())
        return define(source).Wallet

    return version


def released(wallet, bad):
    """Return a simulation after a release, and visitors of wallets with 7 euros: one upgraded, and one idle."""
    first = wallet(1, 1)
    converted = first.simulate()
    idle = converted.beside(first, key="idle")
    visitors = [each.visitor("ann@acme") for each in (converted, idle)]
    for each in visitors:
        each.pay_in(euros=7)
    converted.deploy(bad)
    visitors[0].view()
    return converted, visitors


def amounts(visitor, name="balance"):
    view = visitor.view()
    return {view[name], *(coin["worth"] for coin in view["coins"])}


@pytest.mark.parametrize(("name", "style"), [("balance", IN_PLACE), ("cents", IN_PLACE), ("balance", BY_RECORD)])
def test_a_conversion_is_neither_reverted_nor_repeated(wallet, name, style):
    space, (converted, idle) = released(wallet, wallet(2, 10, {1: TO_CENTS}, name=name, style=style))
    effects = space.rollback()
    assert not effects.returns
    assert "may have converted Coin.worth, balance," in effects.warnings[0]
    assert amounts(idle) == {7}
    with pytest.raises(DocumentSuspended, match=r"other fields or access rules, .*; deploy a higher version"):
        converted.pay_in(euros=1)

    with pytest.raises(InvalidBundle, match="version 2 have balance as the hook for version 1 converted it"):
        space.deploy(wallet(3, 1, name=name))
    space.deploy(wallet(3, 100, {1: TO_CENTS}, name=name, style=style))
    assert amounts(converted, name) == amounts(idle, name) == {700}
    assert space.replay().equal


def test_a_later_hook_can_undo_a_conversion_only_if_all_documents_have_had_it(wallet):
    space, visitors = released(wallet, wallet(2, 10, {1: TO_CENTS}))
    space.rollback()
    with pytest.raises(InvalidBundle, match="keep that hook"):
        space.deploy(wallet(3, 1, {2: TO_EUROS}))
    space.deploy(wallet(3, 1, {1: TO_CENTS, 2: TO_EUROS}))
    assert [amounts(each) for each in visitors] == [{7}, {7}]


def test_documents_that_could_not_revert_do_not_skip_a_conversion(wallet):
    space, visitors = released(wallet, wallet(2, 1, kind="int | None"))
    assert "hold None in place of int cannot revert" in space.rollback().warnings[0]
    with pytest.raises(InvalidBundle, match="would skip the hook for version 1, which converts balance"):
        space.deploy(wallet(3, 100, {1: TO_CENTS}, kind="int | None"))
    space.deploy(wallet(3, 100, {2: TO_CENTS}, kind="int | None"))
    assert [amounts(each) for each in visitors] == [{700}, {700}]


def test_a_further_rollback_does_not_revert_converted_documents(wallet):
    space, (converted, idle) = released(wallet, wallet(2, 1))
    space.deploy(wallet(3, 100, {2: TO_CENTS}))
    assert amounts(converted) == {700}
    assert not space.rollback().returns
    assert not space.rollback().returns
    space.deploy(wallet(4, 100, {2: TO_CENTS}))
    assert amounts(converted) == amounts(idle) == {700}


def test_earlier_code_cannot_be_deployed_over_a_conversion(wallet):
    withdrawn = wallet(2, 1)
    space, (converted, _) = released(wallet, withdrawn)
    assert space.rollback().returns
    space.deploy(wallet(3, 100, {1: TO_CENTS}))
    with pytest.raises(InvalidBundle, match="version 3 have balance as the hook for version 1 converted it"):
        space.deploy(withdrawn)
    with pytest.raises(InvalidBundle, match="this is the code from before version 3"):
        space.deploy(wallet(4, 1))
    space.deploy(wallet(4, 1, {3: TO_EUROS}))
    assert amounts(converted) == {7}


FAILS = "* 100 + 0 // (self.{name} - 7)"
"""Converts all wallets except those with 7 euros."""


def stuck(wallet, name="balance"):
    """Return a simulation and a visitor of a wallet whose upgrade to cents has failed."""
    space = wallet(1, 1).simulate()
    ann = space.visitor("ann@acme")
    ann.pay_in(euros=7)
    space.deploy(wallet(2, 100, {1: FAILS.format(name=name)}, name=name))
    with pytest.raises(DocumentSuspended, match="its upgrade has failed"):
        ann.pay_in(euros=1)
    return space, ann


def test_a_document_whose_upgrade_has_failed_skips_no_conversion(wallet):
    space, ann = stuck(wallet)
    space.deploy(wallet(3, 100))
    with pytest.raises(DocumentSuspended, match="its upgrade has failed"):
        ann.pay_in(euros=1)
    space.deploy(wallet(4, 100, {1: TO_CENTS}))
    assert amounts(ann) == {700}
    assert space.replay().equal


@pytest.mark.parametrize(("later", "style"), [({}, IN_PLACE), ({3: "* 2"}, IN_PLACE), ({3: "* 2"}, BY_RECORD)])
def test_a_document_that_was_idle_during_the_fix_of_its_hook_passes_that_fix(wallet, later, style):
    space, ann = stuck(wallet)
    space.deploy(wallet(3, 100, {1: TO_CENTS}))
    space.deploy(wallet(4, 100, later, style=style))
    space.deploy(wallet(5, 100, {1: TO_CENTS, **later} if later else {}))
    assert amounts(ann) == {1400 if later else 700}


def test_a_document_whose_upgrade_has_failed_skips_no_rename(wallet):
    space, ann = stuck(wallet, "cents")
    space.deploy(wallet(3, 100, {1: TO_CENTS}, name="cents"))
    space.deploy(wallet(4, 100, {1: TO_CENTS}, name="cents", renames=False))
    assert amounts(ann, "cents") == {700}


def test_a_document_that_skips_a_rollback_does_not_keep_swapped_names(define: Define):
    def version(number, *, swaps=False, hooks=""):
        source = WALLET.format(version=number, name="balance", was=', was="debt"' * swaps, factor=1, kind="int")
        debt = f"    debt: int = field.public(0{', was=' + repr('balance') if swaps else ''})\n"
        return define(source.replace("    coins:", f"{debt}    coins:") + hooks).Wallet

    to_cents = IN_PLACE.format(since=1, name="balance", change=TO_CENTS)
    space = version(1).simulate()
    ann = space.visitor("ann@acme")
    ann.pay_in(euros=7)
    space.deploy(version(2, hooks=to_cents))
    space.deploy(version(3, swaps=True))
    assert ann.view()["debt"] == 700
    assert [space.rollback().returns for _ in range(2)] == [True, False]

    with pytest.raises(InvalidBundle, match="documents that have kept version 3 would get balance from another field"):
        space.deploy(version(4, hooks=to_cents))
    space.deploy(version(4, hooks=to_cents + SWAPS_BACK))
    assert ann.view()["balance"] == 700
