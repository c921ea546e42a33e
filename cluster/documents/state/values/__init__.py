"""The types of the values that a document's state can hold.

annotations.py  resolves an annotation to a state type, or explains why it is unsupported
nested_types.py finds the types that are nested in a type
scalars.py      immutable scalar types, and their table
frozen.py       the author's immutable classes: frozen dataclasses and Structs
tuples.py       tuples and NamedTuples
record.py       Record: the author's mutable value classes
input_hooks.py  runs the `__post_init__` of the records in input
lists.py        List: the state's `list[T]`
dicts.py        Dict: the state's `dict[K, V]`
sets.py         OrderedSet: a set that iterates in insertion order
table.py        Table: records by key or row id
index.py        the secondary indexes of a Table
local_keys.py   converts local times to UTC for lookups in these containers
lookups.py      records the keys that a policy looks up in these containers
tally.py        Tally: a counter that many clients increment
text.py         Text: a collaboratively edited string
splices.py      the operational transformation of edits to a Text
blob.py         Blob: a content-addressed file
media_types.py  normalizes the media types of blobs, and lists those that are served inline
"""
