"""State types for immutable scalars: numbers, strings, bytes, ids, times, principals, and Enum or Literal members."""

from __future__ import annotations

import base64
import binascii
import decimal
import enum
import math
import re
import uuid
from collections.abc import Callable, Collection
from datetime import UTC, date, datetime, timedelta
from typing import Annotated, Any, ClassVar, Final

import msgspec

from cluster.documents.columns import COLUMN_MIN, are_all, exhaust
from cluster.documents.meter import CHECKED_PER_STEP, METER, charge_checked, paced
from cluster.documents.paced_values import portions
from cluster.documents.portable.iso_8601 import datetime_from
from cluster.documents.state.types import KeyType, Schema, StateType, Use, check_encodable, expected
from cluster.documents.stored_formats.rules import (
    ENUM_VALUES,
    EXACT_ASSIGNMENT,
    EXTENDED_FIELD_TYPES,
    FIRST_FORMAT,
    SUB_MILLISECOND_TIMES,
)
from cluster.errors import InvalidName
from cluster.ids import AGENT_BYTES_MAX, Principal

INT_MIN = -(2**63)
INT_MAX = 2**63 - 1
JSON_INT_MAX = 2**53 - 1
DECIMAL_DIGITS_MAX = 34
DECIMAL_EXPONENT_MAX = 6144
FLIPPED = bytes(255 - byte for byte in range(256))
NEXT_HEX_DIGIT = str.maketrans("0123456789abcdef", "123456789abcdef0")

_decimals = decimal.Context(
    prec=DECIMAL_DIGITS_MAX,
    rounding=decimal.ROUND_HALF_EVEN,
    Emin=-DECIMAL_EXPONENT_MAX - 1,
    Emax=DECIMAL_EXPONENT_MAX + DECIMAL_DIGITS_MAX - 1,
    capitals=1,
    clamp=1,
    traps=[],
)
"""A decimal context that represents exactly the decimals that can be stored."""
_encode = msgspec.msgpack.Encoder().encode
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_MICROSECOND = timedelta(microseconds=1)
_DAY = re.compile(r"\d{4}-\d\d-\d\d\Z", re.ASCII)
_MOMENT = re.compile(r"(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.(\d{1,3}))?(Z|[+-]\d\d:\d\d)\Z", re.ASCII)
_ANY_MOMENT = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:[.,]\d+)?)? ?(Z|[+-]\d\d(?::?\d\d)?)?\Z", re.ASCII)
_FINE_FRACTION = re.compile(r"(\.\d{6})\d+", re.ASCII)
_DURATION = re.compile(r"(-?)P(?:(\d{1,9})D)?(?:T(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,14})(?:\.(\d{1,6}))?S)?)?\Z", re.ASCII)
_INTEGER = re.compile(r"-?(0|[1-9][0-9]{0,18})\Z", re.ASCII)
_DECIMAL = re.compile(r"-?[0-9]{1,64}(\.[0-9]{1,64})?([eE][+-]?[0-9]{1,5})?\Z", re.ASCII)
_WITH_ZEROS = re.compile(r"-?([0-9]{34}0|0\.0{31,33}[1-9][0-9]{0,33})\Z", re.ASCII)
"""Matches wire keys with more digits than a decimal can have, because the exponent is written out as zeros."""


class ScalarType(StateType):
    """The state type of one immutable Python class. Each subclass has a row in `SCALARS`.

    python_type: the class of the values. Except for str and bytes, they have a bounded size, and so a flat price in steps.
    example: a value in JSON form.
    since: the first bundle format that supports the type.
    read_as: the other classes whose types accept all of this type's JSON forms, so that a parameter can change to them.
    upgrades_to: the classes whose constructors convert a value losslessly, so that a field can change to them without a hook.
    altered: returns a different valid value, for audits. If it is None, audits alter the JSON form as if it had no type.
    """

    __slots__ = ()
    python_type: ClassVar[type]
    example: ClassVar[Any]
    since = FIRST_FORMAT
    read_as: tuple[type, ...] = ()
    upgrades_to: tuple[type, ...] = ()
    altered: Callable[[Any], Any] | None = None

    def are_regular(self, values: list[Any]) -> bool:
        """See StateType. A scalar's `from_json` must never charge steps."""
        return True

    def normalized(self, text: str) -> str:
        """Convert a client's JSON string to the encoding that `from_json` accepts (see json_coercion.py). Raises ValueError."""
        try:
            text.encode("utf-8")
        except UnicodeEncodeError as error:
            raise ValueError(f"the string contains a lone surrogate at offset {error.start}") from None
        return text


