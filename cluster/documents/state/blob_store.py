"""Storage, garbage collection and access control for the contents of a document's blobs.

The contents are stored in a hidden state field, deduplicated by hash. The author's fields only refer to them by hash. The
command that stores the first reference to a blob stores its contents, and the command that removes the last reference deletes
them. Rollback, snapshots, upgrades and forks treat the hidden field like any other.

A command's cost is proportional to its writes, which are scanned for new references. All fields that can hold blobs are scanned
only if the journal's undo entries show that the command removed a reference.

For a file larger than 256 KiB, the field holds only the size. The contents are stored outside the document for as long as a
checkpoint refers to them (`cluster.shard.files`).

Invariant: between commands, the store holds exactly the blobs that the state refers to. Classes without blobs do not have the
field. A viewer can fetch a blob only if it appears in that viewer's own view at that position.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from cluster.documents import canonical_json
from cluster.documents.meter import charge, paced
from cluster.documents.state import FieldSpec, Journal, Record, StateRoot, StateType
from cluster.documents.state.journal import Write, restored_by
from cluster.documents.state.types import MembersType, OptionalType
from cluster.documents.state.values.blob import (
    Blob,
    BlobStore,
    BlobStoreType,
    BlobType,
    Content,
    Reference,
    as_sent,
    content_of,
    is_file,
    provide,
    stored_size,
)
from cluster.documents.state.values.dicts import DictType, Keyed
from cluster.documents.state.values.frozen import FrozenType
from cluster.documents.state.values.index import Indexes
from cluster.documents.state.values.lists import List, ListType
from cluster.documents.state.values.nested_types import inner_types, types_within
from cluster.documents.state.values.scalars import EnumType
from cluster.documents.state.values.sets import OrderedSetType
from cluster.documents.state.values.table import TableType
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.errors import UnknownBlob
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.empty import NO_ENTRIES

BLOBS_FIELD: Final = "-blobs"
"""Not a valid attribute name, so it cannot collide with an author's field and author code cannot access it."""

_STORE: Final = BlobStoreType("blobs")


class _StoredBlobs(msgspec.Struct, rename={"blobs": BLOBS_FIELD}):
    """A schema for decoding only the hidden blob field from a serialized state."""

    blobs: dict[str, msgspec.Raw] = {}


_MARK: Final = BLOBS_FIELD.encode()
_decode_kept: Final = msgspec.msgpack.Decoder(_StoredBlobs).decode
_FIRST_OF_BYTES: Final = frozenset((0xC4, 0xC5, 0xC6))
"""The MessagePack type tags for binary data. Any other value in the field is a file size."""


def files_of(state: bytes) -> dict[str, int]:
    """Return the sizes of a document's external files by hash, without loading its code. Empty if `state` cannot be decoded."""
    if _MARK not in state:
        return NO_ENTRIES
    try:
        kept = _decode_kept(state).blobs
        return {hash: msgspec.msgpack.decode(raw) for hash, raw in kept.items() if memoryview(raw)[0] not in _FIRST_OF_BYTES}
    except UNDECODABLE:
        return NO_ENTRIES


def holds_blobs(kind: StateType) -> bool:
    """Whether values of a type may be or contain blobs."""
    return any(isinstance(each, BlobType) for each in types_within([kind]))


def hidden_store() -> dict[str, FieldSpec]:
    """Return the specification of the hidden field, for classes that can hold blobs."""
    return {BLOBS_FIELD: FieldSpec(BLOBS_FIELD, _STORE, has_default=True)}


def sent_form(kind: StateType) -> Callable[[Any], Any]:
    """Return an encoder whose output `from_json` can read: the JSON form used in views, plus the contents of blobs."""
    return (lambda value: _to_sent_form(kind, value)) if holds_blobs(kind) else kind.to_json


def _to_sent_form(kind: StateType, value: Any) -> Any:
    if isinstance(kind, BlobType):
        return as_sent(value)
    if value is None:
        return None
    if isinstance(kind, OptionalType):
        return _to_sent_form(kind.inner, value)

    if isinstance(kind, MembersType):
        return {name: _to_sent_form(each, _member(kind, value, name)) for name, each in kind.fields.items()}
    if isinstance(kind, ListType | OrderedSetType):
        return [_to_sent_form(kind.item, item) for item in value._items]
    if isinstance(kind, TupleType):
        return [_to_sent_form(kind.item, item) for item in value]
    if isinstance(kind, FixedTupleType):
        return [_to_sent_form(each, item) for each, item in zip(kind.items, value, strict=True)]
    if isinstance(kind, DictType):
        key = kind.key
        return {key.wire_key(key.to_plain(name)): _to_sent_form(kind.value, item) for name, item in value._items.items()}
    return kind.to_json(value)


