"""Reads and validates the declaration of a document class, and compares the declarations of two versions.

class_reader.py     reads a class's handlers, fields, policies and views, and collects all errors
class_source.py     facts about a class that only its source code reveals
declaration.py      Declaration: the result of reading a class
channels.py         handlers with the schemas of their parameters; views and exports
routes.py           routes requests to `@read.http` and `@on.http` handlers
scopes.py           resolves the policy of a scoped index to its space
links.py            subscriptions to the exports of other documents
remote_policies.py  the policies that a class takes from other documents
link_uses.py        the links and remote policies that each operation and export can read
reachability.py     the definitions that a function can reach
aggregates.py       queries that combine the exports of all documents of a class
overrides.py        detects overrides of fields that expose more than they appear to
base_check.py       verifies that Moot's base classes admit only principals that the author named
stateless_gate.py   gates that are evaluated without a document
presence.py         Presence fields: ephemeral values that connections share
sent_tables.py      detects tables in the types of messages and results
type_sizes.py       rejects types that expand to too many parts
schema.py           the JSON Schema of a class, for clients and generated stubs
compatibility.py    compares two versions of a class and determines what needs an upgrade hook
renames.py          follows the names of fields across several versions, backward and forward
audience.py         finds the fields that more viewers may see after a change of code
"""
