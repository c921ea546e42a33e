"""Serves the static files of a bundle over HTTP, at a document's address and at a space's host name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from cluster.documents.http.requests import REQUEST_PATH_BYTES_MAX, Request, payload_of
from cluster.documents.http.static_files import STATIC
from cluster.documents.runtime import PAGE_CHANNEL
from cluster.errors import UnknownRoute
from cluster.foundation.session.operations import Consistency, Failure, Kind, Operation, Reply
from cluster.router.http.client_files import ICON
from cluster.router.http.guard import BY_ENCODING, Scope
from cluster.router.http.replies import Steps, answer_of, redirect
from cluster.router.http.responses.compression import Compress, accepts_gzip, is_compressible
from cluster.router.http.responses.errors import NOT_FOUND, Headers, error_answer
from cluster.router.http.responses.ranges import failed_precondition, in_part
from cluster.router.http.virtual_hosts import HOSTED_FILE, OriginalUrl
from cluster.router.sessions.transfers import Outcome
from cluster.shard.model.entries import NOBODY

STATIC_PATH: Final = f"/{STATIC}/"


def may_be_public(method: str, path: str | None) -> bool:
    """Whether a request may be for a public file: a document's page or one of its static assets."""
    return method in ("GET", "HEAD") and (path in (None, "/") or path.startswith(STATIC_PATH))


def public_read(space: str, key: str, request: Request) -> Operation:
    """Build the read of a public file. Any replica can serve it, without running a document."""
    operation = Operation(0, Kind.READ.value, space, key, NOBODY, PAGE_CHANNEL, payload_of(request))
    operation.consistency = Consistency.ANY.value
    return operation


def hosted_file(scope: Scope, space: str, key: str, request: Request, headers: Mapping[str, str], *, has_page: bool) -> Steps:
    """Serve a public file at a space's host name. A request for a missing file never reaches a document."""
    target: OriginalUrl = scope[HOSTED_FILE]
    file: Outcome = NOT_FOUND
    paths = _candidates(request.path, target.path) if has_page else ()
    for path in paths:
        file = yield public_read(space, key, replace(request, path=path))
        if isinstance(file, Reply):
            if path == f"/{STATIC}{target.path}/":  # relative links need the slash
                return redirect(target.raw_path + b"/", target.query_string)
            status, lines, body = yield from static_answer(file, scope["method"], headers)
            lines.append((b"server-timing", b'moot-space;desc="%b"' % space.encode()))  # the page's URL does not name it
            return status, lines, body
        if file.reason != UnknownRoute.reason:
            break

    if target.path == ICON:
        return 204, [(b"cache-control", b"no-store")], b""
    assert isinstance(file, Failure)
    return error_answer(file, headers.get("accept", ""))


def _candidates(path: str, original: str) -> list[str]:
    """The paths to try in order. What was taken for a route may be a file or a directory, which wins over the page."""
    file = f"/{STATIC}{original}"
    if path != "/" or original == "/" or len(f"{file}.html".encode()) > REQUEST_PATH_BYTES_MAX:
        return [path]
    return [file, "/"] if file.endswith("/") else [file, f"{file}/", f"{file}.html", "/"]


def static_answer(file: Reply, method: str, headers: Mapping[str, str]) -> Steps:
    """Respond with a static file: the requested range of it, or all of it, compressed if possible.

    A compressed file has the weak form of the file's ETag. That validates either encoding, but never satisfies If-Range, so a
    client cannot join a part of one encoding to a part of the other.
    """
    status, lines, body = answer_of(file, headers, reads=True)
    if failed := failed_precondition(status, lines, headers.get("if-match")):
        return failed

    lines.append(BY_ENCODING)
    named = dict(lines)
    ranged = headers if method == "GET" else {}
    weak_tag = b"W/" + named.get(b"etag", b"").removeprefix(b"W/")
    if status == 304 and weak_tag.decode() in headers.get("if-none-match", ""):
        return status, _replace_headers(lines, {b"etag": weak_tag}), body

    is_wanted = status == 200 and "range" not in ranged and accepts_gzip(headers.get("accept-encoding", ""))
    if is_wanted and is_compressible(named.get(b"content-type", b""), len(body)):
        compressed: bytes | None = yield Compress(body)
        if compressed is not None and len(compressed) < len(body):
            changed = {b"etag": weak_tag, b"content-encoding": b"gzip", b"content-length": b"%d" % len(compressed)}
            return status, _replace_headers(lines, changed), compressed
    return in_part((status, lines, body), ranged)


def _replace_headers(lines: Headers, changed: Mapping[bytes, bytes]) -> Headers:
    return [*(line for line in lines if line[0] not in changed), *changed.items()]