def _member(kind: MembersType, value: Any, name: str) -> Any:
    return getattr(value, name) if isinstance(kind, FrozenType) else value.__dict__[name]


class BlobFields:
    """The fields of a document class that can hold blobs.

    fields: their types by name. Empty for most classes.
    inert: the types within the document in whose values a search for blobs finds none.
    """

    __slots__ = ("_held", "fields", "inert")

    def __init__(self, fields: dict[str, FieldSpec]) -> None:
        self.fields = {name: spec.type for name, spec in fields.items() if holds_blobs(spec.type)}
        self.inert = _inert_types([spec.type for spec in fields.values()] if self.fields else [])
        self._held: dict[MembersType, list[tuple[str, StateType]]] = {}

    def all(self, root: StateRoot) -> Iterator[Blob]:
        """Yield every blob reference in a document, including duplicates. Charges steps for the scan."""
        for name, kind in self.fields.items():
            if root.is_set(name):
                yield from self._inside(kind, root.raw(name))

    def _inside(self, kind: StateType, value: Any) -> Iterator[Blob]:
        if isinstance(kind, BlobType):
            yield value
        elif value is None:
            return
        elif isinstance(kind, OptionalType):
            yield from self._inside(kind.inner, value)
        elif isinstance(kind, MembersType):
            for name, each in self._members(kind):
                yield from self._inside(each, _member(kind, value, name))
        elif isinstance(kind, FixedTupleType):
            for each, item in zip(kind.items, value, strict=True):
                yield from self._inside(each, item)
        else:
            items, inner = _items(kind, value)
            charge(1 + len(items))
            for item in paced(items):
                yield from self._inside(inner, item)

    def _members(self, kind: MembersType) -> list[tuple[str, StateType]]:
        """Return the members of a record that can hold blobs."""
        held = self._held.get(kind)
        if held is None:
            held = self._held[kind] = [(name, each) for name, each in kind.fields.items() if holds_blobs(each)]
        return held


class DocumentBlobs:
    """The content-addressed blob store of one document."""

    __slots__ = ("_fields", "_journal", "_new_files", "_root")

    def __init__(self, fields: BlobFields, root: StateRoot, journal: Journal) -> None:
        self._fields = fields
        self._root = root
        self._journal = journal
        self._new_files: dict[str, int] = NO_ENTRIES
        self.reload()

    def __contains__(self, hash: object) -> bool:
        return hash in self._stored

    @property
    def _stored(self) -> dict[str, Content]:
        store: BlobStore = self._root.raw(BLOBS_FIELD)
        return store.items

    @property
    def files(self) -> Mapping[str, int]:
        """See runtime.Blobs."""
        return {hash: content for hash, content in self._stored.items() if isinstance(content, int)} or NO_ENTRIES

    def new_files(self) -> Mapping[str, int]:
        """See runtime.Blobs."""
        new = self._new_files
        self._new_files = NO_ENTRIES
        return new

    def reload(self, *, sweep: bool = False) -> None:
        """Attach the stored contents to the blobs of a newly loaded state. Blobs from field defaults supply their own contents.

        sweep: delete unreferenced contents, for example after an upgrade that dropped fields.
        Raises ValueError if contents are missing or do not match their hash.
        """
        stored = self._stored
        named = set()
        for blob in self._fields.all(self._root):
            content = stored.get(blob.hash)
            if content is None:
                content = stored[blob.hash] = content_of(blob)
                self._journal.size += stored_size((content,))
            if is_file(blob) != isinstance(content, int):
                raise ValueError(f"blob {blob.hash} of {blob.size} bytes is stored inline but should be a file, or the reverse")
            if not isinstance(content, int):
                provide(blob, content)
            named.add(blob.hash)

        unnamed = [hash for hash in stored if hash not in named]
        if unnamed and not sweep:
            raise ValueError(f"blob {unnamed[0]} is stored but not referenced")
        for hash in unnamed:
            self._journal.size -= stored_size((stored.pop(hash),))

        self._new_files = dict(self.files) or NO_ENTRIES

    def settle(self) -> None:
        """Store the blobs that a command added and delete those that are no longer referenced. Call before commit. Charges
        steps.
        """
        journal = self._journal
        stored = self._stored
        for blob in self._detach_blobs(journal.log):
            content = stored.get(blob.hash)
            if content is None:
                content = stored[blob.hash] = content_of(blob)
                journal.undo.append((stored.__delitem__, blob.hash))
                journal.size += stored_size((content,))
                if isinstance(content, int):
                    self._new_files = {**self._new_files, blob.hash: content}
            elif not isinstance(content, int) and content is not blob.data:
                provide(blob, content)  # share one copy of identical contents

        inert = self._fields.inert
        if any(_mentions(restored_by(entry), inert) and not _is_of_index(entry) for entry in journal.undo):
            named = {blob.hash for blob in self._fields.all(self._root)}
            for hash in [hash for hash in stored if hash not in named]:
                content = stored.pop(hash)
                journal.undo.append((stored.__setitem__, hash, content))
                journal.size -= stored_size((content,))

    def _detach_blobs(self, log: list[Write]) -> list[Blob]:
        """Detach and return the blobs in the writes, so that the ring buffer of changes does not retain their contents."""
        found: list[Blob] = []
        for _, path, kind, plain, _ in log:
            if kind is not None and path[0] in self._fields.fields and kind not in self._fields.inert:
                for reference in references(plain):
                    if reference.blob is not None:
                        found.append(reference.blob)
                        reference.blob = None
        return found

    def encode_blob(self, reference: Reference | None) -> bytes:
        """Return the blob that was found in a view, as JSON {"hash", "size", "media_type", "data"}.

        `data` is absent for an external file. Raises UnknownBlob both if the blob is hidden and if it does not exist.
        """
        if reference is None or (content := self._stored.get(reference["hash"])) is None:
            raise unknown_blob()
        if isinstance(content, int):
            return canonical_json.encode(reference)
        return canonical_json.encode({**reference, "data": base64.b64encode(content).decode("ascii")})


