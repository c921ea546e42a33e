"""Releases the alarms and asks that a restore from an archive holds back."""

from __future__ import annotations

from cluster.node.admin.context import AdminContext, Row


async def release_alarms(context: AdminContext, request: Row) -> Row:
    """AdminService.ReleaseAlarms. Raises InvalidRequest if nothing was restored, or the rate is out of its range."""
    await context.system_document.decide("release", {"per_second": request["per_second"]})
    return {}
