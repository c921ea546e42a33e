"""Which HTTP handler takes a request: `@read.http("/feed")` and `@on.http("/hook")`.

A path consists of parts, each of them text or a name in braces: "/posts/{number}". The part that stands for a name is given
to the handler's parameter of that name, as str or int. When several paths fit, text is preferred to names, from the left.

Invariant: method and path of a request alone choose the handler, and at most one handler takes it. Nothing here runs a
handler: execution/instance.py runs writes, get_requests.py runs reads.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, get_args

import msgspec

from cluster.documents import canonical_json
from cluster.documents.declaration.channels import Channel, Refuse
from cluster.documents.declaration.document import Mark
from cluster.documents.handlers.context import Command
from cluster.documents.http.requests import (
    JSON_MEDIA_TYPE,
    READ_METHODS,
    RESPONSE_ITEMS,
    TEXT_MEDIA_TYPE,
    WRITE_METHODS,
    BadRequest,
    Request,
    Response,
    answered,
    checked,
    decoded,
)
from cluster.documents.http.static_files import STATIC, StaticFile
from cluster.documents.meter import METER, charge_items
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.documents.state import StateType
from cluster.documents.views.record_redaction import PolicyCheck, Redactor
from cluster.errors import UnknownRoute
from cluster.ids import Principal

ROUTES_MAX: Final = 256
PARTS_MAX: Final = 16
BLOB: Final = "-blob"
"""The path below which the gateway serves the blobs of a document by their hashes, to clients whose view shows them."""
WATCH: Final = "-watch"
"""The path at which the gateway sends the view of a document and its changes."""
TOKEN: Final = "-token"
"""The path at which the gateway of a secure cluster gives a page its token."""
ADD: Final = "-add"
"""The path below which the gateway takes additions to the tallies of a document, by their names."""
AGGREGATE: Final = "-aggregate"
"""The path below which the gateway answers with aggregates over all documents of the space."""
UPLOAD: Final = "-upload"
"""The path at which the gateway takes a file for the messages of the document."""
RESERVED: Final = {STATIC: "the files of the bundle", BLOB: "the files of the document's state"}
RESERVED_IN_NEWER_CODE: Final = {
    WATCH: "the changes of the document",
    TOKEN: "the tokens of its pages",
    ADD: "the tallies of the document",
    AGGREGATE: "aggregates",
}
RESERVED_SINCE_0_3: Final = {UPLOAD: "the files that its messages bring"}
_PART: Final = re.compile(r"[A-Za-z0-9._~-]{1,64}\Z")
_NAMED: Final = re.compile(r"\{([A-Za-z_][A-Za-z0-9_]{0,62})\}\Z")
_INTEGER: Final = re.compile(r"-?[0-9]{1,18}\Z", re.ASCII)
_NO_CONTENT: Final = Response(status=204)
_TAKES_READ: Final = "(self, who: Principal, request: Request)"
_TAKES_WRITE: Final = "(self, ctx: Command, request: Request)"


class Body(StateType):
    """The type of what an HTTP handler returns.

    shown: the type of a JSON body. None for text, and for a Response, which has its own media type.
    """

    __slots__ = ("kind", "shown")

    def __init__(self, kind: type | None, shown: StateType | None) -> None:
        super().__init__("Response" if shown is None else shown.name)
        self.kind = kind
        self.shown = shown

    def admit(self, value: Any, depth: int = 0) -> Any:
        """See StateType."""
        if self.shown is not None:
            return self.shown.admit(value, depth)
        if self.kind is None:
            if value is not None:
                raise TypeError(f"the handler answers nothing, but returned {type(value).__name__}")
            charge_items(RESPONSE_ITEMS)
            return _NO_CONTENT
        if not isinstance(value, self.kind):
            raise TypeError(f"the handler answers {self.kind.__name__}, but returned {type(value).__name__}")
        return Response(value) if isinstance(value, str) else value

    def json_schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        """JSON Schema of a JSON body; the media type of text; empty for a Response."""
        if self.shown is not None:
            return {"contentMediaType": JSON_MEDIA_TYPE, "contentSchema": self.shown.json_schema(definitions)}
        return {"contentMediaType": TEXT_MEDIA_TYPE} if self.kind is str else {}


def as_json(shown: object) -> dict[str, Any]:
    """The response with this JSON body."""
    return {"status": 200, "media_type": JSON_MEDIA_TYPE, "text": canonical_json.encode(shown).decode()}


class _JsonBodyRedactor:
    """Removes hidden fields from a handler's result, and makes it a JSON body."""

    __slots__ = ("_redactor", "per_viewer")

    def __init__(self, redactor: Redactor) -> None:
        self._redactor = redactor
        self.per_viewer = redactor.per_viewer

    def redact(self, value: Any, allows: PolicyCheck) -> Any:
        """See Redactor."""
        return as_json(self._redactor.redact(value, allows))


