"""Tests for `@worker`: which functions it accepts, and which requests each one handles."""

from __future__ import annotations

import asyncio
import enum
from datetime import UTC, datetime, timedelta
from typing import Any, Literal
from unittest.mock import AsyncMock, Mock

import pytest
from moot import Record, field
from moot.workers import Ask, Backoff, Function, worker

from cluster.errors import InvalidName
from cluster.ids import DocumentId
from cluster.workers.attempts import DispatchedAsk, attempt, choose_function
from cluster.workers.functions import check
from cluster.workers.ledger import Ledger


class Old(Record):
    name: str
    note: str = ""


class New(Record):
    name: str
    note: str = ""
    gift: bool = False


class Other(Record):
    name: int


class Twin(Record):
    name: str
    note: str


class Inner(Record):
    value: Old


class Outer(Record):
    value: Other


class Order(Record):
    discount: int = field.private(0)


class Basket(Record):
    orders: list[Order]


class Colour(enum.Enum):
    RED = "red"


def taking(annotation: Any, principal: str = "a@b") -> Function[..., Any]:
    def function(request: Any) -> None: ...

    function.__annotations__["request"] = annotation
    function.__qualname__ = str(getattr(annotation, "__name__", annotation))
    return worker(principal)(function)


@pytest.mark.parametrize(
    ("one", "other"),
    [(Old, New), (Old, Other), (Inner, Outer), (str, int), (str, Old), (Literal["a"], Colour), (bool, int), (Old | None, int)],
)
def test_types_that_share_no_request_are_distinguished(one: Any, other: Any) -> None:
    check([taking(one), taking(other)])


@pytest.mark.parametrize(
    ("one", "other"), [(Old, Twin), (Any, Old), (int, float), (Old | None, int | None), (Literal["red"], Colour)]
)
def test_two_functions_for_the_same_requests_are_an_error_that_names_both(one: Any, other: Any) -> None:
    first, second = taking(one), taking(other)
    with pytest.raises(ValueError, match="both answer for a@b") as refused:
        check([first, second])
    assert first.name in str(refused.value)
    assert second.name in str(refused.value)
    check([first, taking(other, "c@d")])


def test_a_request_goes_to_the_function_that_knows_all_its_fields_and_lacks_the_fewest() -> None:
    functions = [taking(New), taking(Old), taking(int), taking(str)]

    def found(request: Any) -> Any:
        each = choose_function(functions, request)
        return None if each is None else (functions.index(each[0]), each[1])

    assert found({"name": "a", "note": "b"}) == (1, Old("a", "b"))
    assert found({"name": "a", "note": "b", "gift": True}) == (0, New("a", "b", True))
    assert choose_function(functions[:1], {"name": "a", "note": "b"}) == (functions[0], New("a", "b")), "older code asks"
    assert (found(7), found("7"), found(None), found({"name": "a", "size": 1})) == ((2, 7), (3, "7"), None, None)


async def test_a_default_does_not_stand_in_for_a_field_that_the_document_withheld() -> None:
    functions = [taking(Basket)]
    assert choose_function(functions, {"orders": [{"discount": 5}]}) == (functions[0], Basket([Order(5)]))
    backend = Mock()
    await attempt(functions, Mock(ask=Mock(id="a"), request={"orders": [{}]}), backend)
    assert "Order.discount is not public: ask with disclose=True" in backend.report.call_args.args[0]
    backend.give_back.assert_called_once()


def test_mistakes_are_reported_immediately() -> None:
    with pytest.raises(InvalidName):
        worker("payments")
    with pytest.raises(InvalidName):
        worker(len)  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="at most 0:55:00"):
        worker("a@b", timeout=timedelta(hours=1))
    with pytest.raises(ValueError, match="`within` must be a positive"):
        worker("a@b", within=timedelta())
    with pytest.raises(ValueError, match="first <= most"):
        Backoff(first=5, most=1)
    with pytest.raises(TypeError, match="must take the request"):
        worker("a@b")(lambda: None)
    with pytest.raises(TypeError, match="set cannot be stored"):
        taking(set)
    with pytest.raises(TypeError, match="must take the answer, the request and the Ask"):
        taking(Old).undo(lambda answer: None)


async def test_a_worker_can_be_called_as_the_function_that_it_is() -> None:
    @worker("a@b")
    async def double(number: int) -> int:
        """Twice as much."""
        return 2 * number

    assert await double(4) == 8
    assert (double.__name__, double.__doc__) == ("double", "Twice as much.")


async def test_a_clock_that_is_ahead_is_named_as_the_reason_for_giving_up() -> None:
    @worker("payments@acme")
    async def charge(cents: int, ask: Ask) -> str:
        await asyncio.Event().wait()
        return "paid"

    deadline = datetime(2030, 1, 1, tzinfo=UTC)
    backend = Mock(
        refuse=AsyncMock(return_value=None), ledger=Ledger(), now=lambda: deadline + timedelta(minutes=1), draw=lambda: 0.5
    )
    await attempt([charge], DispatchedAsk(Ask("1", DocumentId("shop", "a"), deadline, 1), 5), backend)
    assert "expired 60 s earlier by the local clock" in backend.report.call_args.args[0]
