"""The security headers of responses about documents, including the Content Security Policy of their pages.

A page may run only script files from its own bundle: no inline scripts, and none from other sites.
"""

from __future__ import annotations

from typing import Final

SECURITY_HEADERS: Final = (
    (
        b"content-security-policy",
        b"default-src 'self'; img-src 'self' data: blob:; media-src 'self' blob:; object-src 'none'; "
        b"base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"referrer-policy", b"same-origin"),
    (b"vary", b"authorization, moot-principal"),
    (b"x-content-type-options", b"nosniff"),
)
