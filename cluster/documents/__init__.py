"""The runtime of documents: from the bytes of a deployed bundle to outcomes of commands, state and views.

`runtime.py` is the seam between the shard and this package. A shard gives commands to an `Instance` and stores what comes back;
it knows no class of this package but those of that file. Read it first.

    runtime.py          the protocols Loader, Program, Instance and Projection; Invocation in, Outcome out
    declaration/        what an author writes (Document, on, read, field) and what is read from it
    deploy/             bundles: packing, checks of the source, loading; why a bundle is refused
    execution/          runs commands: one at a time, atomic; upgrades and repairs
    handlers/           what a handler is given: Command with its random numbers, alarms, asks, connections and events
    http/               HTTP requests to documents, and the static files of a bundle
    views/              what each viewer sees, as a whole and as patches
    state/              typed fields, tracked writes, undo, patches
    sandbox/            author code is rewritten so that its work is counted; the builtins that it sees
    portable/           what replaces behaviour of the interpreter that changes with its version
    wasm/               documents whose handlers are in WebAssembly: from their manifest to a document class
    meter.py            the budget of the running command
    runaways.py         author code that the node has interrupted because of time or memory
    quarantine.py       refuses reads for a while that were runaways
    source.py           reads the source of authors
    refusal.py          refusals as clients and tests get them
    canonical_json.py   JSON: strict when read, one spelling when written

A class comes to its first command through deploy/, whose list has the order, declaration/class_reader.py, execution/program.py
and `run` in execution/instance.py.

Invariant: an outcome is a function of (code, state before, invocation). It is the same on every supported Python and in every
process. The sandbox counts author code and keeps it deterministic. It does not confine it: authors are trusted not to attack
the interpreter.
"""