class Route(Channel):
    """One HTTP handler. It is a channel that clients cannot name: they send a request to HTTP_CHANNEL, and its method and
    path choose the route.

    method, path: as declared.
    parts: of the path. A name in braces is (name, whether it is a number). is_text: whether there is none.
    given: which of `who` and `request` the handler takes.
    query: parameters that a request may name in its query, and whether each is a number.
    """

    __slots__ = ("given", "is_text", "method", "parts", "path", "query")

    def __init__(
        self,
        function: Callable[..., Any],
        method: str,
        path: str,
        parts: tuple[str | tuple[str, bool], ...],
        given: frozenset[str],
        query: dict[str, bool],
        body: Body,
        allow: Callable[..., bool] | None,
    ) -> None:
        super().__init__(HTTP_CHANNEL, function, (), body.shown, allow, viewing=method == "GET")
        self.result = body
        show = self.show
        self.show = answered if body.shown is None else lambda value: as_json(show(value))
        self.redactor = None if self.redactor is None else _JsonBodyRedactor(self.redactor)
        self.method = method
        self.path = path
        self.parts = parts
        self.is_text = all(isinstance(part, str) for part in parts)
        self.given = given
        self.query = query

    @property
    def shape(self) -> tuple[str, ...]:
        """The path with names left out. Routes of equal shape take the same requests."""
        return tuple(part if isinstance(part, str) else "{}" for part in self.parts)

    def fits(self, parts: list[str]) -> bool:
        """Whether the parts of a path fit this route."""
        if len(parts) != len(self.parts):
            return False
        return all(_fits(wanted, part) for wanted, part in zip(self.parts, parts, strict=True))

    def arguments_of(self, request: Request) -> dict[str, Any]:
        """The arguments of the handler, beside the document and `ctx` or `who`."""
        arguments: dict[str, Any] = {"request": request} if "request" in self.given else {}
        for wanted, part in () if self.is_text else zip(self.parts, parts_of(request.path), strict=True):
            if not isinstance(wanted, str):
                name, number = wanted
                arguments[name] = int(part) if number else part
        for name, number in self.query.items():
            value = request.query.get(name)
            if number and value and not _INTEGER.match(value):
                raise BadRequest(f"{name} is no whole number")
            if value or (value is not None and not number):  # forms send fields that are left empty
                arguments[name] = int(value) if number else value
        return arguments

    def arguments(self, payload: bytes) -> dict[str, Any]:
        """See Channel. For a request that writes."""
        return self.arguments_of(decoded(payload))

    def schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        """How to call the route, and what it answers."""
        assert isinstance(self.result, Body)
        answer = self.result.json_schema(definitions)
        shown = {"method": self.method, "path": self.path, "parameters": _types(self.parts), "answer": answer}
        return shown | ({"query": _types(self.query.items())} if self.query else {})


def _types(named: Iterable[str | tuple[str, bool]]) -> dict[str, Any]:
    """JSON Schema of each name in braces or in the query."""
    return {one[0]: {"type": "integer" if one[1] else "string"} for one in named if not isinstance(one, str)}


def _fits(wanted: str | tuple[str, bool], part: str) -> bool:
    if isinstance(wanted, str):
        return part == wanted
    return bool(_INTEGER.match(part)) if wanted[1] else bool(part)


def parts_of(path: str) -> list[str]:
    """The parts of a path; none of "/"."""
    return path[1:].split("/") if path != "/" else []


