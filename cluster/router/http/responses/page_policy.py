"""The security headers of responses about documents, including the Content Security Policy of their pages."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate
from typing import Final

from cluster.documents.http.content_policy import DEFAULT_POLICY, extended_policy
from cluster.router.auth.logins import LoginProvider

POLICY_BYTES_MAX: Final = 1440
"""The size up to which nodes are added to a page's policy. A handler then has half of nginx's 4 KiB for headers."""
SECURITY_HEADERS: Final = (
    (b"content-security-policy", DEFAULT_POLICY.encode()),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"referrer-policy", b"same-origin"),
    (b"vary", b"authorization, moot-principal"),
    (b"x-content-type-options", b"nosniff"),
)


def policy_of(path: str, extensions: Mapping[str, str], logins: Iterable[LoginProvider], nodes: Sequence[str] = ()) -> bytes:
    """The policy of a page: the default, what its space adds, the space's identity providers, and the nodes for failover.

    path: the page's path.
    extensions: the setting `page_policy`, by space.
    nodes: the WebSocket URLs of the nodes. As many are listed as fit into `POLICY_BYTES_MAX`.
    """
    space = path.lstrip("/").partition("/")[0]
    extension = extensions.get(space, "")
    origins = " ".join(origin for each in logins if not each.spaces or space in each.spaces for origin in each.reach)
    room = POLICY_BYTES_MAX - len(DEFAULT_POLICY) - len(extension) - 2 * len(origins)
    listed = " ".join(nodes[: bisect_right(list(accumulate(len(node) + 1 for node in nodes)), room)])
    return extended_policy(f"connect-src {listed} {origins}; frame-src {origins}; {extension}").encode()