class IntType(ScalarType, KeyType):
    """The state type of 64-bit signed integers.

    The JSON form is a number up to a magnitude of 2**53 - 1, and a string of decimal digits beyond that. Input may use either
    form.
    """

    __slots__ = ()
    python_type = int
    example = 42
    uses = Use.SUM | Use.RANK | Use.INDEX | Use.GROUP
    read_as: tuple[type, ...] = (decimal.Decimal,)
    upgrades_to = (decimal.Decimal,)
    decoded_as: Any = Annotated[int, msgspec.Meta(ge=INT_MIN, le=INT_MAX)]
    plain_is_value = True
    fixed_size = True

    def admit(self, value: Any, depth: int = 0) -> int:
        if type(value) is not int:
            if isinstance(value, bool) or not isinstance(value, int):
                raise expected("int", value)
            value = int.__int__(value)
        if INT_MIN <= value <= INT_MAX:
            return value  # type: ignore[no-any-return]
        raise ValueError("an integer must fit in 64 bits")

    def keeps(self, values: list[Any]) -> bool:
        return are_all(int, values) and _are_within(values, INT_MIN, INT_MAX)

    def plains_to_json(self, plains: Collection[Any]) -> list[Any]:
        return list(paced(plains)) if _are_within(plains, -JSON_INT_MAX, JSON_INT_MAX) else super().plains_to_json(plains)

    def plain_to_json(self, plain: Any) -> int | str:
        return plain if -JSON_INT_MAX <= plain <= JSON_INT_MAX else str(plain)

    def from_json(self, value: Any, depth: int = 0) -> int:
        if type(value) is str:
            if not _INTEGER.match(value) or value == "-0":
                raise ValueError("expected an integer or its decimal digits")
            value = int(value)
        return self.admit(value)

    def from_wire_key(self, name: str) -> int:
        return self.from_json(name)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        number = {"type": "integer", "minimum": -JSON_INT_MAX, "maximum": JSON_INT_MAX}
        return {"anyOf": [number, self.name_schema(definitions)]}

    def name_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "pattern": "^-?(0|[1-9][0-9]{0,18})$"}

    def altered(self, value: int) -> int:
        return value + 1 if value < JSON_INT_MAX else value - 1


def _are_within(numbers: Collection[int], lowest: int, highest: int) -> bool:
    return not numbers or (lowest <= min(paced(numbers)) and max(paced(numbers)) <= highest)


class FloatType(ScalarType):
    """The state type of finite 64-bit floats. It accepts integers up to a magnitude of 2**53, which convert exactly."""

    __slots__ = ()
    python_type = decoded_as = float
    example = 0.5
    uses = Use.RANK | Use.INDEX
    plain_is_value = True
    plain_is_json = True
    fixed_size = True
    exact = False

    def admit(self, value: Any, depth: int = 0) -> float:
        if type(value) is not float:
            if isinstance(value, bool) or not isinstance(value, int | float):
                raise expected("float", value)
            if isinstance(value, int) and not -(2**53) <= value <= 2**53:
                raise ValueError("the integer is too large to be represented exactly as a float")
            value = float(int.__int__(value)) if isinstance(value, int) else float.__float__(value)
        if not math.isfinite(value):
            raise ValueError("floats must be finite")
        return value  # type: ignore[no-any-return]

    def keeps(self, values: list[Any]) -> bool:
        return are_all(float, values) and all(map(math.isfinite, paced(values)))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "number"}


