"""Tests for the expense example: an approval arrives in time or times out, even across node restarts."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.examples.expense import Expense
from tests.examples.upsets import Upset

DAY = timedelta(days=1)
MANAGER, DEPUTY = "mia@acme", "dan@acme"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("day", "says", "status"),
    [pytest.param(3, True, f"approved by {MANAGER}", marks=pytest.mark.extended), (9, False, f"refused by {DEPUTY}")],
)
def test_the_approver_decides_and_reminders_stop(upset: Upset, day: int, says: bool, status: str) -> None:
    expense = Expense.simulate(by=None)
    expense.visitor("ann@acme").create(purpose="tea", euros=12, manager=MANAGER, deputy=DEPUTY)
    for _ in range(day):
        expense.advance(DAY)
        upset(expense, Expense)
    (ask,) = expense.visitor(MANAGER if day < 7 else DEPUTY).asks()
    assert ask.request == {"purpose": "tea", "euros": 12}
    ask.answer(says)
    expense.advance(30 * DAY)
    assert expense.state == {"status": status, "reminders": {3: 1, 9: 4}[day]}
    assert expense.replay().equal


def test_an_expense_without_a_decision_times_out() -> None:
    expense = Expense.simulate(by=None)
    expense.visitor("ann@acme").create(purpose="tea", euros=12, manager=MANAGER, deputy=DEPUTY)
    expense.advance(30 * DAY)
    assert expense.state == {"status": "nobody decided", "reminders": 6}
