"""An operator that prepays a space during faults, and exhausts its balance after the cluster has converged.

The space must accept no more writes than it has paid for, apart from the nodes' permitted overdraft. It must keep serving
reads, and accept writes again after the next payment. An alarm that became due in between must then fire, even without a write
to its document.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.balances import LEASE_STEPS, SPACE, cost_of
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import UnaryCall
from cluster.errors import BalanceExhausted, DocumentExists
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.system.program import FUND_CHANNEL

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

PAYMENTS: Final = 4
PAID_FOR: Final = (0, 5, 30)
"""How many messages a payment is for."""
ANSWERED_MS: Final = 20_000.0
NOTICED_MS: Final = 2_000.0
"""The time within which all nodes learn of a payment."""
DUE_MS: Final = 600.0
"""The delay between an `order` message and the alarm that it sets, unless document time is slowed."""
LOOK_MS: Final = 500.0
KEY: Final = "t0"


class Payments(Observer):
    """A simulated operator that prepays a space and checks that the space's balance is enforced.

    It is active in runs whose workload has `till` documents, which live in that space.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._source = world.streams.named("payments")
        self.needed = any(work.space == SPACE for work in world.scenario.work)
        self._answers: list[Reply] = []
        self._begun = 0
        self._acknowledged_steps = 0
        self._logged_steps = 0
        """The steps of all committed requests. The operator sends no idempotency key, so a retry may pay twice."""

    def booted(self, node: SimulatedNode) -> None:
        """Give a new process small leases on the balance, so that it renews them often."""
        node.core.context.usage.lease_steps = LEASE_STEPS

    def begin(self) -> None:
        self._begun = PAYMENTS
        for _ in range(PAYMENTS):
            messages = self._source.choice(PAID_FOR)
            self.world.after(self._source.uniform(0.0, SAFETY_MS), "call", self._pay, messages, self._answers.append)

    def unfinished(self) -> list[str]:
        """Payments in flight. One that arrived while the balance is being exhausted would make paid messages look unpaid."""
        return ["a payment is in flight"] if len(self._answers) < self._begun else []

    def entry_committed(self, commands: list[LogCommand]) -> None:
        self._logged_steps += sum(
            msgspec.json.decode(each.payload)["steps"] for each in commands if each.channel == FUND_CHANNEL
        )

    def finished(self) -> None:
        self._check_total()

    def _pay(self, messages: int, on_reply: Callable[[Reply], None]) -> None:
        steps = messages * cost_of("ring")

        def answered(reply: Reply) -> None:
            if reply.failure is None:
                self._acknowledged_steps += steps
            on_reply(reply)

        self.world.operate(FUND_CHANNEL, Kind.SEND, msgspec.json.encode({"space": SPACE, "steps": steps}), answered)

    def _check_total(self) -> None:
        """Compare each node's total of payments with the operator's own, once the nodes have had time to learn of all."""
        least, most = self._acknowledged_steps, self._logged_steps
        for node in self.world.running():
            paid = sum(each.paid for each in node.core.metadata.current.balances if each.space == SPACE)
            if not least <= paid <= most:
                raise Violation("balances", f"{node.name} knows of {paid} paid steps, but {least} to {most} were paid")

    def use_up(self) -> None:
        """Set an alarm, write until the balance is exhausted, read, pay, wait for the alarm, and write again.

        Raises Violation.
        """
        world = self.world
        self._paid(10)
        while self._ask(Kind.CREATE, "").failure is not None:  # the workload may have failed to create it
            self._paid(10)
        while self._ask(Kind.SEND, "order").failure is not None:
            self._paid(10)
        due_ms = world.now_ms + DUE_MS
        while any(
            (ACCOUNTS, SPACE) in each.cache.unready.busy for node in world.running() for each in node.core.replicas.values()
        ):
            world.run_until(world.now_ms + 1.0)
        account = world.final_view((ACCOUNTS, SPACE), world.clients[0].name) or {"paid": 0, "left": 0}
        most = max(0, account["left"] + self._logged_steps - account["paid"]) + 2 * LEASE_STEPS * len(world.running())
        taken = 0
        while self._ask(Kind.SEND, "ring").failure is None:
            taken += 1
            if taken * cost_of("ring") > most + cost_of("ring"):
                raise Violation(
                    "balances", f"{SPACE} accepted {taken} messages, but its balance covers {most / cost_of('ring'):.1f}"
                )
        world.marks["balances_used_up"] += 1
        world.run_until(due_ms)
        if self._has_alarm():
            world.marks["alarms_unpaid"] += 1
        self._paid(10_000)
        ends_ms = world.now_ms + ANSWERED_MS
        while self._has_alarm():  # before the next message, which would make the leader notice the alarm anyway
            if world.now_ms > ends_ms:
                raise Violation("balances", f"the balance of {SPACE} was refilled, but the alarm of {KEY} did not fire")
            world.run_until(world.now_ms + LOOK_MS)
        if (failure := self._ask(Kind.SEND, "ring").failure) is not None:
            raise Violation("balances", f"the balance of {SPACE} was refilled, but it still rejects writes: {failure.message}")

    def _has_alarm(self) -> bool:
        """Read whether the document's alarm is still pending. Raises Violation."""
        reply = self._ask(Kind.READ, "")
        if reply.failure is not None:
            raise Violation("balances", f"{SPACE} stopped serving reads")
        return bool(msgspec.json.decode(reply.payload)["ordered"])

    def _paid(self, messages: int) -> None:
        """Pay, and wait until all nodes know of the payment."""
        replies: list[Reply] = []
        self._pay(messages, replies.append)
        self.world.run_until(self.world.now_ms + ANSWERED_MS, lambda: bool(replies), 1.0)
        if not replies or replies[0].failure is not None:
            raise Violation("balances", f"no node accepted a payment: {replies}")
        self.world.run_until(self.world.now_ms + NOTICED_MS)
        self._check_total()

    def _ask(self, kind: Kind, channel: str) -> Reply:
        """Run one operation. Raises Violation for any error except an exhausted balance or an existing document."""
        replies: list[Reply] = []
        key = b"" if kind is Kind.READ else self._source.randbytes(16)
        operation = Operation(0, kind.value, SPACE, KEY, "payer@sim", channel, b"" if kind is Kind.READ else b"{}", key)
        UnaryCall(self.world, self._source, operation, replies.append).start()
        self.world.run_until(self.world.now_ms + ANSWERED_MS, lambda: bool(replies), 1.0)
        if not replies:
            raise Violation("balances", f"{SPACE}/{KEY} did not respond to {kind.name}")
        failure = replies[0].failure
        if failure is not None and failure.reason == DocumentExists.reason:
            return msgspec.structs.replace(replies[0], failure=None)
        if failure is not None and failure.reason != BalanceExhausted.reason:
            raise Violation("balances", f"{SPACE}/{KEY} rejected {kind.name}: {failure.reason} {failure.message}")
        return replies[0]
