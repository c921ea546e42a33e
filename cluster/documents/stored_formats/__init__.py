"""The rules of earlier bundle formats, which only replay history and carry a document forward.

New code has the newest format. Elsewhere, an earlier one appears only as a guard that names a rule, such as
`if METER.semantics < POWERS`. Tables and longer branches are here.

rules.py              the named rules, each with the first bundle format that has it
releases.py           recognizes and reports earlier releases
stamp.py              derives the rules of stored code from its format and marker
allowed_modules.py    the modules, names and options that earlier formats lack
author_builtins.py    the builtins that earlier formats lack
format_1.py           the parameter names, powers, text encodings and redaction of format 1
date_replace.py       the unbound `date.replace` of formats 1 to 3
json_bodies.py        the JSON bodies of formats 1 to 4
multipart_format3.py  the multipart parser of format 3
unbound_partial.py    the `functools.partial` of formats 1 to 8
unicode_3_2.py        the string methods of formats 1 to 8

Invariant: no result or step count of this package ever changes. It imports nothing else from `cluster.documents`, all of which
may import it, so callers pass in the current tables and functions.
"""
