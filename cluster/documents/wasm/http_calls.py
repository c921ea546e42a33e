"""The JSON encoding of HTTP requests and responses for WebAssembly guests. docs/authoring/wasm.md lists the members."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec

from cluster.documents.http.bad_request import BadRequest
from cluster.documents.http.multi_dict import MultiDict, grouped
from cluster.documents.http.requests import Request, Response
from cluster.documents.state import StateType

FORM: Final = "form"
"""The value of a route's `body` that selects an HTML form instead of a JSON type."""


class _Answered(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An HTTP response as a guest encodes it. The fields are those of Response."""

    body: str = ""
    status: int = 200
    media_type: str = ""
    headers: dict[str, str] = {}


class ResponseType(StateType):
    """The result type of a WebAssembly guest's HTTP handler that declares no result type.

    Such a handler returns a complete HTTP response.
    """

    __slots__ = ()

    def from_json(self, value: Any, depth: int = 0) -> Any:
        """See StateType."""
        try:
            answered = msgspec.convert(value, _Answered)
        except msgspec.ValidationError as error:
            raise ValueError(str(error)) from None
        return Response(answered.body, answered.status, answered.media_type, answered.headers)


RESPONSE: Final = ResponseType("Response")


def body_reader(body: str, annotation: Any, kind: StateType | None) -> Callable[[Request], Any]:
    """Return a function that decodes a request's body to JSON and raises BadRequest if the body is invalid.

    body: the route's `body` in the manifest: a type, `form`, or empty for text.
    annotation, kind: that type as a Python annotation and as a StateType.
    """
    if body == FORM:
        return Request.form
    if kind is None:
        return Request.text
    return lambda request: kind.to_json(kind.admit(request.json(annotation)))


def request_json(request: Request, body_of: Callable[[Request], Any], *, repeated_names: bool) -> dict[str, Any]:
    """Build the `http` member of a guest's request. Raises BadRequest. repeated_names: see `manifest.Route`."""
    fields_json = grouped if repeated_names else _single_values
    body = body_of(request)
    return {
        "method": request.method,
        "path": request.path,
        "query": fields_json(request.query),
        "headers": dict(request.headers),
        "media_type": request.media_type,
        "body": fields_json(body) if isinstance(body, MultiDict) else body,
    }


def _single_values(fields: Mapping[str, str]) -> dict[str, Any]:
    """Return the value of each name. Raises BadRequest for a repeated one, because the guest may read any of them."""
    values = {}
    for name in fields:
        try:
            values[name] = fields[name]
        except BadRequest:
            advice = "send one, or declare `repeated_names` for the route, as the current moot-client does"
            raise BadRequest(f"the request has several values for {name!a}: {advice}") from None
    return values
