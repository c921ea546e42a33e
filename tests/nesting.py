"""Input that is nested too deeply for a decoder, on every supported Python."""

from typing import Final

TOO_DEEP: Final = 500_000
"""Levels of nesting at which msgspec raises RecursionError, even in a value that it skips. Python 3.11 allows 1,000 levels.
Python 3.14 allows as many as fit on the C stack: about 260,000 in the usual 8 MiB.
"""
