"""What an author declares with a document class.

document.py        what authors write: Document, and the namespaces on, read and field
class_reader.py    reads a class: every handler, field, policy and view, or every reason why not
class_source.py    what only the source of a class says
declaration.py     Declaration: the result
channels.py        a handler with the JSON Schema of its parameters; views and exports
refusals.py        what a refusal carries to the caller
links.py           values that other documents export
messages.py        messages of other classes, as a document sends them
newer_values.py    reads what newer code of another space has exported or sent
aggregates.py      what all documents of a class export, added up
policies.py        resolves the policy that a declaration names, as Python resolves a method
policy_signatures.py  checks that a policy expects what it is called with
overrides.py       finds overrides of fields and handlers that would show more than they seem to
stateless_gate.py  gates that are asked about no document
presence.py        Presence fields: what connections show each other
sent_tables.py     warns of tables in what is sent
schema.py          the JSON Schema of a whole class, for clients and generated stubs
compatibility.py   what changes between two versions of a class, and what needs an upgrade hook
"""
