"""From files to a loaded program, and every reason why a bundle is refused.

The way of a document class, in this order:

    bundle.py             packs files into canonical bytes, named by their hash
    loader.py             bytes in, program out: runs the steps below
    analysis.py           the steps that only read the source, which a node does in a thread
    lint.py               checks the source before any of it runs; then sandbox/ rewrites it
    importer.py           executes the modules
    class_check.py        checks what they hold
    privacy_check.py      accounts for every visibility marker, and settles who sees the fields of records
    entry.py              finds the document class; then declaration/ reads it

What these use:

    project_files.py      tells the files of an author from those of editors and tools
    vendoring.py          copies pure-Python dependencies into a bundle
    allowed_modules.py    the modules of Python's library that a bundle may import, and their names
    findings.py           a reason not to deploy, with its file and line
    lint_rules.py         the names that the source may not use, with reasons
    newer_syntax.py       finds source that only some of the supported Pythons accept
    names.py              finds names that nothing binds
    patterns.py           refuses `case` patterns that would take a method of a built-in type
    registries.py         finds the code that runs only while a bundle loads, and may fill a registry
    outline.py            what a module with findings declares, so that it can be checked too
    mutable_globals.py    finds what loaded modules hold that could change between commands
    immutable_records.py  finds records that no code changes, which the state may have in several places
    unstored.py           tells changes of records that are not stored yet from those of the state
    shared_arguments.py   refuses flows that expect to see what another flow does to its copy of an argument
    stored_twice.py       refuses handlers that would leave an object in two places of the state
    subclasses.py         refuses code that puts a record into a field of its base class
    used_names.py         tells the refusals and events of a document class from those of others

When a program is deployed to a space:

    same_code.py          tells code that is deployed again from new code
    version_check.py      whether a new version can follow the deployed ones
    link_check.py         whether links fit what other spaces export
    send_check.py         whether what documents send to other spaces fits the code there
    viewer_check.py       finds views that may take what anybody says for the one who looks

Words for authors:

    lint_explanations.py  why code is refused, with examples; makes docs/authoring/refusals.md
    in_typescript.py      the same for the rules that documents in TypeScript can break
    spelling.py           findings as an author in TypeScript spells them
    reference.py          makes docs/authoring/reference.md
"""
