"""Serves the static files of a bundle over HTTP, at a document's address and at a space's host name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.documents.http.requests import Request, payload_of
from cluster.documents.http.static_files import STATIC
from cluster.documents.runtime import PAGE_CHANNEL
from cluster.gateway.client_files import ICON
from cluster.gateway.guard import Scope
from cluster.gateway.hosting import HOSTED_FILE
from cluster.gateway.http_errors import NOT_FOUND, error_answer
from cluster.gateway.http_files import Outcome
from cluster.gateway.http_ranges import in_part
from cluster.gateway.http_replies import Steps, answer_of
from cluster.session.operations import Consistency, Kind, Operation, Reply
from cluster.shard.model.entries import NOBODY

STATIC_PATH: Final = f"/{STATIC}/"


def may_be_public(method: str, path: str | None) -> bool:
    """Whether a request may be for a public file: a document's page or one of its static assets."""
    return method in ("GET", "HEAD") and (path in (None, "/") or path.startswith(STATIC_PATH))


def public_read(space: str, key: str, request: Request) -> Operation:
    """Build the read of a public file. Any replica can serve it, without running a document."""
    asked = Operation(0, Kind.READ.value, space, key, NOBODY, PAGE_CHANNEL, payload_of(request))
    asked.consistency = Consistency.ANY.value
    return asked


def hosted_file(scope: Scope, space: str, key: str, request: Request, headers: Mapping[str, str], *, has_page: bool) -> Steps:
    """Serve a public file at a space's host name. A request for a missing file never reaches a document."""
    file: Outcome = (yield public_read(space, key, request)) if has_page else NOT_FOUND
    if isinstance(file, Reply):
        status, lines, body = answer_of(file, headers, reads=True)
        lines.append((b"server-timing", b'moot-space;desc="%b"' % space.encode()))  # the page's URL does not name it
        return in_part((status, lines, body), headers if scope["method"] == "GET" else {})
    if scope[HOSTED_FILE] == ICON:
        return 204, [(b"cache-control", b"no-store")], b""
    return error_answer(file, headers.get("accept", ""))