def unknown_blob() -> UnknownBlob:
    """Return the error for a blob that is hidden or does not exist. A client must not be able to distinguish the two."""
    return UnknownBlob("your view of the document contains no such blob")


def _items(kind: StateType, value: Any) -> tuple[list[Any], StateType]:
    """Return the items of a container that can hold blobs, and their type."""
    if isinstance(kind, DictType):
        return list(value._items.values()), kind.value
    if isinstance(kind, TableType):
        return list(value._items.values()), kind.row
    if isinstance(kind, ListType | OrderedSetType):
        return list(value._items), kind.item
    assert isinstance(kind, TupleType), kind
    return list(value), kind.item


def references(form: object) -> Iterator[Reference]:
    """Yield the blob references in a value in plain or JSON form."""
    pending = [form]
    while pending:
        item = pending.pop()
        if type(item) is Reference:
            yield item
        elif isinstance(item, dict):
            pending.extend(item.values())
        elif isinstance(item, list | tuple):
            pending.extend(item)


def _is_of_index(entry: tuple[Any, ...]) -> bool:
    """Whether an undo entry belongs to an index.

    Those must not affect the step count, since replicas build different indexes.
    """
    return isinstance(getattr(entry[0], "__self__", None), Indexes)


def _inert_types(kinds: list[StateType]) -> frozenset[StateType]:
    """Return the types within these for whose values `_mentions` is always false."""
    within = types_within(kinds, _searched_types)
    return frozenset(kind for kind in within if not any(map(_may_show_blob, types_within([kind], _searched_types))))


def _searched_types(kind: StateType) -> list[StateType]:
    return [kind.key, kind.value] if isinstance(kind, DictType) else inner_types(kind)


def _may_show_blob(kind: StateType) -> bool:
    """Whether `_mentions` may find a blob in a value, apart from the values of its inner types.

    It also searches Enum members and the class variables of dataclasses, and the steps of a command depend on its answer.
    """
    if isinstance(kind, EnumType):
        return issubclass(kind.of, tuple) or bool(_attributes(kind.of))
    if isinstance(kind, FrozenType):
        return not kind.fields.keys() >= set(_attributes(kind.of))
    return isinstance(kind, BlobType)


def _attributes(cls: type) -> Iterable[str]:
    return getattr(cls, "__dataclass_fields__", ()) or getattr(cls, "__struct_fields__", ())


def _mentions(value: object, inert: frozenset[StateType]) -> bool:
    """Whether a value that a rollback would restore may contain a blob. It skips the nodes of the `inert` types."""
    pending = [value]
    while pending:
        item = pending.pop()
        kind = type(item)
        if kind is Blob:
            return True
        if isinstance(item, tuple) or kind is list:
            pending.extend(item)  # type: ignore[arg-type]
        elif kind is dict:
            pending.extend(item.keys())  # type: ignore[attr-defined]
            pending.extend(item.values())  # type: ignore[attr-defined]
        elif isinstance(item, Record):
            if type(item)._record_type not in inert:
                pending.extend(item.__dict__.values())
        elif isinstance(item, Keyed | List):
            if item._type not in inert:  # type: ignore[union-attr]
                pending.append(item._items)
        elif names := _attributes(kind):
            pending.extend(getattr(item, name, None) for name in names)
    return False
