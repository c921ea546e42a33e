"""Releases the alarms and asks that are suspended after a restore from an archive."""

from __future__ import annotations

from cluster.node.admin.context import AdminContext, Row


async def release_alarms(context: AdminContext, request: Row) -> Row:
    """AdminService.ReleaseAlarms. Raises InvalidRequest if the cluster was not restored, or the rate is out of range."""
    await context.system_document.decide("release", {"per_second": request["per_second"]})
    return {}
