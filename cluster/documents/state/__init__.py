"""The state of one document: declared types, tracked writes, exact rollback, and patches between committed states.

root.py              StateRoot: the fields of a document; dump and load
sliced_dump.py       SlicedDump: encodes a large state in slices, between commands
fields.py            FieldOptions: the options of a field declaration other than its type
load_registry.py     records the markers and Record classes that a bundle creates while it loads
types.py             StateType: converts between the three forms of a value (Python, plain, JSON)
schema_definitions.py  the `$defs` of a JSON Schema, which share tuples that repeat too often
values/              the types of values: scalars, records, containers, Text, Tally and Blob
node.py              Node: the base class of mutable values, with their parent and the lifetime of their handles
locations.py         tracks the locations of mutable values while a command stores, removes or aliases them
iterables.py         meters the iterables that authors pass to containers
journal.py           Journal: the writes of the running command; commit and rollback
patches/             computes and applies patches
conversion.py        converts values from old types to new types during an upgrade
old_state.py         loads the old state as instances of the new classes, for upgrade hooks
operator_patch.py    applies an operator's JSON Patch as tracked writes
json_coercion.py     normalizes the alternative JSON encodings that clients send
expansion.py         measures what defaults would add to a client's JSON
blob_store.py        stores the contents of the blobs that the state refers to
record_redaction.py  hides private fields inside records
footprint.py         estimates the memory that values take
large_values.py      charges for hashing large or deeply nested keys
quoting.py           bounds the cost of quoting an author's value in an error message
errors.py            Refused, StaleEdit, and the errors that handlers can cause

Invariant: between `begin` and `commit`, every change is journaled before it is observable, so `rollback` restores `dump()` byte
for byte. The cost is proportional to the writes, not to the size of the document. After a command, the state is a tree: no
object is reachable by two paths. This package is independent of handlers, budgets and policies.

How other packages use it
-------------------------
Types. `state_type(annotation, *, owner, key=None, index=()) -> StateType` raises a descriptive TypeError for an unsupported
annotation (`owner` is the class used to resolve string annotations; `key` and `index` are Table options). A StateType has

    admit(value) -> value          validates and copies; raises TypeError or ValueError; the caller may keep the result
    take(value) -> value           validates without copying, for a value that a handler stores
    check(value) -> None           only validates
    to_plain / from_plain          the MessagePack-safe form used by `dump`; preserves insertion order
    to_json / from_json            the wire form of views, payloads and results (from_json raises TypeError or ValueError)
    json_schema(definitions) -> dict; records are added to `definitions` by name and referenced
    size(value) -> int             the value's contribution to StateRoot.size_bytes

Handler parameters and results use the same types: `t.from_json(x)` returns the handler's argument (detached from any state),
and `t.to_json(t.admit(result))` returns the response.

Running a command.

    journal = Journal()                            # one per StateRoot
    root = StateRoot(specs, journal)               # specs: dict[str, FieldSpec], in declaration order
    journal.begin(index=7, new_id=context_new_id)  # new_id() -> int below 2**64, derived from the command's seed
    root.set("closed", True); root.get("bids").put(Bid(...))
    settle(journal)                                # raises StoredTwice if an object has two locations
    changes = journal.commit()                     # or journal.rollback(); both end the command and invalidate its handles
    changes.writes                                 # canonical bytes for the digest chain; b"" if nothing was written
    changes.fields                                 # frozenset of the top-level fields that were written
    changes.size                                   # approximate bytes, to bound the ring buffer of changes

`journal.read_only = True` makes every write raise WriteInReadHandler. A write outside begin/commit raises StaleHandle, as does
every container method on a handle from an earlier command. `journal.splices_retained_max` bounds the splices that a Text
retains. `journal.reads = set()` collects the names of the fields that are read until it is reset to None: a view or policy must
be re-evaluated only when a command writes one of them (`changes.fields`). `journal.charge` may be set to a callable(int), which
is called before any work that is proportional to a container's size, and may raise.

Dump and load. `root.dump() -> bytes`; `root.load(data)` raises ValueError if `data` is not a dump of this schema. With
`sources=`, it accepts a dump of another version: removed fields are dropped, and new fields take their default. See also
`root.missing() -> list[str]`, `root.size_bytes() -> int`, `root.to_json(name)` and `root.names()`.

Field options. `field.public(...)` and its siblings return a `FieldOptions`. Record accepts one as a class attribute (default,
visibility), and `field_spec(name, annotation, value, owner=cls)` builds a FieldSpec from a declaration.

`RecordType.visibility_of` returns the visibility of a record's field; record_redaction.py enforces it.

Patches. `patches.trace.trace_of(changes, field).patch(...)` takes the list of Changes that led to the current state. See also
`encode(ops)`, `apply_patch(view, ops)` and `diff(old, new)`. patches/patch.py describes the wire format.
"""

from __future__ import annotations

from cluster.documents.state.errors import Refused, StaleEdit, StaleHandle, WriteInReadHandler
from cluster.documents.state.fields import Window, latest
from cluster.documents.state.journal import Changes, Journal
from cluster.documents.state.patches.differences import diff
from cluster.documents.state.patches.patch import apply_patch, encode
from cluster.documents.state.root import FieldOptions, FieldSpec, StateRoot, field_spec
from cluster.documents.state.values.annotations import StateType, state_type
from cluster.documents.state.values.blob import Blob, BlobReference
from cluster.documents.state.values.dicts import Dict
from cluster.documents.state.values.lists import List
from cluster.documents.state.values.record import Event, Record
from cluster.documents.state.values.sets import OrderedSet
from cluster.documents.state.values.table import Table
from cluster.documents.state.values.tally import Tally
from cluster.documents.state.values.text import Text

__all__ = [
    "Blob",
    "BlobReference",
    "Changes",
    "Dict",
    "Event",
    "FieldOptions",
    "FieldSpec",
    "Journal",
    "List",
    "OrderedSet",
    "Record",
    "Refused",
    "StaleEdit",
    "StaleHandle",
    "StateRoot",
    "StateType",
    "Table",
    "Tally",
    "Text",
    "Window",
    "WriteInReadHandler",
    "apply_patch",
    "diff",
    "encode",
    "field_spec",
    "latest",
    "state_type",
]
