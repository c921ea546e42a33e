"""The export format: JSON Lines with one record per line. docs/transfer.md specifies it.

    header (chunk* document | omitted | retired | deleted)* erased* code+ space end

The code follows the documents, because only then is it known which versions are in use.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Annotated, Final, TextIO

import msgspec
from msgspec import Meta, Raw, Struct

from cluster.documents.deploy.bundle import code_hash
from cluster.foundation.command_errors import WrongUsage
from cluster.shard.model.failed_commands import NO_FAILURES, FailedCommands
from cluster.shard.model.purge_summary import MARKER_BYTES, Markers
from cluster.tools.transfer.text_input import bad_input, lines_of

FORMAT: Final = 2
"""The version of new exports. Version 1 lacks only deleted and erased keys, failed commands and `cancels_pending`."""
SPOOL_BYTES: Final = 4 * 1024 * 1024
"""The files of one document are buffered in memory up to this size, and in a temporary file beyond it."""

Hash = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
Count = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]


class Record(Struct, frozen=True, tag_field="type", omit_defaults=True):
    """One line of an export."""


class Header(Record, frozen=True, tag="moot-export"):
    """The first record."""

    version: int
    space: str


class Chunk(Record, frozen=True, tag="chunk"):
    """A part of a large file of the next document."""

    hash: Hash
    size: Count
    offset: Count
    data: bytes


class Document(Record, frozen=True, tag="document"):
    """A document, with its state in the form of `state_json`."""

    key: str
    epoch: Count
    index: Count
    code: Hash
    state: Raw
    frozen: bool = False
    failures: FailedCommands = NO_FAILURES


class Omitted(Record, frozen=True, tag="omitted"):
    """A document that could not be exported."""

    key: str
    reason: str


class Retired(Record, frozen=True, tag="retired"):
    """The key of a deleted document that decided on access to others."""

    key: str
    failures: FailedCommands = NO_FAILURES


class Deleted(Record, frozen=True, tag="deleted"):
    """Any other deleted document that still counts failed commands."""

    key: str
    failures: FailedCommands


class Erased(Record, frozen=True, tag="erased"):
    """The markers of erased keys that have one origin. See `cluster.shard.model.purge_summary`."""

    origin: Annotated[str, Meta(min_length=1)]
    markers: bytes


class Code(Record, frozen=True, tag="code"):
    """One version of the space's code."""

    hash: Hash
    bundle: bytes


class Deployment(Struct, frozen=True, omit_defaults=True):
    """One deployment with its rollout plan. See `cluster.shard.model.code.deployments`."""

    code: Hash
    keys: tuple[str, ...] = ()
    prefix: str = ""
    percent: Annotated[int, Meta(ge=0, le=100)] = 100
    withdrawn: bool = False
    cancels_pending: bool = False


class Space(Record, frozen=True, tag="space"):
    """The space's deployments, oldest first, and its overridden settings as JSON texts.

    operator_settings: those that only operators may change.
    """

    deployments: Annotated[list[Deployment], Meta(min_length=1)]
    settings: dict[str, str]
    operator_settings: dict[str, str] = {}


class End(Record, frozen=True, tag="end"):
    """The last record, which shows that the export is complete."""

    documents: int
    omitted: int
    chunks: int
    retired: int = 0
    deleted: int = 0
    erased: int = 0


_decode: Final = msgspec.json.Decoder(
    Header | Chunk | Document | Omitted | Retired | Deleted | Erased | Code | Space | End
).decode


def line_of(record: Record) -> bytes:
    """Encode a record."""
    return msgspec.json.encode(record) + b"\n"


def is_export(text: TextIO) -> bool:
    """Whether a file starts like an export."""
    text.seek(0)
    return re.match(r'\s*\{[^{}]*"type"\s*:\s*"moot-export"', text.read(4096)) is not None


def records_of(text: TextIO) -> Iterator[tuple[int, Record]]:
    """Yield all records with their line numbers. Raises WrongUsage."""
    for number, line in enumerate(lines_of(text), 1):
        if not line.isspace():
            try:
                yield number, _decode(line)
            except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
                raise _damage_error(number, str(error)) from None


def _damage_error(line: int, cause: str) -> WrongUsage:
    return bad_input(f"line {line}: the export is damaged: {cause}", "copy or export it again")


@dataclass(frozen=True, slots=True)
class Summary:
    """The description of a verified export.

    name: the name of its space.
    used: the hashes of the code that its documents run.
    erased: the markers of its erased keys, by origin.
    """

    name: str
    space: Space
    used: set[str]
    end: End
    erased: Markers = field(default_factory=dict)


def verify(text: TextIO) -> Summary:
    """Check that an export is complete, and that its files and code match their hashes. Raises WrongUsage."""
    records = records_of(text)
    line, header = next(records, (1, None))
    if not isinstance(header, Header):
        raise _damage_error(line, "the header is missing")
    if not 1 <= header.version <= FORMAT:
        raise bad_input(f"the export has version {header.version}, and this release reads 1 to {FORMAT}", "upgrade `moot`")

    space = None
    used = set[str]()
    codes = set[str]()
    erased: Markers = {}
    documents = omitted = retired = deleted = chunks = offset = 0
    digest = hashlib.sha256()

    for line, record in records:
        if offset != (record.offset if isinstance(record, Chunk) else 0):
            raise _damage_error(line, "a chunk of a file is missing")
        match record:
            case Chunk():
                digest.update(record.data)
                chunks = chunks + 1
                offset = offset + len(record.data)
                if offset == record.size:
                    if digest.hexdigest() != record.hash:
                        raise _damage_error(line, "the file does not match its hash")
                    digest = hashlib.sha256()
                    offset = 0
            case Document():
                documents += 1
                used.add(record.code)
            case Omitted():
                omitted += 1
            case Retired():
                retired += 1
            case Deleted():
                deleted += 1
            case Erased():
                if len(record.markers) % MARKER_BYTES:
                    raise _damage_error(line, "the hash of an erased key is incomplete")
                erased[record.origin] = record.markers
            case Code():
                if code_hash(record.bundle).hex() != record.hash:
                    raise _damage_error(line, "the code does not match its hash")
                codes.add(record.hash)
            case Space():
                space = record
            case End():
                if record != End(documents, omitted, chunks, retired, deleted, len(erased)):
                    found = f"{documents} documents, {omitted} omitted, {deleted} deleted, {retired} retired keys"
                    found += f", {len(erased)} lists of erased keys"
                    raise _damage_error(line, f"the file has {found} and {chunks} chunks, which does not match its end record")
                if space is None or not used <= {each.code for each in space.deployments} <= codes:
                    raise _damage_error(line, "code is missing")
                if (following := next(records, None)) is not None:
                    raise _damage_error(following[0], "it continues after its end record")
                return Summary(header.space, space, used, record, erased)
            case _:
                raise _damage_error(line, "it has a second header")
    raise _damage_error(line, "it is truncated: the end record is missing")
