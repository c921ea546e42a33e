"""HTTP requests and responses as documents see them, and their JSON encoding for transport and the log.

A request is an ordinary payload. A handler can observe only its content, so a replay sees the same input as the original
command. Only allowlisted headers are included, and none of them carries secrets. Text bodies are stored as text, to keep a
document's history readable.

Invariant: a request has one canonical encoding, and everything derived from it here (forms, JSON, text) is identical in every
Python version. This module performs no I/O; the gateway builds the requests (router/http/app.py).
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar, cast, get_origin, overload

from cluster.documents import canonical_json
from cluster.documents.api.newer_values import without_unknown
from cluster.documents.http import multipart
from cluster.documents.http.bad_request import BadRequest, validate
from cluster.documents.http.multi_dict import MultiDict, grouped, ungrouped
from cluster.documents.meter import METER, charge, charge_items, charge_since, check_newer
from cluster.documents.sandbox.author_types import TYPES_BY_GUARD
from cluster.documents.state import Blob, StateType, json_coercion, state_type
from cluster.documents.state.errors import known_as
from cluster.documents.state.types import MembersType
from cluster.documents.state.values.dicts import DictType
from cluster.documents.stored_formats import multipart_format3
from cluster.documents.stored_formats.json_bodies import strict_value
from cluster.documents.stored_formats.rules import (
    FULL_MULTIPART,
    HTTP_HEADERS,
    INPUT_HOOKS,
    JSON_COERCION,
    MULTIPART_FORMS,
    NESTED_JSON,
    NESTED_MULTIPART,
    REPEATED_NAMES,
)
from cluster.errors import InvalidName, InvalidPayload, TooLarge

T = TypeVar("T")

REQUEST_BODY_BYTES_MAX: Final = 256 * 1024
REQUEST_PATH_BYTES_MAX: Final = 1024
"""The maximum size of the path after the document's key."""
REQUEST_QUERY_BYTES_MAX: Final = 8 * 1024
"""The maximum total size of the query's names and values."""
REQUEST_HEADER_BYTES_MAX: Final = 2 * 1024
"""The maximum size of one header value."""
MEDIA_TYPE_BYTES_MAX: Final = 256
FORM_FIELDS_MAX: Final = 1000
JSON_DEPTH_MAX: Final = 32
RESPONSE_ITEMS: Final = 8
"""The fixed cost of creating a Response, in addition to the cost of its body."""

READ_METHODS: Final = ("GET",)
WRITE_METHODS: Final = ("POST", "PUT", "PATCH", "DELETE")
REQUEST_HEADERS: Final = (
    "accept",
    "accept-language",
    "ce-id",
    "ce-source",
    "ce-specversion",
    "ce-subject",
    "ce-time",
    "ce-type",
    "content-language",
    "if-match",
    "if-none-match",
    "prefer",
)
"""The request headers that are logged and passed to handlers: content negotiation, preconditions and CloudEvents attributes.
Never add a header that identifies or authenticates the client.
"""
RESPONSE_HEADERS: Final = (
    "cache-control",
    "content-disposition",
    "content-language",
    "etag",
    "last-modified",
    "link",
    "location",
    "preference-applied",
    "retry-after",
)
"""The headers that a handler may set in addition to the media type."""

JSON_MEDIA_TYPE: Final = "application/json"
MULTIPART_MEDIA_TYPE: Final = "multipart/form-data"
FORM_MEDIA_TYPE: Final = "application/x-www-form-urlencoded"
TEXT_MEDIA_TYPE: Final = "text/plain; charset=utf-8"
BYTES_MEDIA_TYPE: Final = "application/octet-stream"

_MEMBERS: Final = ("method", "path", "query", "headers", "media_type", "text", "bytes")
_HEXADECIMAL: Final = {f"{number:02x}": number for number in range(256)}
_NOT_IN_TEXT: Final = re.compile("[\\x00-\\x08\\x0b\\x0c\\x0e-\\x1f]")
"""Control characters other than tabs and line endings. Each takes six bytes in JSON, so such a body is sent as base64."""
_PLAIN_KINDS: Final = (Any, dict, list, dict[str, Any], list[Any])
_MEDIA_TYPE: Final = re.compile(r' *[^ ()<>@,;:\\"/\[\]?=]+/[^ ()<>@,;:\\"/\[\]?=]+ *(?:;.*)?')


