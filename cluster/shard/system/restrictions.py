"""The restrictions of an authority, which a repeated request to add it lifts unless it repeats them.

The system document compares `restrictions_of` with a logged value, so its result for given metadata must never change.
"""

from __future__ import annotations

from cluster.foundation.access import selection_of
from cluster.shard.model.cluster_metadata import ClusterMetadata

Restrictions = tuple[tuple[str, str], ...]


def restrictions_of(metadata: ClusterMetadata, name: str) -> Restrictions:
    """Return pairs of a field of `AddAuthorityRequest` and one of its values.

    A removed authority also has the pair of `removed` and its issuer, which is empty if the cluster signed its tokens.
    """
    found = []
    authority = metadata.access.authority(name)
    if authority is None:
        authority = next((each for each in metadata.removed_authorities if each.name == name), None)
        if authority is None or authority.anonymous is not None:
            return ()
        found.append(("removed", authority.issuer.url if authority.issuer is not None else ""))

    if (issuer := authority.issuer) is not None:
        found += [("spaces", space) for space in issuer.spaces]
        found += [("email_if", claim) for claim in selection_of(metadata.claims, name).email_if]
        if not issuer.fetched:
            found.append(("keys", ""))
        if issuer.ca:
            found.append(("ca", ""))
    return tuple(found)
