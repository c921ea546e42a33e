"""An expense approval flow. The manager has a week to decide, and then the deputy does. Reminders fire every two days."""

from datetime import timedelta
from typing import NoReturn

from moot import Command, Document, Principal, Record, anyone, field, on


class Approve(Record):
    """The approval request that a manager or deputy receives."""

    purpose: str
    euros: int


class Expense(Document, version=1):
    """One expense claim. `status` shows the current approver or the final decision."""

    gate = anyone

    status: str = field.public("new")
    reminders: int = field.public(0)

    @on.construct
    def claim(self, ctx: Command, purpose: str, euros: int, manager: Principal, deputy: Principal) -> None:
        ctx.start(self.decide, Approve(purpose, euros), [manager, deputy])

    async def decide(self, ctx: Command, request: Approve, approvers: list[Principal]) -> None:
        for approver in approvers:
            self.status = f"{approver} decides"
            question = ctx.ask(approver, request, bool, within=timedelta(days=7))
            _, answer = await ctx.first(question, self.remind(ctx))
            if answer.present:
                self.status = f"{'approved' if answer else 'refused'} by {approver}"
                return
        self.status = "nobody decided"

    async def remind(self, ctx: Command) -> NoReturn:
        while True:
            await ctx.sleep(timedelta(days=2))
            self.reminders += 1  # viewers of the document see the reminder
