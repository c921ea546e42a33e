"""Applies to restored metadata the later changes that narrow access, such as revocations, and none that widen it.

Each change counts by itself. A role that was revoked and then granted again therefore stays revoked, because the restore may be
meant to undo that grant. A deleted space returns, because its code and documents are data, but its owners do not.

Applying the record of a recovery uses these rules too (`known_access`), so changing them needs a new log version.

Invariant: the result allows nothing that the restored metadata denies, and nothing that a later change has taken away.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, TypeVar

from msgspec.structs import replace

from cluster.documents.http.content_policy import extension_of, sources_of
from cluster.foundation.access import (
    NODE_AUTHORITY,
    Authority,
    ClaimSelection,
    Grant,
    Issuer,
    Login,
    Revocation,
    Role,
    selection_of,
)
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.settings import SpaceSettings
from cluster.shard.system.access import RemoveAuthority, change

_PLACEHOLDER: Final = "owner-of-{}@" + NODE_AUTHORITY
"""The owner of a space that has lost all others. Without one, every space could read its exports. Nodes have all roles."""
Item = TypeVar("Item")


@dataclass(frozen=True)
class Removals:
    """Restored metadata, before and after later removals.

    undeleted: the restored spaces that were deleted later.
    owned: the spaces that have had an owner at any time since.
    """

    then: ClusterMetadata
    kept: ClusterMetadata
    undeleted: frozenset[str] = frozenset()
    owned: frozenset[str] = frozenset()

    def after(self, history: Sequence[ClusterMetadata]) -> Removals:
        """Return these removals and those between consecutive versions of a cluster's metadata."""
        kept = self.kept
        deleted: dict[str, None] = {}
        owned = set(self.owned)
        for before, after in pairwise(history):
            if after.access != before.access:
                kept = _narrow_access(kept, before, after)
                owned.update(before.access.owners, after.access.owners)
            kept = _narrow_pages(kept, before, after)
            deleted |= dict.fromkeys(after.deleted_spaces[len(before.deleted_spaces) :])

        spaces = {each.name for each in kept.spaces}
        retired = dict.fromkeys([*kept.deleted_spaces, *(name for name in deleted if name not in spaces)])
        kept = replace(kept, deleted_spaces=tuple(retired))
        return Removals(self.then, kept, self.undeleted | (spaces & deleted.keys()), frozenset(owned & spaces))

    @property
    def metadata(self) -> ClusterMetadata:
        """The metadata to restore."""
        placeholders = [Grant(_PLACEHOLDER.format(space), Role.OWNER, space) for space in self.ownerless]
        access = self.kept.access
        return replace(self.kept, access=replace(access, grants=(*access.grants, *placeholders)))

    @property
    def ownerless(self) -> list[str]:
        """The spaces that are left without an owner."""
        return sorted(self.owned - self.kept.access.owners.keys())

    @property
    def descriptions(self) -> list[str]:
        """What stays removed, for the operator."""
        known = set(self.then.access.revocations)
        tokens = [f"the tokens of {each.principal}" for each in self.kept.access.revocations if each not in known]
        python = [f"new Python code in {space}" for space in self.kept.wasm_only if space not in self.then.wasm_only]
        kept = set(_list_permissions(self.kept))
        return [*(each for each in _list_permissions(self.then) if each not in kept), *tokens, *python]


def _remaining(
    kept: Sequence[Item] | None, before: Collection[Item] | None, after: Collection[Item] | None
) -> tuple[Item, ...]:
    """Return the items of `kept` that a change has not removed."""
    removed = set(before or ()).difference(after or ())
    return tuple(each for each in kept or () if each not in removed)


def _narrow_access(kept: ClusterMetadata, before: ClusterMetadata, after: ClusterMetadata) -> ClusterMetadata:
    """Apply one change of `Access`. Changes of logins, claims and `wasm_only` are such changes too, as it logs them."""
    authorities = []
    for each in kept.access.authorities:
        narrowed = _narrow_authority(each, before.access.authority(each.name), after.access.authority(each.name))
        if narrowed is None:
            removed = change(RemoveAuthority(each.name), kept, "", 0)
            kept = replace(removed, access=replace(removed.access, changes=kept.access.changes))
        else:
            authorities.append(narrowed)

    revoked = sorted((*kept.access.revocations, *after.access.revocations), key=lambda each: each.until_s)
    newest: dict[str, Revocation] = {each.principal: each for each in revoked}
    is_rotation = after.access.secrets.number > before.access.secrets.number
    access = replace(
        kept.access,
        nodes=kept.access.nodes if kept.access.secure else after.access.nodes,  # a new cluster registers its keys late
        authorities=tuple(authorities),
        grants=_remaining(kept.access.grants, before.access.grants, after.access.grants),
        revocations=tuple(newest.values()),
        secrets=after.access.secrets if is_rotation else kept.access.secrets,
    )
    restricted = set(after.wasm_only).difference(before.wasm_only)
    return replace(
        kept,
        access=access,
        logins=tuple(_narrow_login(each, before.logins, after.logins) for each in kept.logins),
        claims=tuple(_narrow_claims(each, before.claims, after.claims) for each in kept.claims),
        wasm_only=tuple(sorted(restricted.union(kept.wasm_only))),
    )


