"""Reports the usage of spaces, and funds their balances (prepaid quotas of steps)."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import Applied, ClusterError, InvalidRequest, Unavailable
from cluster.foundation.access import CLUSTER_AUTHORITY
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.admin.context import AdminContext, Row, list_limit
from cluster.node.admin.spaces import deployments
from cluster.node.admin.spaces.commits import wait_until_known
from cluster.node.system_document import send_until_answered
from cluster.shard.model.usage import ACCOUNTS, StepCounts

ACCOUNT: Final = Path(__file__).with_name("account.py")


async def fund_space(context: AdminContext, request: Row) -> Row:
    """AdminService.FundSpace. Returns once the payment has reached all connected nodes."""
    space = request["space"]
    metadata = context.core.metadata
    metadata.space(space)
    if space == ACCOUNTS:
        raise InvalidRequest("the built-in space for accounts cannot have a balance")

    if metadata.find_space(ACCOUNTS) is None:
        code: Row = {"bundle": b"", "files": [{"path": ACCOUNT.name, "content": ACCOUNT.read_bytes()}], "plan": None}
        prepared = await deployments.prepare_deployment(
            context, {"space": ACCOUNTS, "settings": {}, "hosts": [], "force": False, "check_only": False, **code}
        )
        await prepared.run()

    wanted = {name: request[name] for name in ("space", "steps", "daily", "reason")}
    answer = await context.system_document.decide("fund", {**wanted, "limited": not request["unlimited"]})
    await wait_until_known(context, answer["version"])

    try:
        return {"balance": await _balance(context, space)}
    except ClusterError as error:  # the original error implies that nothing changed, so the caller would pay again
        raise Unavailable(
            f"the payment was recorded, but the balance cannot be read now: {error.message}", applied=Applied.YES
        ) from error


async def get_usage(context: AdminContext, request: Row) -> Row:
    """AdminService.GetUsage."""
    context.core.metadata.space(request["space"])
    limit = list_limit(request)
    use = context.core.context.usage.spaces.get(request["space"])
    found: Row = {"balance": await _balance(context, request["space"])}
    if use is not None:
        found |= {"steps": use.steps, "steps_read": use.read}
        found |= {"documents": _most(use.documents, limit), "principals": _most(use.principals, limit)}
    return found


def _most(uses: StepCounts, limit: int) -> list[Row]:
    return [{"name": name, "steps": steps} for name, steps in uses.most(limit)]


async def _balance(context: AdminContext, space: str) -> Row | None:
    """Return a space's balance, or None if it never had one."""
    balance = next((each for each in context.core.metadata.current.balances if each.space == space), None)
    if balance is None:
        return None
    reader = f"{context.core.node}@{CLUSTER_AUTHORITY}"
    reply = await send_until_answered(context.ask, Operation(1, Kind.READ, ACCOUNTS, space, reader), keyed=False)
    account = msgspec.json.decode(reply.payload, type=dict[str, int])
    return {
        "paid": balance.paid,
        "left": account["left"] + balance.paid - account["paid"],  # the account may not include the latest payment yet
        "daily": balance.daily,
        "limited": balance.limited,
        "payments": [msgspec.to_builtins(each) for each in map(msgspec.structs.asdict, balance.payments)],
    }
