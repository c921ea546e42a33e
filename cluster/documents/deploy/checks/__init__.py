"""The checks that find errors in author code before it is deployed.

findings.py           Finding: a deployment error with its file and line
typescript_terms.py   translates findings into TypeScript terms
lint.py               checks the source before any of it runs; `cluster.documents.sandbox` then instruments it
lint_rules.py         the forbidden names, with reasons
newer_syntax.py       detects syntax that only some supported Python versions accept
undefined_names.py    detects undefined names
patterns.py           rejects `case` patterns that would capture a method of a built-in type
registries.py         identifies code that runs only at load time and may therefore fill a registry
mutable_globals.py    detects module-level state that could change between commands
immutable_records.py  identifies records that are never mutated and may therefore be aliased in the state
escape_analysis.py    identifies mutations of records that are not yet part of the state
shared_arguments.py   detects flows that expect to see another flow's changes to its copy of an argument
aliasing.py           rejects handlers that would store one object in two places of the state
subclasses.py         rejects code that stores a record in a field of its base class
used_names.py         attributes refusals and events to the document classes that use them
filled_fields.py      finds the fields that an upgrade may fill
conversions.py        finds the fields whose values an upgrade hook may convert in place
link_check.py         checks links against the exports of other spaces
send_check.py         checks messages to other spaces against their handlers
input_check.py        rejects classes of input whose constructor would not run
wider_access.py       the effects of a deployment that need consent
"""