class _Line(msgspec.Struct):
    """The part of a request's payload that chooses the route."""

    method: str
    path: str


_line_of = msgspec.json.Decoder(_Line).decode


class Routes:
    """All HTTP handlers of a class, and the static files of its bundle by path."""

    __slots__ = ("_by_text", "all", "files", "page")

    def __init__(self) -> None:
        self.all: list[Route] = []
        self._by_text: dict[tuple[str, str], Route] = {}
        """Those without names in their paths, by method and path. Text is preferred, so no other route takes their requests."""
        self.files: Mapping[str, StaticFile] = {}
        self.page = ""
        """The path of the file that everybody is shown at "/". Then all files are for everybody."""

    def add(self, route: Route) -> str:
        """Add a route. Returns the reason when it cannot be added."""
        for known in self.all:
            if known.method == route.method and known.shape == route.shape:
                return f"{route.method} {route.path} is taken by {known.function.__name__} already"
        if len(self.all) >= ROUTES_MAX:
            return f"a class has at most {ROUTES_MAX} HTTP handlers"
        if route.is_text:
            self._by_text[route.method, route.path] = route
        self.all.append(route)
        self.all.sort(key=lambda one: [(not isinstance(part, str), str(part)) for part in one.parts])
        if METER.semantics >= 3:  # in older code the names in braces count too, by the alphabet
            self.all.sort(key=lambda one: [(part == "{}", part) for part in one.shape])
        return ""

    def route_of(self, request: Request | _Line) -> Route:
        """The route that takes a request. Raises UnknownRoute."""
        known = self._by_text.get((request.method, request.path))
        if known is not None:
            return known
        parts = parts_of(request.path)
        found = next((route for route in self.all if route.method == request.method and route.fits(parts)), None)
        if found is None:
            raise self.unknown(request)
        return found

    def file_of(self, path: str) -> StaticFile | None:
        """The static file at a path."""
        return self.files.get(self.page if path == "/" else path)

    def unknown(self, request: Request | _Line) -> UnknownRoute:
        """The error for a request that no route takes. Its `allow` lists the methods that the path has."""
        parts = parts_of(request.path)
        methods = {route.method for route in self.all if route.fits(parts)}
        if request.path in self.files:
            methods.add("GET")
        if "GET" in methods:
            methods.add("HEAD")
        why = f"nothing of the document takes {request.method} {request.path}"
        if request.path.startswith(f"/{STATIC}/") and not methods:
            why = f"the package of the document has no file {request.path[1:]}"
        return UnknownRoute(why, allow=", ".join(sorted(methods)))

    def check(self, given: Mapping[str, object]) -> Request:
        """The request in a payload that writes. Raises InvalidPayload, TooLarge or UnknownRoute."""
        request = checked(given)
        if request.method not in WRITE_METHODS:
            raise self.unknown(request)
        self.route_of(request)
        return request

    def of_payload(self, payload: bytes) -> Route:
        """The route of a write whose payload `check` let pass."""
        return self.route_of(_line_of(payload))


def read_route(
    function: Callable[..., Any],
    mark: Mark,
    hints: dict[str, Any],
    type_of_result: Callable[[], StateType | None],
    refuse: Refuse,
) -> Route | None:
    """Read the declaration of one handler. None when it was refused.

    type_of_result: gives the type of a JSON body, and reports a type that state cannot hold.
    """
    writes = mark.kind == "write-http"
    if mark.method not in (WRITE_METHODS if writes else READ_METHODS):
        refuse("http-route", f"no handler takes the method {mark.method!r}", f"use one of {', '.join(WRITE_METHODS)}")
        return None
    names = _path(mark.path, refuse)
    if names is None:
        return None
    taken = _parameters(function, hints, names, writes, refuse)
    if taken is None:
        return None
    numbers, given, query = taken
    body = _body(hints, type_of_result, refuse)
    if body is None:
        return None
    parts = tuple(part if name is None else (name, name in numbers) for part, name in names)
    return Route(function, mark.method, mark.path, parts, given, query, body, mark.allow)


