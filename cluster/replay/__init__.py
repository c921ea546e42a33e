"""Offline replay of a document's history. State is a function of the commands, so every earlier state can be reconstructed.

The debugging and audit tools build on this package, which runs commands with the same code as a replica. Its modules are
public, and docs/authoring/reference.md lists their functions.

file.py             the file format of an exported history
gaps.py             finds the commands that are missing from a history
verify.py           replays a history and verifies every outcome, every response and the hash chain
timeline.py         time travel: views at any position, diffs between positions, and the commands that changed a value
roles.py            the verdicts of other documents' policies that a replay assumes for a viewer
cursor.py           seeks forward and backward in a history
dropped_values.py   recovers the values that an upgrade dropped, as a patch to the current state
later_writes.py     finds the values that have been written since an upgrade (internal)
migrated_states.py  takes an old state to the current code, through the hooks that concern its dropped values (internal)
shadow.py           replays a history with new code and compares it with the old code
audit.py            checks that a secret did not leak to a viewer, by changing the secret and comparing the views
what_if.py          replays a history in which one command has a different payload
altered_values.py   generates a different value of the same type, to substitute for a secret
redacted_export.py  a redacted export that contains only one principal's final view

Invariant: this package has no side effects outside memory.
"""

__all__ = [
    "altered_values",
    "audit",
    "cursor",
    "dropped_values",
    "file",
    "gaps",
    "redacted_export",
    "roles",
    "shadow",
    "timeline",
    "verify",
    "what_if",
]
