"""The admin call that saves a safety copy (`cluster.node.safety_copies`) before a quorum recovery."""

from __future__ import annotations

from cluster.node.admin.context import AdminContext, Row


async def save_safety_copy(context: AdminContext, request: Row) -> Row:
    """AdminService.SaveSafetyCopy: durably copy this node's data directory. Raises StorageFull or StorageError."""
    copy = await context.safety_copies.save(request["token"], context.wall_ms())
    return {"path": copy.path, "expires_ms": copy.expires_ms}