class BoolType(ScalarType):
    """The state type of `bool`."""

    __slots__ = ()
    python_type = decoded_as = bool
    example = True
    uses = Use.INDEX | Use.GROUP
    plain_is_value = True
    plain_is_json = True
    fixed_size = True

    def admit(self, value: Any, depth: int = 0) -> bool:
        if value is True or value is False:
            return value
        raise expected("bool", value)

    def keeps(self, values: list[Any]) -> bool:
        return are_all(bool, values)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "boolean"}

    def size(self, value: Any) -> int:
        return 1


class StrType(ScalarType, KeyType):
    """The state type of `str`: Unicode text without lone surrogates."""

    __slots__ = ()
    python_type = decoded_as = str
    example = "text"
    size_beyond_length = 5
    uses = Use.RANK | Use.INDEX | Use.GROUP
    plain_is_value = True
    plain_is_json = True

    def admit(self, value: Any, depth: int = 0) -> str:
        if type(value) is str and len(value) < CHECKED_PER_STEP and value.isascii():
            return value
        if isinstance(value, str):
            charge_checked(str.__len__(value))
        return self.from_json(value)

    def from_json(self, value: Any, depth: int = 0) -> str:
        """Validate a string without charging: messages are charged by size, and replicas load a document at different times."""
        if type(value) is not str:
            if not isinstance(value, str):
                raise expected("str", value)
            value = str.__str__(value)
        if not value.isascii():
            check_encodable(value)
        return value  # type: ignore[no-any-return]

    from_plain = from_json  # type: ignore[assignment]

    def keeps(self, values: list[Any]) -> bool:
        if not are_all(str, values):
            return False
        try:  # each string keeps its UTF-8 form for the write that follows
            if len(values) < COLUMN_MIN:
                _encode(values)
            else:
                exhaust(map(_encode, portions(values)))
        except UnicodeEncodeError:
            return False
        return True

    def wire_key(self, plain: Any) -> str:
        return plain  # type: ignore[no-any-return]

    step_of = wire_key  # type: ignore[assignment]

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string"}

    def size(self, value: Any) -> int:
        return len(value) + self.size_beyond_length


class BytesType(ScalarType):
    """The state type of `bytes`. Its JSON form is padded base64."""

    __slots__ = ()
    python_type = bytes
    example = "+/8="
    size_beyond_length = 5
    plain_is_value = True

    def admit(self, value: Any, depth: int = 0) -> bytes:
        admitted = self.from_plain(value)
        charge_checked(len(admitted))
        return admitted

    def from_plain(self, plain: Any) -> bytes:
        if type(plain) is bytes:
            return plain
        if isinstance(plain, bytes | bytearray | memoryview):
            return bytes(plain)
        raise expected("bytes", plain)

    def plain_to_json(self, plain: Any) -> str:
        return base64.b64encode(plain).decode("ascii")

    def from_json(self, value: Any, depth: int = 0) -> bytes:
        if type(value) is not str:
            raise expected("base64 text", value)
        try:
            decoded = base64.b64decode(value, validate=True)
        except (binascii.Error, ValueError):
            raise ValueError("expected base64 with padding") from None
        if base64.b64encode(decoded) != value.encode("ascii"):
            raise ValueError("expected canonical base64")
        return decoded

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "contentEncoding": "base64"}

    def size(self, value: Any) -> int:
        return len(value) + self.size_beyond_length

    def normalized(self, text: str) -> str:
        """Normalize base64 that may be URL-safe, unpadded or split across lines."""
        if text.startswith("data:"):
            raise ValueError('expected base64, not a data URL: send what follows "base64,"')
        digits = "".join(text.split()).rstrip("=").replace("-", "+").replace("_", "/")
        try:
            return self.plain_to_json(base64.b64decode(digits + "=" * (-len(digits) % 4), validate=True))
        except (binascii.Error, ValueError):
            raise ValueError("the string is not valid base64") from None

    def altered(self, value: bytes) -> bytes:
        return value.translate(FLIPPED)


