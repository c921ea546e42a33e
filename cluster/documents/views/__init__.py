"""What each viewer sees of a document. This package alone turns state into `Redacted` bytes (docs/internals/exits.md).

evaluator.py         runs gates, policies and views of the author, and remembers their results
projection.py        the view of one class of viewers, kept up to date with patches
interval.py          what the commands between two positions wrote
budget.py            the total budget of the policies of one field
parts.py             what the computed members of a view have in common
field_visibility.py  leaves out fields that a viewer may not see
author_views.py      the views that the author has written
tables.py            tables whose rows are behind a policy, or shown through a window
windows.py           which rows of a table a viewer asks for
seen_rows.py         remembers which rows of a table each viewer may see
record_redaction.py  hides private fields inside of records
answers.py           withholds hidden sums and texts from stored answers
events.py            encodes events without their hidden fields
exports.py           what other documents are shown
measures.py          adds up what documents export
indexes.py           lists documents in the order of what they export
arguments.py         the arguments that a viewer gives to views and windows
"""
