"""Tests for messages between documents as authors see them: each executes once, and the sender receives the outcome."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from cluster.documents.runtime import Settings
from cluster.errors import HandlerFailed, InvalidBundle
from cluster.simulate import Simulation
from cluster.simulate.node import SimulatedNode
from tests.simulate.purse import Chequebook, Full, Giver, Purse, Sparbüchse, Strongbox, Till, Wallet

SECOND = timedelta(seconds=1)


@pytest.fixture
def nothing_is_deployed_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    """As in a cluster. Simulations deploy the classes to which a document sends something."""
    monkeypatch.setattr(SimulatedNode, "offer", lambda *_: None)


def purses(**options: Any) -> tuple[Simulation, Simulation]:
    ann = Purse.simulate(key="ann", **options)
    return ann, ann.beside(Purse, key="bob")


def shown(purse: Simulation) -> tuple[int, list[str]]:
    """The coins of a purse, and what it has heard, after some time."""
    purse.advance(SECOND)
    view = purse.visitor("eve@acme").view()
    return view["coins"], view["heard"]


def test_a_message_runs_at_the_other_document_and_the_sender_gets_the_result() -> None:
    ann, bob = purses()
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    assert shown(ann) == (90, ["document:purse/bob: 110"])
    assert shown(bob) == (110, [])
    assert [ann.replay().chain, bob.replay().chain] == ["verified", "verified"]


def test_a_refusal_is_named_and_undone() -> None:
    ann, bob = purses()
    ann.visitor("eve@acme").pay(to="bob", coins=60)
    assert shown(ann) == (40, ["document:purse/bob: None Full"])
    assert shown(bob) == (100, [])


def test_a_missing_target_gets_no_message_unless_it_is_created() -> None:
    ann = Purse.simulate(key="ann")
    ann.visitor("eve@acme").pay(to="new", coins=1)
    assert shown(ann)[1] == ["document:purse/new: None"]
    ann.visitor("eve@acme").pay(to="new", coins=2, creates=True)
    assert shown(ann)[1][1:] == ["document:purse/new: 102"]


@pytest.mark.usefixtures("nothing_is_deployed_by_itself")
def test_a_message_to_a_new_space_arrives_though_not_all_nodes_know_the_space() -> None:
    giver = Giver.simulate()
    giver.visitor("eve@acme").give(to="bob")
    bob = giver.beside(Purse, key="bob")
    assert shown(bob) == (101, [])
    assert giver.visitor("eve@acme").view() == {"heard": "101"}


@pytest.mark.usefixtures("nothing_is_deployed_by_itself")
def test_a_message_to_a_space_that_is_never_deployed_bounces() -> None:
    giver = Giver.simulate()
    giver.visitor("eve@acme").give(to="bob")
    giver.advance(10 * SECOND)
    assert giver.visitor("eve@acme").view() == {"heard": "None"}
    assert giver.errors == ["NotDelivered: receive to purse/bob: there is no such document: UNKNOWN_SPACE"]


@pytest.mark.slow
@pytest.mark.parametrize("heard", [True, False])
def test_operators_are_notified_of_messages_that_the_target_code_does_not_accept(heard: bool) -> None:
    giver = Giver.simulate()
    giver.beside(Chequebook, key="bob")
    getattr(giver.visitor("eve@acme"), "give" if heard else "lose")(to="bob")
    giver.advance(SECOND)
    assert giver.visitor("eve@acme").view() == {"heard": "None" if heard else ""}
    there, here = giver.errors
    assert there == "InvalidPayload: receive.coins: expected str, got int"
    assert here == "NotDelivered: receive to purse/bob: the target's code does not accept the message: INVALID_PAYLOAD"


def test_a_document_can_send_itself_something() -> None:
    ann = Purse.simulate(key="ann")
    ann.visitor("eve@acme").pay(to="ann", coins=10)
    assert shown(ann) == (100, ["document:purse/ann: 100"])


def test_a_class_sends_to_its_own_space_whatever_its_name_is() -> None:
    ann = Sparbüchse.simulate(key="ann")
    bob = ann.beside(Sparbüchse, key="bob")
    ann.visitor("eve@acme").pay(to="bob")
    assert [ann.state["coins"], bob.state["coins"]] == [99, 101]


@pytest.mark.slow
def test_an_inherited_message_goes_to_the_class_that_is_named() -> None:
    giver = Giver.simulate()
    till, purse = giver.beside(Till, key="bob"), giver.beside(Purse, key="bob")
    giver.visitor("eve@acme").spend(to="bob")
    assert [shown(till), shown(purse)] == [(101, []), (100, [])]
    assert till.visitor("eve@acme").receive(coins=1) == 102


def test_a_rolled_back_command_sends_nothing() -> None:
    ann, bob = purses()
    with pytest.raises(Full):
        ann.visitor("eve@acme").pay_and_fail(to="bob")
    assert shown(bob) == (100, [])


def test_wrong_parameters_fail_where_they_are_written() -> None:
    ann, _ = purses()
    with pytest.raises(HandlerFailed):
        ann.visitor("eve@acme").pay_too_little(to="bob")
    assert "receive requires the argument 'coins'" in ann.errors[0]
    with pytest.raises(HandlerFailed):
        ann.visitor("eve@acme").pay_number()
    assert "Principal, not int" in ann.errors[1]


def test_a_principal_addresses_the_document_with_it_as_the_key() -> None:
    ann = Purse.simulate(key="ann")
    eve = ann.beside(Purse, key="eve@acme")
    ann.visitor("eve@acme").pay_sender()
    assert shown(eve) == (101, [])


def test_a_cancelled_message_does_not_run() -> None:
    ann, bob = purses()
    assert ann.visitor("eve@acme").pay_and_regret(to="bob", coins=10) == 1
    assert shown(ann) == (100, ["document:purse/bob: None"])
    assert shown(bob) == (100, [])


def test_operators_are_notified_of_delivery_failures_that_no_handler_receives() -> None:
    ann, _ = purses()
    ann.visitor("eve@acme").throw(to="bob", coins=60)
    ann.visitor("eve@acme").throw(to="nobody", coins=1)
    assert shown(ann) == (39, [])
    assert ann.errors == [
        "NotDelivered: receive to purse/bob: it was refused: Full",
        "NotDelivered: receive to purse/nobody: there is no such document",
    ]


def test_operators_are_notified_of_an_expired_message() -> None:
    ann, bob = purses()
    ann.part(bob)
    ann.visitor("eve@acme").throw(to="bob", coins=1, within=1)
    ann.advance(2 * SECOND)
    ann.join()
    assert (shown(ann), ann.errors) == ((99, []), ["NotDelivered: receive to purse/bob: it timed out"])


def test_nothing_can_be_sent_to_documents_of_the_system() -> None:
    giver = Giver.simulate()
    with pytest.raises(HandlerFailed):
        giver.visitor("eve@acme").report()
    assert "cannot send messages to the space system" in giver.errors[0]


def test_messages_of_a_deleted_document_arrive_and_only_operators_are_notified() -> None:
    ann, bob = purses()
    ann.part(bob)
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    ann.visitor("eve@acme").pay(to="bob", coins=60)
    ann.visitor("eve@acme").delete()
    assert shown(bob) == (100, [])
    ann.join()
    assert shown(bob) == (110, [])
    assert ann.errors == ["NotDelivered: receive to purse/bob: it was refused: Full"]


def test_a_document_that_is_created_again_sends_after_what_the_deleted_one_has_sent() -> None:
    ann, bob = purses()
    ann.part(bob)
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    ann.visitor("eve@acme").delete()
    again = bob.beside(Purse, key="ann")
    again.visitor("eve@acme").pay(to="bob", coins=1)
    again.visitor("eve@acme").pay(to="ann", coins=0)
    assert shown(bob) == (100, [])
    ann.join()
    assert shown(bob) == (111, [])
    assert shown(again) == (99, ["document:purse/ann: 99", "document:purse/bob: 111"])


def test_a_message_waits_during_a_partition_and_can_be_cancelled() -> None:
    ann, bob = purses()
    ann.part(bob)
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    ann.visitor("eve@acme").pay(to="bob", coins=1, within=1)
    ann.restart()
    assert shown(bob) == (100, [])
    ann.join()
    assert shown(ann) == (89, ["document:purse/bob: 110", "document:purse/bob: None"])
    assert shown(bob) == (110, [])


def test_a_document_that_is_isolated_reaches_only_itself() -> None:
    ann, bob = purses()
    ann.node.partition.isolate(ann.document)
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    ann.visitor("eve@acme").pay(to="ann", coins=1)
    assert shown(ann) == (90, ["document:purse/ann: 90"])
    ann.join()
    assert shown(bob) == (110, [])


def test_code_that_drops_a_handler_is_rejected_while_a_message_is_in_flight() -> None:
    nobody_is_heard = Settings(senders_max=0)
    ann, bob = purses(settings=nobody_is_heard)
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    assert shown(bob) == (100, [])
    with pytest.raises(InvalidBundle, match="paid"):
        ann.deploy(Strongbox, force=True)


def test_a_message_outlives_an_upgrade_of_its_sender() -> None:
    ann, bob = purses()
    ann.part(bob)
    ann.visitor("eve@acme").pay(to="bob", coins=10)
    ann.deploy(Wallet)
    assert ann.visitor("eve@acme").view()["owner"] == "nobody"
    ann.join()
    assert shown(ann) == (90, ["document:purse/bob: 110"])
    assert (ann.replay().chain, ann.replay().equal) == ("verified", True)