class DecimalType(ScalarType, KeyType):
    """The state type of finite decimals with at most 34 digits (decimal128). Its JSON form is a string.

    Trailing zeros are part of the value, but as dict or table keys, 1.0 and 1.00 are equal. A key is therefore encoded without
    trailing zeros.
    """

    __slots__ = ()
    python_type = decimal.Decimal
    example = "12.50"
    uses = Use.SUM | Use.RANK | Use.INDEX
    key_since = EXTENDED_FIELD_TYPES
    fixed_size = True
    exact = False

    def admit(self, value: Any, depth: int = 0) -> decimal.Decimal:
        if type(value) is not decimal.Decimal:
            if isinstance(value, bool) or not isinstance(value, decimal.Decimal | int):
                raise expected("Decimal", value)
            if isinstance(value, int) and not -(10**DECIMAL_DIGITS_MAX) < value < 10**DECIMAL_DIGITS_MAX:
                raise ValueError(f"a decimal must have at most {DECIMAL_DIGITS_MAX} digits")
            value = decimal.Decimal(value)

        if not value.is_finite():
            raise ValueError("decimals must be finite")
        if -DECIMAL_EXPONENT_MAX <= value.adjusted() <= DECIMAL_EXPONENT_MAX and len(str(value)) <= DECIMAL_DIGITS_MAX:
            return value  # type: ignore[no-any-return]  # much faster than `as_tuple`

        _, digits, exponent = value.as_tuple()
        if len(digits) > DECIMAL_DIGITS_MAX:
            raise ValueError(f"a decimal must have at most {DECIMAL_DIGITS_MAX} digits")
        if not -DECIMAL_EXPONENT_MAX - DECIMAL_DIGITS_MAX <= exponent <= DECIMAL_EXPONENT_MAX:
            raise ValueError(f"the exponent of the decimal is out of range: the maximum is {DECIMAL_EXPONENT_MAX}")
        return value  # type: ignore[no-any-return]

    def to_plain(self, value: Any) -> str:
        return _decimals.to_sci_string(value)

    def from_plain(self, plain: Any) -> decimal.Decimal:
        if type(plain) is not str or not _DECIMAL.match(plain):
            raise ValueError("expected a decimal number as a string")
        return self.admit(decimal.Decimal(plain))

    def from_json(self, value: Any, depth: int = 0) -> decimal.Decimal:
        if type(value) is int:
            return self.admit(value)
        return self.from_plain(value)

    def wire_key(self, plain: Any) -> str:
        shortest = _decimals.normalize(decimal.Decimal(plain))
        if not shortest:
            return "0"
        return f"{shortest:f}" if abs(shortest.adjusted()) <= DECIMAL_DIGITS_MAX else str(shortest)

    def from_wire_key(self, name: str) -> decimal.Decimal:
        return self.from_json(self.json_of_name(name))

    @staticmethod
    def json_of_name(name: Any) -> Any:
        """Convert a wire key to its JSON form, such as "1E+34" for a 1 and 34 zeros. Other values are returned unchanged."""
        return str(_decimals.normalize(decimal.Decimal(name))) if type(name) is str and _WITH_ZEROS.match(name) else name

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "format": "decimal"}

    def size(self, value: Any) -> int:
        return 21

    def altered(self, value: decimal.Decimal) -> decimal.Decimal:
        sign, digits, exponent = value.as_tuple()
        return decimal.Decimal((sign, tuple((digit + 1) % 10 for digit in digits), int(exponent)))


