"""The HTTP server of `moot dashboard`, which serves the UI's files, a JSON API and a stream of Server-Sent Events.

    GET  /api/live                                    events: `status`, in the format of `moot status --json`, and `samples`
    GET  /api/shards?find=n1&limit=12                 shards filtered by ID, node or condition; all if `find` is empty
    GET  /api/spaces                                  the spaces
    GET  /api/failures?space=chat&limit=20            the failures of each given space; see failures.py
    GET  /api/documents?space=chat&prefix=lob&token=  a page of the documents whose keys have the prefix
    GET  /api/match?name=chat/lobby&text=tea          where a document contains the text
    GET  /api/document?name=chat/lobby                a document's metadata
    GET  /api/commands?name=chat/lobby&last=50        a page of its commands up to a step; the latest if `last` is empty
    GET  /api/past?name=chat/lobby&step=3&as=         a principal's view at a step; by default, the latest full state
    GET  /api/why?name=chat/a&path=/topic&count=50    the last commands that changed a value
    POST /api/line {action, fields}                   the command line for an action; see actions.py
    POST /api/do {action, fields}                     runs the action and returns the command's outcome and output

Errors are JSON: {"error": {reason, message, next, details}}.

Invariants
- Only /api/do changes the cluster, and it is disabled if the server has no actions.
- For a secure cluster, every call requires the key at the end of the dashboard's URL, because the server has the credentials of
  the user who started it and other local users can connect to it. The key is in the fragment, which browsers never send.
"""

from __future__ import annotations

import asyncio
import hmac
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from importlib import resources
from typing import Any, Final

import msgspec
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route

from cluster.errors import ClusterError, InvalidRequest, OutcomeUnknown, PermissionDenied, Unauthenticated
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.suggestions import command_line, moot, split_at_commands
from cluster.ids import DocumentId, Principal, check_space
from cluster.router.http.guard import Guard, Site
from cluster.router.http.responses.errors import STATUSES
from cluster.router.http_server import HOST, settings_of
from cluster.tools.dashboard.actions import Actions
from cluster.tools.dashboard.failures import space_failures
from cluster.tools.dashboard.history_cache import HistoryCache
from cluster.tools.dashboard.holders import Holders
from cluster.tools.dashboard.poller import MetricsPoller
from cluster.tools.dashboard.search import Finder
from cluster.tools.dashboard.shards import shards_page
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.next_steps import next_step
from cluster.tools.rpc.rows import Row, rows_of
from cluster.tools.status.load import added_up
from cluster.tools.status.status import Processes
from cluster.tools.web_pages import PAGE_RULES, PageServer, event, handle_http_error, handle_internal_error, one, one_number

MODULES: Final = (
    *("dashboard", "cluster", "busy", "charts", "scale", "spaces", "parts", "actions"),
    *("documents", "document", "answers", "values", "commands"),
)
FILES: Final = {
    "/": ("index.html", "text/html"),
    **{f"/{name}.css": (f"{name}.css", "text/css") for name in ("look", "dashboard")},
    **{f"/{name}.js": (f"{name}.js", "text/javascript") for name in MODULES},
}
STOP_TIMEOUT_S: Final = 1
STATUS_LEFT_OUT: Final = (
    "placement",
    "replicas_lagging",
    "shards_changing",
    "peer_problems",
    "blocked_links",
    "slow_links",
    "shard_map_conflicts",
    "halted",
    "recent_work",
    "voter_sets",
    "replicas_replaying",
    "index_builds",
    "upgrades",
)
"""Status fields that are omitted, because the UI shows them in another form or they can be large."""
_STATUSES: Final = {error.reason: status for error, status in STATUSES.items()}

Call = Callable[[Request], Awaitable[Response]]


