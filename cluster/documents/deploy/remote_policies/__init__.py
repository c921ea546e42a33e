"""Rejects decisions on access that lack the verdict or the value of another document.

entry_points.py   the ways in which author code is called, and whose verdicts each has
calls.py          follows the calls from the entry points without verdicts to a remote policy
negated_links.py  finds the gates and policies that admit because a link is empty
first_use.py      finds the gates that may admit while a first use creates the document, when all links are empty
"""