class UuidType(ScalarType, KeyType):
    """The state type of UUIDs. Its JSON form is a lower-case string."""

    __slots__ = ()
    python_type = uuid.UUID
    example = "0190a1b2-c3d4-8e5f-8a6b-7c8d9e0f1a2b"
    uses = Use.GROUP
    key_since = EXTENDED_FIELD_TYPES
    read_as = upgrades_to = (str,)
    fixed_size = True

    def admit(self, value: Any, depth: int = 0) -> uuid.UUID:
        if type(value) is not uuid.UUID:
            raise expected("UUID", value)
        return value

    def to_plain(self, value: Any) -> bytes:
        return value.bytes  # type: ignore[no-any-return]

    def from_plain(self, plain: Any) -> uuid.UUID:
        if type(plain) is not bytes or len(plain) != 16:
            raise ValueError("expected the 16 bytes of a UUID")
        return uuid.UUID(bytes=plain)

    def plain_to_json(self, plain: Any) -> str:
        return str(uuid.UUID(bytes=plain))

    def from_json(self, value: Any, depth: int = 0) -> uuid.UUID:
        if type(value) is not str:
            raise expected("a UUID as a string", value)
        try:
            parsed = uuid.UUID(value)
        except ValueError:
            raise ValueError("expected a UUID as a string") from None
        if str(parsed) != value.lower():
            raise ValueError("expected a UUID as a string with hyphens")
        return parsed

    def wire_key(self, plain: Any) -> str:
        return self.plain_to_json(plain)

    def from_wire_key(self, name: str) -> uuid.UUID:
        if name != name.lower():
            raise ValueError("expected a UUID in lower case")
        return self.from_json(name)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "format": "uuid"}

    def size(self, value: Any) -> int:
        return 18

    def normalized(self, text: str) -> str:
        """Normalize a UUID that may be written without hyphens, in braces or as a URN."""
        text = text.strip().lower().removeprefix("urn:uuid:").removeprefix("{").removesuffix("}")
        return str(uuid.UUID(text)) if re.fullmatch("[0-9a-f]{32}", text) else text

    def altered(self, value: uuid.UUID) -> uuid.UUID:
        return uuid.UUID(value.hex.translate(NEXT_HEX_DIGIT))


class DatetimeType(ScalarType, KeyType):
    """The state type of timezone-aware datetimes, which are stored in UTC and truncated to whole milliseconds.

    The JSON form is RFC 3339, always written with milliseconds and Z.
    """

    __slots__ = ()
    python_type = datetime
    example = "2026-01-31T12:00:00.000Z"
    uses = Use.RANK | Use.INDEX
    key_since = EXTENDED_FIELD_TYPES
    read_as = (str,)
    fixed_size = True

    def admit(self, value: Any, depth: int = 0) -> datetime:
        if not isinstance(value, datetime):
            raise expected("datetime", value)
        if value.tzinfo is None:
            raise ValueError("the datetime has no time zone: use ctx.now or tzinfo=UTC")
        finer = value.microsecond % 1000
        if finer and METER.semantics < SUB_MILLISECOND_TIMES:
            raise ValueError("a datetime must be in whole milliseconds: round off the microseconds")
        if value.tzinfo is UTC and type(value) is datetime and not value.fold and not finer:
            return value
        try:
            return _EPOCH + (value - _EPOCH) // _MILLISECOND * _MILLISECOND
        except OverflowError:
            raise ValueError("the timestamp is outside the years 1 to 9999 in UTC") from None

    def to_plain(self, value: Any) -> int:
        return (value - _EPOCH) // _MILLISECOND  # type: ignore[no-any-return]

    def from_plain(self, plain: Any) -> datetime:
        if type(plain) is not int:
            raise expected("milliseconds", plain)
        try:
            return _EPOCH + timedelta(milliseconds=plain)
        except OverflowError:
            raise ValueError("the timestamp is outside the years 1 to 9999") from None

    def plain_to_json(self, plain: Any) -> str:
        moment = self.from_plain(plain)
        day = f"{moment.year:04d}-{moment.month:02d}-{moment.day:02d}"
        return f"{day}T{moment.hour:02d}:{moment.minute:02d}:{moment.second:02d}.{moment.microsecond // 1000:03d}Z"

    def wire_key(self, plain: Any) -> str:
        return self.plain_to_json(plain)

    def from_json(self, value: Any, depth: int = 0) -> datetime:
        if type(value) is not str:
            raise expected("an RFC 3339 timestamp", value)
        match = _MOMENT.match(value)
        if match is None:
            raise ValueError(
                "expected an RFC 3339 timestamp with at most millisecond precision, such as 2026-01-31T12:00:00.000Z"
            )

        *parts, fraction, zone = match.groups()
        moment = datetime(*map(int, parts), int((fraction or "0").ljust(3, "0")) * 1000, tzinfo=UTC)  # type: ignore[misc,arg-type]

        if zone != "Z":
            hours = int(zone[1:3])
            minutes = int(zone[4:6])
            if hours > 23 or minutes > 59:
                raise ValueError("the UTC offset of the timestamp is out of range")
            offset = timedelta(hours=hours, minutes=minutes)
            try:
                moment = moment - offset if zone[0] == "+" else moment + offset
            except OverflowError:
                raise ValueError("the timestamp is outside the years 1 to 9999 in UTC") from None
        return moment

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "format": "date-time"}

    def normalized(self, text: str) -> str:
        upper = text.strip().upper()
        match = _ANY_MOMENT.match(upper)
        if match is None:
            raise ValueError(f"expected a time as in RFC 3339, such as 2026-01-31T12:00:00Z, got {text[:40]!r}")
        if match[1] is None:
            raise ValueError("the time has no time zone: end it with Z for UTC, or with an offset such as +01:00")
        return self.plain_to_json(self.to_plain(datetime_from(upper[: match.start(1)].rstrip() + match[1])))

    def altered(self, value: datetime) -> datetime:
        return value + timedelta(days=1 if value.year < 9999 else -1)