class DashboardServer:
    """The HTTP server of the operator dashboard.

    node_routes: returns the cluster's gateways; called every polling round.
    local: the node processes, if the cluster runs on this machine.
    key: the secret that clients must present; empty if every local user has full access to the cluster anyway.
    actions: the changes that the UI may make; None for a read-only dashboard.
    with_selection: adds the options that select the cluster to the commands in a text.
    """

    def __init__(
        self,
        node_routes: Callable[[], Sequence[NodeRoute]],
        local: Processes | None = None,
        key: str = "",
        actions: Actions | None = None,
        with_selection: Callable[[str], str] = str,
    ) -> None:
        self._actions = actions
        self._with_selection = with_selection
        self._routes = node_routes
        self._key = key
        self._changed = asyncio.Event()
        self._streams = 0
        self._readings = MetricsPoller(node_routes, local, self._notify, lambda: self._streams > 0)
        holders = Holders(node_routes)
        running = asyncio.Lock()
        self._pasts = HistoryCache(holders, running)
        self._finder = Finder(holders, running)

        calls: dict[str, Call] = {
            "live": self._live,
            "shards": self._shards,
            "spaces": self._spaces,
            "failures": self._failures,
            "documents": self._documents,
            "match": self._match,
            "document": self._document,
            "commands": self._commands,
            "past": self._past,
            "why": self._why,
        }

        routes = [Route(path, _file, methods=["GET"]) for path in FILES]
        routes += [Route(f"/api/{name}", self._guard(call), methods=["GET"]) for name, call in calls.items()]
        orders: dict[str, Call] = {"line": self._line, "do": self._do}
        routes += [Route(f"/api/{name}", self._guard(call), methods=["POST"]) for name, call in orders.items()]

        handlers: dict[Any, Any] = {
            ClusterError: self._error_response,
            HTTPException: handle_http_error,
            Exception: handle_internal_error,
        }
        self._app = Starlette(routes=routes, exception_handlers=handlers)

    async def serve(self, listening: socket.socket) -> None:
        """Serve on the loopback socket `listening` until the process is signalled to stop."""
        host, port = listening.getsockname()[:2]
        assert host == HOST, "only this machine may connect"

        config = settings_of(Guard(self._app, Site(port), PAGE_RULES))
        config.timeout_graceful_shutdown = STOP_TIMEOUT_S
        server = self._server = PageServer(config)

        following = [asyncio.create_task(each) for each in (self._readings.follow_status(), self._readings.follow_counters())]
        for task in following:
            task.add_done_callback(lambda _: setattr(server, "should_exit", True))  # never serve stale state

        try:
            await server.serve(sockets=[listening])
        finally:
            ended = [task for task in following if task.done()]
            for task in following:
                task.cancel()

        for task in ended:
            task.result()

    def _notify(self) -> None:
        """Wake all event streams to check for new data."""
        self._changed.set()
        self._changed = asyncio.Event()

    def _guard(self, call: Call) -> Call:
        async def answer(request: Request) -> Response:
            if self._key:
                shown = request.headers.get("authorization", "").removeprefix("Bearer ")
                if not hmac.compare_digest(shown.encode(), self._key.encode()):
                    raise Unauthenticated("the access key is missing or wrong: open the full printed URL", cause="page_key")
            return await call(request)

        return answer

    async def _error_response(self, request: Request, error: Exception) -> Response:
        assert isinstance(error, ClusterError)
        only_asked = request.method == "GET" and isinstance(error, OutcomeUnknown)  # a read has no outcome to check
        is_denial = isinstance(error, PermissionDenied)
        step = "" if only_asked or is_denial else next_step(error)
        message = error.message if is_denial else self._with_selection(error.message)
        body = {"reason": error.reason, "message": message, "next": self._step(step), "details": error.details}
        return JSONResponse({"error": body}, status_code=_STATUSES.get(error.reason, 503 if error.retryable else 409))

    def _step(self, text: str) -> list[Row]:
        return parts_of(self._with_selection(text))

    # -- the cluster -------------------------------------------------------------------------------------------------

    async def _live(self, request: Request) -> Response:
        return StreamingResponse(self._server.until_stopped(self._events()), media_type="text/event-stream")

    async def _events(self) -> AsyncGenerator[bytes]:
        readings = self._readings
        shown = Row()
        sampled = 0
        self._streams += 1
        try:
            while True:
                changed = self._changed
                if readings.is_current and readings.status is not shown:
                    shown = readings.status
                    yield event("status", self._status(shown))
                if readings.sampled > sampled:
                    new = readings.sampled - sampled
                    sampled = readings.sampled
                    yield event("samples", list(readings.samples)[-new:])
                await changed.wait()
        finally:
            self._streams -= 1

    def _status(self, status: Row) -> Row:
        """Prepare a status for the UI. `changes` is whether actions are enabled, and `named` whether the user may pick a
        principal.
        """
        status = {**status, "changes": self._actions is not None, "named": not self._key}
        status["restart"] = self._with_selection(moot("dashboard", read_only=self._actions is None))
        if not status["reachable"]:
            texts = [f"{address}: {error}" for address, error in status["errors"].items()]
            if status["state"] == "refused":  # every node gives the same reason
                texts = list(dict.fromkeys(status["errors"].values()))
            severity = "note" if status.get("reason") == PermissionDenied.reason else "error"
            found: list[Row] = [{"severity": severity, "about": "cluster", "text": text, "next": []} for text in texts]
            for last in found[-1:]:
                last["next"] = self._step(status["next"])
            return {**status, "findings": found}
        kept = {name: value for name, value in status.items() if name not in STATUS_LEFT_OUT}
        kept["busy"] = added_up(status["recent_work"])
        return {**kept, "findings": [{**each, "next": self._step(each["next"])} for each in status["findings"]]}

    async def _shards(self, request: Request) -> Response:
        status = self._readings.status
        if not status.get("reachable"):
            raise InvalidRequest("no node has reported the cluster's status yet")
        listed = await ask_one(await self._readings.find_gateway(), "ListShards")
        return JSONResponse(shards_page(listed, status, one(request, "find").strip(), one_number(request, "limit")))

    async def _spaces(self, request: Request) -> Response:
        routes = await gateways(self._routes())
        rows = rows_of((await ask_one(next(iter(routes.values())), "ListSpaces")).spaces)
        return JSONResponse({"spaces": rows, "deploy": self._with_selection("moot space deploy NAME FILE")})

    async def _failures(self, request: Request) -> Response:
        spaces = request.query_params.getlist("space")
        for space in spaces:
            check_space(space)
        limit = one_number(request, "limit")
        routes = await gateways(self._routes())
        rows = await asyncio.gather(*(space_failures(routes, space, limit) for space in spaces))
        for space, row in zip(spaces, rows, strict=True):
            repeat = moot("doc failures", space, repeat=True)
            dismiss = moot("doc failures", space, dismiss=True)
            row["next"] = self._step(f"fix the cause, then: {repeat}; or forget them: {dismiss}")
        return JSONResponse(dict(zip(spaces, rows, strict=True)))

    # -- documents ---------------------------------------------------------------------------------------------------

    async def _documents(self, request: Request) -> Response:
        route = await self._readings.find_gateway()
        page = await self._finder.page(route, one(request, "space"), one(request, "prefix"), one(request, "token"))
        return JSONResponse(page)

    async def _match(self, request: Request) -> Response:
        return JSONResponse(await self._finder.match(_target(request), one(request, "text")))

    async def _document(self, request: Request) -> Response:
        target = _target(request)
        about = await self._pasts.document(target)
        return JSONResponse(about | {"show": self._with_selection(moot("doc show", target))})

    async def _commands(self, request: Request) -> Response:
        return JSONResponse(await self._pasts.commands(_target(request), _number_or_none(request, "last")))

    async def _past(self, request: Request) -> Response:
        who = one(request, "as")
        principal = Principal.parse(who) if who else None
        found = await self._pasts.at(_target(request), _number_or_none(request, "step"), principal)
        return Response(found, media_type="application/json")

    async def _why(self, request: Request) -> Response:
        return JSONResponse(await self._pasts.why(_target(request), one(request, "path"), one_number(request, "count")))

    # -- changes -----------------------------------------------------------------------------------------------------

    async def _line(self, request: Request) -> Response:
        actions, order = await self._parse_order(request)
        return JSONResponse({"line": self._with_selection(actions.line(order.action, order.fields))})

    async def _do(self, request: Request) -> Response:
        actions, order = await self._parse_order(request)
        outcome = await actions.run(order.action, order.fields)
        step = parts_of(outcome.next_step)
        if outcome.consent:
            words = [*actions.command(order.action, order.fields), "--consent", outcome.consent]
            step = self._step(f"to accept this plan, run: {command_line(words)}")
        return JSONResponse({"outcome": outcome.code.name.lower(), "output": outcome.output, "next": step})

    async def _parse_order(self, request: Request) -> tuple[Actions, _ActionRequest]:
        if self._actions is None:
            raise PermissionDenied("this dashboard was started with --read-only")
        try:
            return self._actions, msgspec.json.decode(await request.body(), type=_ActionRequest)
        except UNDECODABLE as error:
            raise InvalidRequest(f"cannot parse the action: {error}") from None


class _ActionRequest(msgspec.Struct, forbid_unknown_fields=True):
    """The request body of /api/line and /api/do: an action and its input fields (see actions.py)."""

    action: str
    fields: dict[str, str]


def _target(request: Request) -> DocumentId:
    return DocumentId.parse(one(request, "name"))


def _number_or_none(request: Request, name: str) -> int | None:
    return one_number(request, name) if one(request, name) else None


async def _file(request: Request) -> Response:
    name, kind = FILES[request.url.path]
    content = resources.files("cluster.tools.dashboard").joinpath("static", name).read_bytes()
    return Response(content, media_type=kind)


def parts_of(text: str) -> list[Row]:
    """Split a suggested next step into plain text and copyable commands."""
    return [{"command" if index % 2 else "text": part} for index, part in enumerate(split_at_commands(text)) if part]
