"""An HTTP client interface for document tests: `ann.http.post("/notes", json={"text": "tea"})`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, TypedDict, TypeVar, Unpack
from urllib.parse import parse_qsl, unquote, urlencode

import msgspec

from cluster.documents import sent_values
from cluster.documents.http.multi_dict import MultiDict
from cluster.documents.http.requests import FORM_MEDIA_TYPE, JSON_MEDIA_TYPE, Request, decode_request, payload_of
from cluster.documents.http.response_headers import response_of

ResultT = TypeVar("ResultT")


class Headers(dict[str, str]):
    """HTTP response headers, stored with lower-case names. Lookup is case-insensitive."""

    def __getitem__(self, name: str) -> str:
        return super().__getitem__(name.lower())

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and super().__contains__(name.lower())

    def get(self, name: str, default: Any = None) -> Any:
        """Return the value of a header, or `default`."""
        return super().get(name.lower(), default)


@dataclass(frozen=True, slots=True)
class Answer:
    """The HTTP response that a test receives from a handler or for a static file.

    headers: the response headers, except those that a node adds to every response.
    """

    status: int
    body: bytes = b""
    media_type: str = ""
    headers: dict[str, str] = field(default_factory=Headers)

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode()

    @property
    def json(self) -> Any:
        """The body, decoded as JSON."""
        return msgspec.json.decode(self.body)


def answer_of(plain: Mapping[str, Any], payload: bytes) -> Answer:
    """Build an Answer from a document's result `plain` for the request in `payload`."""
    request = decode_request(payload)
    asked = request.headers.get("if-none-match", "")
    status, headers, body = response_of(plain, asked, reads=request.method == "GET")
    return Answer(status, body, plain.get("media_type", ""), Headers(headers))


class Sent(TypedDict, total=False):
    """The optional keyword arguments of a test's HTTP request. `media_type` applies only to `body`, not to `json` or `form`.

    A list in `form` repeats its name.
    """

    json: object
    form: Mapping[str, str | list[str]] | None
    body: bytes
    media_type: str
    headers: Mapping[str, str] | None


class Requests(Generic[ResultT]):
    """An HTTP client with which a test sends requests to a document as one user.

    send: called with the request, its encoded payload, and the test's original keyword arguments.
    Every method raises InvalidPayload or TooLarge for a malformed or oversized request.
    """

    def __init__(self, send: Callable[[Request, bytes, Sent], ResultT]) -> None:
        self._send = send

    def get(self, path: str, headers: Mapping[str, str] | None = None) -> ResultT:
        """Send a GET request. `path` is relative to the document and may include a query: `/notes?page=2`."""
        return self.request("GET", path, headers=headers)

    def post(self, path: str, **sent: Unpack[Sent]) -> ResultT:
        """Send a POST request with a JSON, form or raw body."""
        return self.request("POST", path, **sent)

    def put(self, path: str, **sent: Unpack[Sent]) -> ResultT:
        """Send a PUT request. The arguments are as for `post`."""
        return self.request("PUT", path, **sent)

    def patch(self, path: str, **sent: Unpack[Sent]) -> ResultT:
        """Send a PATCH request. The arguments are as for `post`."""
        return self.request("PATCH", path, **sent)

    def delete(self, path: str, **sent: Unpack[Sent]) -> ResultT:
        """Send a DELETE request. The arguments are as for `post`."""
        return self.request("DELETE", path, **sent)

    def request(self, method: str, path: str, **sent: Unpack[Sent]) -> ResultT:
        """Send a request with any method. The other arguments are as for `post`."""
        for unknown in sent.keys() - Sent.__annotations__.keys():
            raise TypeError(f"unknown argument {unknown}=; use {', '.join(f'{name}=' for name in Sent.__annotations__)}")
        body = sent.get("body", b"")
        media_type = sent.get("media_type", "").partition(";")[0].strip().lower()
        if (json := sent.get("json")) is not None:
            body = sent_values.encode(json)
            media_type = JSON_MEDIA_TYPE
        elif (form := sent.get("form")) is not None:
            body = urlencode(form, doseq=True).encode()
            media_type = FORM_MEDIA_TYPE
        where, _, query = path.partition("?")
        where = "/".join(map(unquote, where.split("/")))
        given = {name.lower(): value for name, value in (sent.get("headers") or {}).items()}
        request = Request(method, where, MultiDict(parse_qsl(query, keep_blank_values=True)), given, body, media_type)
        return self._send(request, payload_of(request), sent)