class DateType(ScalarType, KeyType):
    """The state type of calendar dates, written as 2030-01-31."""

    __slots__ = ()
    python_type = date
    example = "2030-01-31"
    uses = Use.RANK | Use.INDEX | Use.GROUP
    since = EXTENDED_FIELD_TYPES
    read_as = upgrades_to = (str,)
    plain_is_json = True
    fixed_size = True

    def admit(self, value: Any, depth: int = 0) -> date:
        if type(value) is datetime:
            raise TypeError("expected date, got datetime: use its .date()")
        if type(value) is not date:
            raise expected("date", value)
        return value

    def to_plain(self, value: Any) -> str:
        return value.isoformat()  # type: ignore[no-any-return]

    def from_plain(self, plain: Any) -> date:
        if type(plain) is not str:
            raise expected("a date as a string", plain)
        if not _DAY.match(plain):
            raise ValueError("expected a date such as 2030-01-31")
        return date.fromisoformat(plain)

    def wire_key(self, plain: Any) -> str:
        return plain  # type: ignore[no-any-return]

    def from_json(self, value: Any, depth: int = 0) -> date:
        return self.from_plain(value)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "format": "date"}

    def size(self, value: Any) -> int:
        return 11

    def altered(self, value: date) -> date:
        return value + timedelta(days=1 if value.year < 9999 else -1)


class TimedeltaType(ScalarType, KeyType):
    """The state type of durations, which are stored as a 64-bit number of microseconds.

    The JSON form is an ISO 8601 duration in seconds (PT90S, -PT0.5S).
    """

    __slots__ = ()
    python_type = timedelta
    example = "PT90S"
    uses = Use.RANK | Use.INDEX
    key_since = EXTENDED_FIELD_TYPES
    read_as = (str,)
    fixed_size = True

    def admit(self, value: Any, depth: int = 0) -> timedelta:
        if type(value) is not timedelta:
            raise expected("timedelta", value)
        if not INT_MIN <= value // _MICROSECOND <= INT_MAX:
            raise ValueError("a duration in microseconds must fit in 64 bits")
        return value

    def to_plain(self, value: Any) -> int:
        return value // _MICROSECOND  # type: ignore[no-any-return]

    def from_plain(self, plain: Any) -> timedelta:
        if type(plain) is not int:
            raise expected("microseconds", plain)
        if not INT_MIN <= plain <= INT_MAX:
            raise ValueError("a duration in microseconds must fit in 64 bits")
        return timedelta(microseconds=plain)

    def plain_to_json(self, plain: Any) -> str:
        seconds, microseconds = divmod(abs(plain), 1_000_000)
        fraction = f".{microseconds:06d}".rstrip("0") if microseconds else ""
        return f"{'-' if plain < 0 else ''}PT{seconds}{fraction}S"

    def wire_key(self, plain: Any) -> str:
        return self.plain_to_json(plain)

    def from_json(self, value: Any, depth: int = 0) -> timedelta:
        if type(value) is not str:
            raise expected("an ISO 8601 duration", value)
        match = _DURATION.match(value)
        if match is None or value.endswith(("P", "T")):
            raise ValueError("expected an ISO 8601 duration such as PT90S or P1DT2H")
        sign, days, hours, minutes, seconds, fraction = match.groups()
        whole = int(days or 0) * 86_400 + int(hours or 0) * 3_600 + int(minutes or 0) * 60 + int(seconds or 0)
        microseconds = whole * 1_000_000 + int((fraction or "0").ljust(6, "0"))
        return self.from_plain(-microseconds if sign else microseconds)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "format": "duration"}

    def normalized(self, text: str) -> str:
        return _FINE_FRACTION.sub(r"\1", text.strip().upper().replace(",", "."))

    def altered(self, value: timedelta) -> timedelta:
        return value + timedelta(seconds=1 if value < timedelta(days=1) else -1)


