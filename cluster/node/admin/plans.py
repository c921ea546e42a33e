"""The two phases of an admin call that can lose data or widen access: it is prepared, and then executed with consent.

Invariants
- Preparing a call changes nothing.
- A call executes the plan that it has prepared, or nothing. If its effects depend on the cluster metadata, its command names
  the state that it expects, and the system document rejects the command in any other state.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Final, NamedTuple

from cluster.foundation.consent import Effect, Plan
from cluster.node.admin.context import AdminContext, Row

PRECONDITIONS_LOG_VERSION: Final = 9


class Prepared(NamedTuple):
    """A validated call that has not changed anything yet. `execute` makes the change, and returns the response."""

    plan: Plan
    execute: Callable[[], Awaitable[Row]]

    async def run(self, consent: str = "") -> Row:
        """Execute the call. Raises ConsentRequired unless the consent suits its plan."""
        self.plan.check(consent)
        return await self.execute()


def plan_of(context: AdminContext, method: str, subject: object, effects: Iterable[Effect]) -> Plan:
    """Return the plan of a call in this cluster. subject: as in `Plan.of`."""
    return Plan.of([context.cluster_id, method, subject], effects)


def precondition(context: AdminContext, **fields: object) -> Row:
    """Return these fields of a command, or none while the cluster admits nodes that would reject them."""
    return fields if context.core.metadata.current.log_version >= PRECONDITIONS_LOG_VERSION else {}


def plan_row(plan: Plan) -> Row:
    """Return an OperationPlan message."""
    return {"digest": plan.digest, "effects": [{"kind": each.kind.value, "text": each.text} for each in plan.effects]}