def _fold_case(name: Any) -> Any:
    """Lower-case a header name, because HTTP ignores case. Format 1 code must use lower-case names itself."""
    return name.lower() if isinstance(name, str) and METER.semantics >= HTTP_HEADERS else name


@known_as("dict")
class Headers(dict[str, str]):
    """The headers of an HTTP request, with case-insensitive lookup: `headers["Accept"]` is `headers["accept"]`."""

    __slots__ = ()

    def __getitem__(self, name: str, /) -> str:
        return super().__getitem__(_fold_case(name))

    def __contains__(self, name: object, /) -> bool:
        return super().__contains__(_fold_case(name))

    def get(self, name: str, default: Any = None, /) -> Any:
        """See dict.get."""
        return super().get(_fold_case(name), default)


def _by_name(pairs: Iterable[tuple[str, T]] = ()) -> MultiDict[T]:
    """Collect fields for the running code. Earlier formats get a plain dictionary with the last value of each name."""
    if METER.semantics < REPEATED_NAMES:
        return cast("MultiDict[T]", dict(pairs))
    return MultiDict(pairs)


@dataclass(frozen=True, slots=True)
class Request:
    """The request that an HTTP handler receives. Its methods raise BadRequest for an invalid body.

    method: GET, POST, PUT, PATCH or DELETE.
    path: the decoded path after the document's key, or "/".
    query: the query parameters. Read a repeated name with `query.getlist(name)`; any other read of it raises BadRequest.
    headers: the request headers that are on Moot's allowlist, with lower-case names. Lookup is case-insensitive.
    body: the raw bytes.
    media_type: the body's Content-Type, in lower case and without parameters such as the charset. Empty if there is none.
    """

    method: str
    path: str = "/"
    query: MultiDict[str] = field(default_factory=_by_name)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    media_type: str = ""

    def text(self) -> str:
        """The body as UTF-8.

        Raises BadRequest if the body is not in this format.
        """
        charge_items(len(self.body))
        try:
            return self.body.decode("utf-8")
        except UnicodeDecodeError:
            raise BadRequest("the body is not UTF-8") from None

    def form(self) -> MultiDict[str]:
        """The fields of a submitted form, as a dictionary. For a file input, the value is the file's name. Read a repeated name
        with `form().getlist(name)`; any other read of it raises BadRequest.

        Raises BadRequest if the body is not in this format.
        """
        if self.media_type == MULTIPART_MEDIA_TYPE and METER.semantics >= MULTIPART_FORMS:
            return _by_name((name, part if isinstance(part, str) else part.name) for name, part in self._parts())
        if self.media_type != FORM_MEDIA_TYPE:
            raise BadRequest(f"the body is no form: {self.media_type or 'it has no media type'}")
        charge(len(self.body))
        return _by_name(fields_of(self.body))

    def files(self) -> MultiDict[Blob]:
        """The files of a multipart form, as a dictionary by field name. Read several files of one name with
        `files().getlist(name)`; any other read of them raises BadRequest.

        Raises BadRequest if the body is not in this format.
        """
        check_newer(MULTIPART_FORMS)
        return _by_name((name, part.file) for name, part in self._parts() if not isinstance(part, str))

    def _parts(self) -> Iterable[tuple[str, str | multipart.SentFile]]:
        if self.media_type != MULTIPART_MEDIA_TYPE:
            raise BadRequest(f"the body is no form with files: {self.media_type or 'it has no media type'}")
        charge(len(self.body))
        try:
            if METER.semantics < FULL_MULTIPART:
                return multipart_format3.parts_of(self.body, multipart.sent_file).items()
            parts = multipart.parts_of(self.body, nested=METER.semantics >= NESTED_MULTIPART)
        except ValueError as error:
            raise BadRequest(str(error)) from None
        if METER.semantics < REPEATED_NAMES:
            return dict(parts).items()  # a later text replaces a file
        return parts

    @overload
    def json(self) -> Any: ...

    @overload
    def json(self, kind: type[T]) -> T: ...

    def json(self, kind: Any = Any) -> Any:
        """The body, parsed as JSON and converted to the state type `kind` if one is given. Values are converted like the
        parameters of a message, except that members that a Record does not declare are ignored. Of a form whose first field is
        `payload`, as GitHub sends it, that field is parsed.

        Raises BadRequest if the body is not in this format.
        """
        kind = TYPES_BY_GUARD.get(kind, kind)
        plain = METER.semantics >= NESTED_JSON and _is_plain(kind)
        wanted = None if plain else state_type(kind, owner=Request)

        charge(1 + len(self.body) // 4)
        try:
            if METER.semantics < JSON_COERCION:
                value = strict_value(
                    self.body, canonical_json.parse, METER.semantics, depth_max=JSON_DEPTH_MAX, typed=not plain
                )
            else:
                value = self._json_value(METER.semantics, exact=plain)
        except (InvalidPayload, TooLarge):
            # Omit the parser's message: it may differ between Python versions, and the result must replay identically.
            raise BadRequest("the body is not JSON") from None

        if wanted is None:
            sent = get_origin(kind) or kind
            if sent is not Any and type(value) is not sent:
                raise BadRequest(f"the body is no JSON {'object' if sent is dict else 'array'}")
            return value

        if METER.semantics >= NESTED_JSON:
            value = without_unknown(wanted, value)
        try:
            converted = _convert_json(wanted, value)
        except (TypeError, ValueError, InvalidName):
            path = _misfit(wanted, value) if METER.semantics >= NESTED_JSON else ""
            raise BadRequest(f"the body does not fit {wanted.name}{path and f': {path}'}") from None
        if METER.inputs is not None:
            METER.inputs.append(converted)
        if METER.semantics >= INPUT_HOOKS:
            validate("the body", wanted, converted)
        return converted

    def _json_value(self, semantics: int, *, exact: bool) -> Any:
        text = self.body
        if self.media_type == FORM_MEDIA_TYPE and text.startswith(b"payload="):
            charge_since(JSON_COERCION, len(text))
            collect = MultiDict if semantics >= REPEATED_NAMES else dict
            text = collect(fields_of(text))["payload"].encode()
        return canonical_json.parse_value(text, depth_max=JSON_DEPTH_MAX - 1, exact=exact)  # as deep as a parameter


def _convert_json(kind: StateType, value: Any) -> Any:
    """Convert decoded JSON to a value of this type. Raises TypeError, ValueError or InvalidName."""
    if METER.semantics < JSON_COERCION:
        return kind.from_json(value)
    charge_since(JSON_COERCION, canonical_json.conversion_steps(value))
    return json_coercion.read(kind, value)


def _is_plain(kind: Any) -> bool:
    """Whether this type requests the decoded JSON without conversion."""
    return kind in _PLAIN_KINDS


def _misfit(kind: StateType, value: Any) -> str:
    """Return the path of the invalid field, such as `data.amount`. Empty if no single field is at fault."""
    kind = kind.without_none
    if not isinstance(kind, MembersType | DictType) or not isinstance(value, dict):
        return ""

    if isinstance(kind, MembersType):
        missing = next((name for name in kind.fields if name not in value and name not in kind.defaults), "")
        if missing:
            return f"{missing} is missing"

    for name in value:
        field_type = kind.fields[name] if isinstance(kind, MembersType) else kind.value
        try:
            _convert_json(field_type, value[name])
        except (TypeError, ValueError, InvalidName):
            inner = _misfit(field_type, value[name])
            return f"{name}.{inner}" if inner else name
    return ""


@dataclass(frozen=True, slots=True)
class Response:
    """The response of an HTTP handler. Invalid arguments raise TypeError or ValueError.

    body: a string or bytes.
    status: 200 (the default) to 599.
    media_type: defaults to `text/plain; charset=utf-8` for a string.
    headers: any of cache-control, content-disposition, content-language, etag, last-modified, link, location,
    preference-applied and retry-after.
    """

    body: str | bytes = ""
    status: int = 200
    media_type: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if not isinstance(self.body, str | bytes):
            raise TypeError("the body of a Response must be str or bytes")
        if type(self.status) is not int or not 200 <= self.status <= 599:
            raise ValueError("the status of a Response must be an integer from 200 to 599")
        charge_items(RESPONSE_ITEMS + len(self.body))
        headers = _sendable(self.headers)
        if not _is_media_type(self.media_type):
            raise ValueError("invalid media type: expected a value like text/html; charset=utf-8")
        object.__setattr__(self, "headers", headers)


def _sendable(headers: Mapping[str, str]) -> dict[str, str]:
    """Validate response headers and lower-case their names. Raises ValueError for a header that is not allowed."""
    for name, value in headers.items():
        if _fold_case(name) not in RESPONSE_HEADERS:
            raise ValueError(f"a Response has no header {name!r}; it has {', '.join(RESPONSE_HEADERS)}")
        if not _is_header(value):
            raise ValueError(f"the header {name} must be printable ASCII of at most {REQUEST_HEADER_BYTES_MAX} characters")
    return {_fold_case(name): value for name, value in headers.items()}


def _is_header(value: object) -> bool:
    if not isinstance(value, str) or len(value) > REQUEST_HEADER_BYTES_MAX:
        return False
    return value.isascii() and value.isprintable()


def _is_media_type(value: object) -> bool:
    if value == "":
        return True
    if not isinstance(value, str) or not _is_header(value) or len(value) > MEDIA_TYPE_BYTES_MAX:
        return False
    return _MEDIA_TYPE.fullmatch(value) is not None


def fields_of(body: bytes) -> list[tuple[str, str]]:
    """Parse a URL-encoded form or query into names and values. Raises BadRequest."""
    if body.count(b"&") >= FORM_FIELDS_MAX:
        raise BadRequest(f"a form has at most {FORM_FIELDS_MAX} fields")
    found = []
    for part in body.split(b"&"):
        if part:
            name, _, value = part.partition(b"=")
            text = _unquote(value)  # first, because its error is the one that histories hold
            found.append((_unquote(name), text))
    return found


def _unquote(quoted: bytes) -> str:
    """Percent-decode, treating + as a space. A library is not used because its handling of malformed input could change."""
    first, *rest = quoted.replace(b"+", b" ").split(b"%")
    plain = bytearray(first)
    for part in rest:
        number = _HEXADECIMAL.get(part[:2].decode("latin-1").lower())
        if number is None:
            raise BadRequest("a % of the form is followed by something else than two hexadecimal digits")
        plain.append(number)
        plain += part[2:]

    try:
        return plain.decode("utf-8")
    except UnicodeDecodeError:
        raise BadRequest("the form is not UTF-8") from None


# JSON encoding


def encode_request(request: Request) -> bytes:
    return canonical_json.encode(_plain(request))


def _plain(request: Request) -> dict[str, Any]:
    plain: dict[str, Any] = {"method": request.method, "path": request.path}
    if request.query:
        plain["query"] = dict(sorted(grouped(request.query).items()))
    if request.headers:
        plain["headers"] = dict(sorted(request.headers.items()))
    if request.media_type:
        plain["media_type"] = request.media_type
    return plain | content(request.body)


def content(body: str | bytes) -> dict[str, str]:
    """Encode a body as a JSON member: `text` for text, `bytes` (base64) for other data, and no member for an empty body."""
    if not body:
        return {}
    if isinstance(body, bytes):
        try:
            text = body.decode("utf-8")
        except UnicodeDecodeError:
            text = ""
    else:
        text = body
    # Avoid `isprintable`, whose Unicode tables differ between Python versions.
    if not text or _NOT_IN_TEXT.search(text):
        raw = body if isinstance(body, bytes) else body.encode("utf-8")
        return {"bytes": base64.b64encode(raw).decode()}
    return {"text": text}


def body_of(plain: Mapping[str, Any]) -> bytes:
    """Decode a body that `content` encoded."""
    if "bytes" in plain:
        return base64.b64decode(plain["bytes"])
    text: str = plain.get("text", "")
    return text.encode("utf-8")


def canonical(given: Mapping[str, object]) -> bytes:
    """Validate a request's payload and return its canonical encoding. Raises InvalidPayload or TooLarge."""
    return encode_request(check_request(given))


def payload_of(request: Request, body_bytes_max: int = REQUEST_BODY_BYTES_MAX) -> bytes:
    """Validate an incoming request and encode it as a payload. Raises InvalidPayload or TooLarge."""
    _check(request, body_bytes_max)
    return encode_request(request)


def check_request(
    given: Mapping[str, object], body_bytes_max: int = REQUEST_BODY_BYTES_MAX, *, repeats: bool = True
) -> Request:
    """Validate a decoded payload and return its request. Raises InvalidPayload, or TooLarge with the exceeded limit.

    repeats: whether a name in the query keeps all its values, instead of the last.
    """
    for name in given:
        if name not in _MEMBERS:
            raise InvalidPayload(f"a request has no {name!r}")
    pairs = _texts(given, "query", lists=True)
    query = MultiDict(pairs if repeats else dict(pairs).items())
    headers = Headers(_texts(given, "headers"))
    body = _checked_body(given)
    members: Any = given
    request = Request(members.get("method"), members.get("path"), query, headers, body, members.get("media_type", ""))
    _check(request, body_bytes_max)
    return request


def _check(request: Request, body_bytes_max: int) -> None:
    method = request.method
    path = request.path
    media_type = request.media_type
    if method not in READ_METHODS and method not in WRITE_METHODS:
        raise InvalidPayload(f"no document takes the method {method!r}")
    if not isinstance(path, str) or not path.startswith("/"):
        raise InvalidPayload("the request path must start with /")
    if len(path.encode()) > REQUEST_PATH_BYTES_MAX:
        raise TooLarge(f"the path must be at most {REQUEST_PATH_BYTES_MAX} bytes", limit="request_path_bytes_max")
    if not isinstance(media_type, str) or not _is_media_type(media_type):
        raise InvalidPayload("the body has an invalid media type")

    if request.query and _size_of(request.query) > REQUEST_QUERY_BYTES_MAX:
        raise TooLarge(f"the query must be at most {REQUEST_QUERY_BYTES_MAX} bytes", limit="request_query_bytes_max")

    for name, value in request.headers.items():
        if name not in REQUEST_HEADERS:
            raise InvalidPayload(f"documents see no header {name!r}")
        if len(value) > REQUEST_HEADER_BYTES_MAX:
            raise TooLarge(f"{name} must be at most {REQUEST_HEADER_BYTES_MAX} bytes", limit="request_header_bytes_max")
        if not _is_header(value):
            raise InvalidPayload(f"the header {name} is not printable ASCII")

    if len(request.body) > body_bytes_max:
        raise TooLarge(f"the body must be at most {body_bytes_max} bytes", limit="request_body_bytes_max")


def _size_of(query: Mapping[str, str]) -> int:
    return sum(len(name.encode()) + len(value.encode()) for name, value in ungrouped(grouped(query)))


def _texts(given: Mapping[str, object], member: str, *, lists: bool = False) -> list[tuple[str, str]]:
    """Return the names and values of an object of strings, sorted by name. lists: whether a name may have several."""
    texts = given.get(member, {})
    if isinstance(texts, dict):
        pairs = list(ungrouped(texts) if lists else texts.items())
        if all(isinstance(value, str) for _, value in pairs):
            return sorted(pairs, key=lambda pair: pair[0])
    raise InvalidPayload(f"the {member} of a request must be an object with string values")


def _checked_body(given: Mapping[str, object]) -> bytes:
    text = given.get("text", "")
    raw = given.get("bytes", "")
    if not isinstance(text, str) or not isinstance(raw, str) or (text and raw):
        raise InvalidPayload("the body of a request must be either a `text` string or base64 `bytes`")
    try:
        return base64.b64decode(raw, validate=True) if raw else text.encode("utf-8")
    except (binascii.Error, ValueError):
        raise InvalidPayload("the `bytes` of a request are not valid base64") from None


def decode_request(payload: bytes) -> Request:
    """Decode a canonical payload without validating it again."""
    plain: dict[str, Any] = canonical_json.decode(payload)
    return Request(
        plain["method"],
        plain["path"],
        _by_name(ungrouped(plain.get("query", {}))),
        Headers(plain.get("headers", {})) if METER.semantics >= HTTP_HEADERS else plain.get("headers", {}),
        body_of(plain),
        plain.get("media_type", ""),
    )


def response_to_json(response: Response) -> dict[str, Any]:
    """Convert a response to JSON. Raises ValueError if invalid headers were added after it was constructed."""
    plain: dict[str, Any] = {"status": response.status}
    default = "" if not response.body else TEXT_MEDIA_TYPE if isinstance(response.body, str) else BYTES_MEDIA_TYPE
    if media_type := response.media_type or default:
        plain["media_type"] = media_type
    headers = _sendable(response.headers) if METER.semantics >= HTTP_HEADERS else response.headers
    if headers:
        plain["headers"] = dict(sorted(headers.items()))
    return plain | content(response.body)