def _narrow_authority(kept: Authority, before: Authority | None, after: Authority | None) -> Authority | None:
    """Return what a change leaves of an authority, or None if that is nothing."""
    if before is None or before == after:
        return kept
    if after is None:
        return None
    if kept.anonymous is not None:
        return replace(kept, anonymous=_remaining(kept.anonymous, before.anonymous, after.anonymous))
    if kept.issuer is None or before.issuer is None or after.issuer is None:
        return kept

    spaces = kept.spaces or after.spaces
    if after.spaces and not (spaces := tuple(each for each in spaces if each in after.spaces)):
        return None  # an empty list would mean all spaces
    return replace(kept, issuer=replace(_narrow_issuer(kept.issuer, before.issuer, after.issuer), spaces=spaces))


def _narrow_issuer(kept: Issuer, before: Issuer, after: Issuer) -> Issuer:
    """Return what a change leaves of an issuer's keys and audiences. Without keys, it vouches for nobody, but roles stay."""
    audiences = _remaining(kept.audiences, before.audiences, after.audiences)
    if after.url != before.url or not audiences:
        return replace(kept, keys=(), fetched=False)
    return replace(
        kept,
        audience=audiences[0],
        other_audiences=audiences[1:],
        keys=_remaining(kept.keys, before.keys, after.keys),
        fetched=kept.fetched and after.fetched and after.ca == before.ca,
    )


def _narrow_login(kept: Login, before: Sequence[Login], after: Sequence[Login]) -> Login:
    def find(logins: Sequence[Login]) -> Login:
        return next((each for each in logins if each.authority == kept.authority), Login(kept.authority))

    was = find(before)
    now = find(after)
    client_id = "" if kept.client_id == was.client_id != now.client_id else kept.client_id
    return Login(kept.authority, client_id, _remaining(kept.reach, was.reach, now.reach))


def _narrow_claims(kept: ClaimSelection, before: Sequence[ClaimSelection], after: Sequence[ClaimSelection]) -> ClaimSelection:
    was = selection_of(before, kept.authority)
    now = selection_of(after, kept.authority)
    if was == now:
        return kept
    email_if = tuple(dict.fromkeys((*kept.email_if, *now.email_if))) if kept.email_if and now.email_if else ()
    groups = _remaining(kept.groups, was.groups, now.groups) if now.groups_claim == was.groups_claim else ()
    return replace(kept, email_if=email_if, groups=groups)


def _narrow_pages(kept: ClusterMetadata, before: ClusterMetadata, after: ClusterMetadata) -> ClusterMetadata:
    """Apply one change of host names, or of the settings that open a space to web pages."""
    if (before.hosts, before.settings) == (after.hosts, after.settings):
        return kept
    earlier = {each.space: each for each in before.settings}
    later = {each.space: each for each in after.settings}
    settings = []
    for each in kept.settings:
        was = earlier.get(each.space, SpaceSettings(each.space))
        now = later.get(each.space, SpaceSettings(each.space))
        sources = _remaining(sources_of(each.page_policy), sources_of(was.page_policy), sources_of(now.page_policy))
        origins = _remaining(each.http_origins, was.http_origins, now.http_origins)
        spaces = _remaining(each.page_spaces, was.page_spaces, now.page_spaces)
        policy = extension_of(sources)
        settings.append(replace(each, http_origins=origins or None, page_spaces=spaces or None, page_policy=policy or None))
    return replace(kept, hosts=_remaining(kept.hosts, before.hosts, after.hosts), settings=tuple(settings))


def _list_permissions(metadata: ClusterMetadata) -> Iterator[str]:
    """Describe everything that the metadata allows and that a removal can take away."""
    yield from (f"the role {each} of {each.principal}" for each in metadata.access.grants)
    for authority in metadata.access.authorities:
        yield from _list_trust(authority)
    for login in metadata.logins:
        if login.client_id:
            yield f"the client {login.client_id} of {login.authority}"
        yield from (f"the origin {origin} for pages of {login.authority}" for origin in login.reach)
    for selection in metadata.claims:
        if selection.email_if:
            yield f"the email addresses of {selection.authority} if {', '.join(selection.email_if)}"
        yield from (f"the groups {pattern} of {selection.authority}" for pattern in selection.groups)

    yield from (f"the host name {host} of {space}" for host, space in metadata.hosts)
    for each in metadata.settings:
        yield from (f"{origin} in http_origins of {each.space}" for origin in each.http_origins or ())
        yield from (f"{space} in page_spaces of {each.space}" for space in each.page_spaces or ())
        yield from (f"{name} {source} in page_policy of {each.space}" for name, source in sources_of(each.page_policy))


def _list_trust(authority: Authority) -> Iterator[str]:
    name = authority.name
    yield f"the authority {name}"
    yield from (f"the space {space} for users of {name}" for space in authority.spaces)
    if (issuer := authority.issuer) is None:
        return
    if not issuer.spaces:
        yield f"unrestricted spaces for users of {name}"
    yield from (f"the audience {audience} of {name}" for audience in issuer.audiences)
    if issuer.fetched:  # nodes then replace the keys by themselves
        yield f"the keys that {issuer.url} publishes for {name}"
    else:
        yield from (f"the key {key.id} of {name}" for key in issuer.keys)
