"""The state of one document: declared types, tracked writes, exact undo, and patches between committed states.

    root.py             StateRoot: the fields of a document; dump and load
    fields.py           FieldOptions: what a declaration says about a field beside its type
    census.py           records the markers and records that a bundle creates while it loads
    annotations.py      from an annotation to a type, or why it cannot be declared
    types.py            StateType: the three forms of a value (the author's, plain, JSON)
    scalars.py          types of single immutable values
    frozen.py           immutable classes of the author: frozen dataclasses and Structs
    tuples.py           tuples and NamedTuples
    record.py           Record: the author's mutable value classes
    lists.py dicts.py sets.py   List, Dict, OrderedSet
    table.py index.py   Table: records under a key or a row id; its indexes
    tally.py            Tally: a number that many clients add to
    text.py splices.py  Text: a string edited by splices, which are transformed over later ones
    blob.py             Blob: a file, referred to by its hash
    node.py             what mutable values share: their place in the tree, and how long handles are valid
    places.py           where they are while a command runs: stored, removed, or in two places for a while
    iterables.py        charges for the iterables that authors pass to containers
    journal.py          Journal: the writes of the running command; commit and rollback
    patch.py            the format of patches; applies one
    differences.py      the patch between two values, which depends on nothing else
    alignment.py        finds the stretches in which two sequences differ
    trace.py            computes that patch for a state, at the cost of what was written
    pieces.py           follows which parts of a sequence survive its splices
    conversion.py       how a value of an old class becomes one of a new class
    renewal.py          reads the state of old code as values of new classes, for upgrade hooks
    operator_patch.py   from an operator's JSON Patch to writes
    spellings.py        values as other programs write them in JSON
    errors.py           Refused, StaleEdit, and errors of handlers

Invariant: between `begin` and `commit` every change is in the journal before it can be seen, so `rollback` restores `dump()`
byte for byte. The cost follows what is written, not the size of the document. After a command, state is a tree: no object can
be reached in two ways. This package knows no handlers, budgets or policies.

How other packages use it
-------------------------
Types. `state_type(annotation, *, owner, key=None, index=()) -> StateType` raises TypeError with a clear text for what cannot
be declared (`owner` is the class, for resolving string annotations; `key` and `index` are options of a Table). A StateType has

    admit(value) -> value          check and copy: raises TypeError or ValueError; the result may be kept
    take(value) -> value           the same without a copy, for what a handler stores
    check(value) -> None           the same without the result
    to_plain / from_plain          msgpack-safe form of `dump`, insertion order kept
    to_json / from_json            wire form of views, payloads and answers (from_json raises TypeError or ValueError)
    json_schema(definitions) -> dict; records are put into `definitions` by name and referred to
    size(value) -> int             its share of StateRoot.size_bytes

Parameters of handlers and results use the same types: `t.from_json(x)` gives what the handler receives (free, unattached
values), `t.to_json(t.admit(result))` what is answered.

A command.

    journal = Journal()                            # one for each StateRoot
    root = StateRoot(specs, journal)               # specs: dict[str, FieldSpec], in declared order
    journal.begin(index=7, new_id=context_new_id)  # new_id() -> int below 2**64, derived from the command's seed
    root.set("closed", True); root.get("bids").put(Bid(...))
    settle(journal)                                # raises StoredTwice if an object is in two places
    changes = journal.commit()                     # or journal.rollback(); both end the command and its handles
    changes.writes                                 # canonical bytes for the chain: b"" when nothing was written
    changes.fields                                 # frozenset of top-level field names written
    changes.size                                   # approximate bytes, for the ring

`journal.read_only = True` makes every write raise WriteInReadHandler. Writes outside begin/commit raise StaleHandle, as
does every container method on a handle of an earlier command. `journal.splices_retained_max` bounds what Text retains.
`journal.reads = set()` collects the names of the fields that are read until it is None again: a view or policy need only
run again when a command wrote one of them (`changes.fields`). `journal.charge` may be set to a callable(int): it is told the
size of work that follows the size of a container before the work is done, and may raise.

Dump and load. `root.dump() -> bytes`; `root.load(data)` raises ValueError when data is not a dump of this schema.
With `sources=` it takes that of another version: fields that are gone are dropped, and new ones take their default.
`root.missing() -> list[str]`, `root.size_bytes() -> int`, `root.to_json(name)`, `root.names()`.

Field options. What `field.public(...)` and its like return is a `FieldOptions`; Record understands it as a class attribute
(default, visibility), and `field_spec(name, annotation, value, owner=cls)` makes a FieldSpec from a declaration.

`RecordType.visibility_of` says who sees a field of a record; views/record_redaction.py hides it.

Patches. `trace.trace_of(changes, field).patch(...)` takes the list of Changes that led to the present state;
`encode(ops)`, `apply_patch(view, ops)`, `diff(old, new)`. Wire shapes: see patch.py.
"""

from __future__ import annotations

from cluster.documents.state.annotations import StateType, state_type
from cluster.documents.state.blob import Blob, BlobReference
from cluster.documents.state.dicts import Dict
from cluster.documents.state.differences import diff
from cluster.documents.state.errors import Refused, StaleEdit, StaleHandle, WriteInReadHandler
from cluster.documents.state.fields import Window, latest
from cluster.documents.state.journal import Changes, Journal
from cluster.documents.state.lists import List
from cluster.documents.state.patch import apply_patch, encode
from cluster.documents.state.record import Event, Record
from cluster.documents.state.root import FieldOptions, FieldSpec, StateRoot, field_spec
from cluster.documents.state.sets import OrderedSet
from cluster.documents.state.table import Table
from cluster.documents.state.tally import Tally
from cluster.documents.state.text import Text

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
