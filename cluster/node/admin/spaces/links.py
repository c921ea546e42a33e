"""Finds the links between deployed spaces that a deployment would break, which then silently have no value."""

from __future__ import annotations

from collections.abc import Collection

from cluster.documents.deploy.checks.link_check import changes_exports, links_newly_broken, may_link, sources_of
from cluster.documents.runtime import Program
from cluster.node.admin.context import AdminContext
from cluster.node.admin.spaces.commits import programs_of
from cluster.shard.model.code.deployments import Space


async def find_broken(
    context: AdminContext, name: str, before: Program | None, after: Program, deployed_with: Collection[str]
) -> list[str]:
    """Describe each such link. Only a change to an export makes this look at the code of spaces that `after` does not name.

    deployed_with: the spaces to ignore, because their code is about to be replaced too.
    """
    sources = sources_of(name, after)
    affects_readers = before is not None and changes_exports(before, after)
    if not sources and not affects_readers:
        return []

    def is_related(space: Space) -> bool:
        if space.name == name or space.name in deployed_with:
            return False
        return space.name in sources or (affects_readers and _may_link(context, space))

    related = list(filter(is_related, context.core.metadata.current.spaces))
    programs = await programs_of(context, *(space.code_hash for space in related))
    others = {space.name: program for space, program in zip(related, programs, strict=True)}
    return links_newly_broken(name, before, after, others)


def _may_link(context: AdminContext, space: Space) -> bool:
    bundle = context.core.code.bundles.get(space.code_hash)
    return bundle is None or may_link(bundle)