def _path(path: object, refuse: Refuse) -> list[tuple[str, str | None]] | None:
    """The parts of a declared path, each with its name if it is one in braces."""
    fix = 'write it like "/posts/{number}": parts of letters, digits and ._~-, or a name in braces'
    if not isinstance(path, str) or not path.startswith("/"):
        refuse("http-route", "the path of an HTTP handler begins with /", fix)
        return None
    parts: list[tuple[str, str | None]] = []
    for part in parts_of(path):
        named = _NAMED.match(part)
        if named is None and (not _PART.match(part) or part in (".", "..")):
            refuse("http-route", f"the path {path!r} has a part {part!r}", fix)
            return None
        parts.append((part, None if named is None else named[1]))
    if len(parts) > PARTS_MAX:
        refuse("http-route", f"the path {path!r} has more than {PARTS_MAX} parts", "use the query")
        return None
    reserved = RESERVED | RESERVED_IN_NEWER_CODE if METER.semantics >= 2 else RESERVED
    reserved = reserved | RESERVED_SINCE_0_3 if METER.semantics >= 3 else reserved
    if parts and parts[0][0] in reserved:
        refuse("http-route", f"at /{parts[0][0]} there are {reserved[parts[0][0]]}", "choose another path")
        return None
    return parts


def _parameters(
    function: Callable[..., Any], hints: dict[str, Any], names: list[tuple[str, str | None]], writes: bool, refuse: Refuse
) -> tuple[frozenset[str], frozenset[str], dict[str, bool]] | None:
    """The names of the path that are numbers, which of `who` and `request` the handler takes, and what the query may have."""
    takes = _TAKES_WRITE if writes else _TAKES_READ
    parameters = list(inspect.signature(function).parameters.values())[1:]
    given = set()
    if writes:
        if not parameters or hints.get(parameters[0].name) is not Command:
            refuse("signature", f"an HTTP handler that writes takes {takes} and the names of its path", "add the parameter")
            return None
        parameters = parameters[1:]
    elif parameters and parameters[0].name == "who" and hints.get("who") is Principal:
        given.add("who")
        parameters = parameters[1:]
    wanted = [name for _, name in names if name is not None]
    numbers = set()
    query = {}
    for parameter in parameters:
        kind = hints.get(parameter.name)
        if parameter.name == "request" and kind is Request and "request" not in wanted:
            given.add("request")
        elif parameter.name in ("who", "request") and parameter.name not in wanted:
            refuse("signature", f"{parameter.name} is no name of the path", f"take {takes} and the names of the path")
            return None
        elif parameter.name not in wanted and parameter.default is not parameter.empty and METER.semantics >= 2:
            if (kind := _plain(kind)) in (str, int):
                query[parameter.name] = kind is int
            # another path of the handler, or a message, gives the others
        elif parameter.name not in wanted or (kind := _plain(kind)) not in (str, int):
            reason = f"{parameter.name} is neither `request: Request` nor, as str or int, a name of the path"
            refuse("signature", reason, f"take {takes} and the names of the path")
            return None
        elif kind is int:
            numbers.add(parameter.name)
    missing = [name for name in wanted if name not in {parameter.name for parameter in parameters}]
    if missing or len(set(wanted)) < len(wanted):
        reason = f"the handler has no parameter {missing[0]}" if missing else "a name is in the path twice"
        refuse("http-route", f"{reason}, and the path names it", "take every name of the path, each once")
        return None
    return frozenset(numbers), frozenset(given), query


def _plain(kind: object) -> object:
    """`int` for `int | None`: a parameter that not every path gives."""
    kinds = set(get_args(kind)) - {type(None)}
    return kinds.pop() if len(kinds) == 1 and METER.semantics >= 2 else kind


def _body(hints: dict[str, Any], type_of_result: Callable[[], StateType | None], refuse: Refuse) -> Body | None:
    """What the handler answers."""
    if "return" not in hints:
        refuse("annotation", "the result has no type", "write `-> Response`, `-> str`, `-> None` or what is answered as JSON")
        return None
    result = hints["return"]
    if result is type(None):
        return Body(None, None)
    if result in (Response, str):
        return Body(result, None)
    shown = type_of_result()
    return None if shown is None else Body(None, shown)
