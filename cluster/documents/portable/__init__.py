"""What makes author code behave alike on every supported Python, where the interpreter's own behaviour changes.

    attributes.py          the allowlist of attributes on Python's types, and those that are replaced
    iso_8601.py            fromisoformat of dates and times
    decimal_format.py      format specifications of decimals
    newer_letters.py       characters that the oldest supported Python does not know
    sorting.py             the comparisons that a sort makes
    searches.py            the error of `index`
    early_annotations.py   annotations, which Python 3.14 evaluates lazily
    truth.py               the truth value of NotImplemented

Code of format 4 or later has the same outcomes everywhere. Code of an older format must replay as it did, so on the Pythons of
its release (3.11 to 3.13) it keeps their behaviour, differences included. On later ones it gets the behaviour of 3.13.

So a difference among 3.11, 3.12 and 3.13 is removed `if METER.semantics >= 4`, and one that came with a later Python
`if METER.semantics >= PORTABLE_SINCE`. tests/documents/portability finds both kinds.
"""

import sys
from typing import Final

PORTABLE_SINCE: Final = 4 if sys.version_info < (3, 14) else 1
"""The first bundle format whose code gets the replacements of this package under the running interpreter."""
