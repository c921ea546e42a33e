"""The deployment pipeline: packs files into a bundle, checks it, and loads it as a program.

A document class passes through these stages, in order:

    bundle.py             packs files into canonical bytes, identified by their hash
    loader.py             compiles those bytes into a program by running the stages below
    analysis.py           the static stages, which a node runs in a thread
    lint.py               checks the source before any of it runs; sandbox/ then instruments it
    importer.py           executes the modules
    class_check.py        checks the values and classes in the executed modules
    privacy_check.py      verifies that every visibility marker has an effect, and resolves record field visibility
    entry.py              finds the document class, which declaration/ then reads

Helpers of these stages:

    project_files.py      distinguishes an author's files from those of editors and tools
    omitted_files.py      reports the static files that a bundle lacks
    project_spaces.py     finds the code of all spaces of a project
    vendoring.py          copies pure-Python dependencies into a bundle
    allowed_modules.py    the allowlist of standard library modules and names
    findings.py           Finding: a deployment error with its file and line
    lint_rules.py         the forbidden names, with reasons
    newer_syntax.py       detects syntax that only some supported Python versions accept
    names.py              detects undefined names
    patterns.py           rejects `case` patterns that would capture a method of a built-in type
    registries.py         identifies code that runs only at load time and may therefore fill a registry
    outline.py            reduces a module with findings to its declarations, so that they can be checked too
    freezing.py           makes defaults and class variables constant
    mutable_globals.py    detects module-level state that could change between commands
    immutable_records.py  identifies records that are never mutated and may therefore be aliased in the state
    unstored.py           identifies mutations of records that are not yet part of the state
    shared_arguments.py   detects flows that expect to see another flow's changes to its copy of an argument
    stored_twice.py       rejects handlers that would store one object in two places of the state
    subclasses.py         rejects code that stores a record in a field of its base class
    used_names.py         attributes refusals and events to the document classes that use them

Checks that run when a program is deployed to a space:

    editions.py           names the bundle formats, and finds the pin of a project
    edition_choice.py     chooses the edition of a deployment
    edition_changes.py    the changes between editions, and the lines that each affects
    record_strings.py     finds conversions of records with hidden fields to strings
    same_code.py          detects a redeployment of unchanged code
    filled_fields.py      finds the fields that an upgrade may fill
    version_check.py      checks that a new version is compatible with the deployed ones
    link_check.py         checks links against the exports of other spaces
    send_check.py         checks messages to other spaces against their handlers
    viewer_check.py       warns of view parameters that look like the viewer but are chosen by the caller

Documentation and messages for authors:

    lint_explanations.py  explains each rule with examples; generates docs/authoring/refusals.md
    in_typescript.py      the explanations of the rules that apply to TypeScript documents
    spelling.py           translates findings into TypeScript terms
    reference.py          generates docs/authoring/reference.md
"""