class PrincipalType(ScalarType, KeyType):
    """The state type of principals. A principal is stored and shown in JSON as `agent@authority`."""

    __slots__ = ()
    python_type = Principal
    example = "alice@acme"
    uses = Use.INDEX | Use.GROUP
    read_as = upgrades_to = (str,)
    plain_is_json = True

    def admit(self, value: Any, depth: int = 0) -> Principal:
        if type(value) is not Principal:
            raise expected("Principal", value)
        agent = value.agent
        authority = value.authority
        if type(agent) is not str or type(authority) is not str or "@" in authority:
            raise ValueError("the agent and authority of a principal must be strings, and the authority must not contain @")
        text = f"{agent}@{authority}"
        if len(text) >= CHECKED_PER_STEP:
            charge_checked(len(text))
        self._check(text, agent, authority)
        return value

    @staticmethod
    def _check(text: str, agent: str, authority: str) -> None:
        """Validate like `Principal.parse`, with a fast path for printable ASCII."""
        if agent and authority and len(text) <= AGENT_BYTES_MAX and text.isascii() and text.isprintable():
            return
        try:
            Principal.parse(text)
        except InvalidName as error:
            raise ValueError(error.message) from None

    def to_plain(self, value: Any) -> str:
        return f"{value.agent}@{value.authority}"

    def from_plain(self, plain: Any) -> Principal:
        if type(plain) is not str:
            raise expected("a principal as agent@authority", plain)
        agent, _, authority = plain.rpartition("@")
        self._check(plain, agent, authority)
        return Principal(agent, authority)

    def wire_key(self, plain: Any) -> str:
        return plain  # type: ignore[no-any-return]

    def from_json(self, value: Any, depth: int = 0) -> Principal:
        return self.from_plain(value)

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"type": "string", "pattern": "^.+@[^@]+$"}

    def size(self, value: Any) -> int:
        return len(value.agent) + len(value.authority) + 6


SCALARS: Final[dict[type, ScalarType]] = {
    kind.python_type: kind
    for kind in (
        IntType("int"),
        FloatType("float"),
        BoolType("bool"),
        StrType("str"),
        BytesType("bytes"),
        DecimalType("Decimal"),
        UuidType("UUID"),
        DatetimeType("datetime"),
        DateType("date"),
        TimedeltaType("timedelta"),
        PrincipalType("Principal"),
    )
}
"""The scalar types by Python class. Other modules derive their lookups from this table (docs/internals/adding.md)."""
ENCODED_SCALARS: Final = tuple(each for each, kind in SCALARS.items() if not kind.plain_is_value)
"""The scalar classes that MessagePack cannot hold directly."""


