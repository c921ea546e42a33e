"""Compatibility shims that make author code behave identically on every supported Python version.

attributes.py         the allowlist of attributes on built-in types, and their replacements
iso_8601.py           fromisoformat for dates and times
decimal_format.py     format specifications for decimals
unicode_versions.py   hides the changes to Unicode since the oldest supported Python
sorting.py            a sort with a fixed sequence of comparisons
searches.py           the error message of `index`
eager_annotations.py  eager evaluation of annotations, which Python 3.14 defers
classes.py            partial functions in classes and Enums, and `super()` in dataclasses with slots
not_implemented.py    the truth value of NotImplemented
inserted_code.py      builds and positions the syntax nodes that rewriting passes insert

Code with bundle format 4 or later has the same outcomes everywhere. Code with an older format must replay unchanged, so on the
Python versions of its release (3.11 to 3.13) it keeps each version's behavior, including the differences. On later versions it
gets the behavior of 3.13.

A difference among 3.11, 3.12 and 3.13 is therefore removed `if METER.semantics >= PORTABILITY`, and one that a later version
introduced is removed `if METER.semantics >= PORTABLE_SINCE`. tests/documents/portability detects both kinds.
"""

import sys
from typing import Final

from cluster.documents.stored_formats.rules import FIRST_FORMAT, PORTABILITY

PORTABLE_SINCE: Final = PORTABILITY if sys.version_info < (3, 14) else FIRST_FORMAT
"""The first bundle format that gets this package's replacements on the running interpreter."""
