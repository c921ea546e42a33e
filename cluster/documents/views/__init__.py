"""Computes each viewer's view of a document. docs/internals/exits.md lists the code that turns state into `Redacted` bytes.

evaluator.py         runs gates, policies and view functions, and caches their results
policy_results.py    caches the results of gates and policies, indexed by the fields and keys that they read
projection.py        the view of one class of viewers, updated incrementally with patches
interval.py          the writes between two positions
budget.py            the total step budget for the policies of one field
parts.py             the interfaces of a view's computed members
field_visibility.py  omits the fields that a viewer may not see
author_views.py      view functions (`@read.view`)
tables.py            tables with a row policy or a window
windows.py           the range of table rows that a viewer requests
visible_rows.py      caches which rows of a table each viewer may see
visible_blobs.py     finds a blob in a view without building the view
exports.py           evaluates exports for other documents and aggregates
contributions.py     what a document contributes to an aggregate, in its stored form
measures.py          counts, sums, groups and rankings over the exports of documents
indexes.py           ordered, paginated indexes over the exports of documents
scoped_measures.py   measures with a separate result for each scope
terms.py             encodes the words and tags of documents and queries
ranking.py           scores a document's relevance to a search
arguments.py         validates the arguments of views and windows
"""
