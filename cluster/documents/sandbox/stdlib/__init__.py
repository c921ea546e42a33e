"""Metered, deterministic replacements for modules of the standard library, and for `with` statements.

trigonometry.py      correctly rounded trigonometric functions
collection_types.py  the `collections` module
copies.py            the `copy` module
text_wrapping.py     the `textwrap` module
csv_io.py            the `csv` and `io` modules
time_zones.py        the `zoneinfo` module
contexts.py          `with` statements
"""
