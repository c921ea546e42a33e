"""Rejects the uses of another document's policy that never have a verdict.

entry_points.py  the ways in which author code is called, and whose verdicts each has
calls.py         follows the calls from the entry points without verdicts to a role
"""