class EnumType(KeyType):
    """The state type of one Enum. Members are stored by value if the values are all str or all int, and otherwise by name.

    of: the Enum class.
    members: the members, keyed by their stored form.
    names_by_value: a cache for json_coercion.py.
    """

    __slots__ = ("_text", "by_name", "members", "names_by_value", "of")
    uses = Use.INDEX | Use.GROUP
    plain_is_json = True

    def __init__(self, of: type[enum.Enum]) -> None:
        super().__init__(of.__name__)
        self.of = of
        self.names_by_value: dict[bytes, str | int | None] | None = None

        values = [member.value for member in of]
        if not values:
            raise TypeError(f"{of.__name__} has no members")
        if issubclass(of, enum.Flag):
            raise TypeError(
                f"{of.__name__} is a Flag, whose values can be combined: store an OrderedSet of an Enum, or its value"
            )

        plain_types = {str if isinstance(value, str) else int if type(value) is int else object for value in values}
        self.by_name = len(plain_types) != 1 or object in plain_types
        if self.by_name and METER.semantics < ENUM_VALUES:
            raise TypeError(f"the values of {of.__name__} must all be str or all be int")
        self._text = self.by_name or plain_types == {str}

        self.members = {self.to_plain(member): member for member in of}
        for value in self.members:
            if isinstance(value, str):
                check_encodable(value)
            elif not -JSON_INT_MAX <= value <= JSON_INT_MAX:
                raise TypeError(f"the values of {of.__name__} must have a magnitude of at most 2**53 - 1")

    def admit(self, value: Any, depth: int = 0) -> enum.Enum:
        if not isinstance(value, self.of):
            raise expected(
                self.name, value, f"write {self.name}(value), or a member such as {self.name}.{next(iter(self.of)).name}"
            )
        if self.members.get(self.to_plain(value)) is not value:
            raise ValueError(f"expected a declared member of {self.name}")
        return value

    def to_plain(self, value: Any) -> str | int:
        if self.by_name:
            return str(value.name)
        return str.__str__(value.value) if self._text else int.__int__(value.value)

    def from_plain(self, plain: Any) -> enum.Enum:
        if type(plain) is not (str if self._text else int) or plain not in self.members:
            raise ValueError(f"expected one of {', '.join(map(repr, self.members))}")
        return self.members[plain]

    def from_json(self, value: Any, depth: int = 0) -> enum.Enum:
        return self.from_plain(value)

    def are_regular(self, values: list[Any]) -> bool:
        return True

    def from_wire_key(self, name: str) -> enum.Enum:
        return self.from_plain(name if self._text else IntType("int").from_json(name))

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"enum": list(self.members), "className": self.of.__name__}

    def name_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"enum": list(map(str, self.members)), "className": self.of.__name__}

    def size(self, value: Any) -> int:
        return len(str(self.to_plain(value))) + 5 if self._text else 9


class LiteralType(KeyType):
    """The state type of a Literal of str, int or bool values. A Literal of strings can be a key, except in bundle format 1.

    options: the allowed values, keyed by type and value because 1 equals True.
    """

    __slots__ = ("exact", "is_key", "options")
    uses = Use.INDEX | Use.GROUP
    plain_is_value = True

    def __init__(self, options: tuple[Any, ...]) -> None:
        super().__init__(f"Literal[{', '.join(map(repr, options))}]")
        for option in options:
            if type(option) not in (str, int, bool):
                raise TypeError(f"a Literal may list str, int and bool, not {option!r}")
            if type(option) is not bool:
                (StrType("str") if type(option) is str else IntType("int")).from_plain(option)
        self.options = {(type(option), option): option for option in options}
        self.is_key = METER.semantics >= EXTENDED_FIELD_TYPES and all(type(option) is str for option in options)
        self.exact = METER.semantics < EXACT_ASSIGNMENT or len(set(options)) == len(self.options)

    def admit(self, value: Any, depth: int = 0) -> str | int | bool:
        if isinstance(value, str | int) and (type(value), value) in self.options:
            return value
        raise ValueError(f"expected one of {', '.join(repr(option) for option in self.options.values())}")

    def plain_to_json(self, plain: Any) -> Any:
        return str(plain) if type(plain) is int and not -JSON_INT_MAX <= plain <= JSON_INT_MAX else plain

    def from_json(self, value: Any, depth: int = 0) -> str | int | bool:
        for option in self.options.values():
            if type(value) is type(self.plain_to_json(option)) and value == self.plain_to_json(option):
                return option  # type: ignore[no-any-return]
        return self.admit(value)

    def are_regular(self, values: list[Any]) -> bool:
        return True

    def json_schema(self, definitions: dict[str, Schema]) -> Schema:
        return {"enum": [self.plain_to_json(option) for option in self.options.values()]}

    def size(self, value: Any) -> int:
        return len(value) + 5 if type(value) is str else 9
