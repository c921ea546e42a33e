"""Patches between two committed states: their format, and two ways to compute them.

patch.py        the patch format, and how a patch is applied
differences.py  computes the patch between two values, as a pure function
alignment.py    finds the ranges in which two sequences differ
trace.py        computes the same patch from the journal, in time proportional to the writes
piece_table.py  tracks which parts of a sequence survive its splices
"""
