"""HTML error pages for browser navigations, which show the cause and what the user can do.

Programs get JSON instead (see `http_errors`). A page has no scripts or external resources, so it always renders completely.

Invariant: all text that comes from a request or a document is escaped.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping
from hashlib import sha256
from html import escape
from typing import Any, Final

MEDIA_TYPE: Final = "text/html"
"""Browsers list this type in Accept for a navigation, but not for requests from scripts."""
CREATE: Final = "create"
"""An error detail that `moot dev` sets: the URL at which the author can create the document."""
_STYLE: Final = """
:root { color-scheme: light dark; --ground: #f5f4f0; --sheet: #fffefb; --line: #dcd8cd; --ink: #22231f; --quiet: #6b6a62;
  --accent: #1f6f54; --accent-ink: #fff; }
@media (prefers-color-scheme: dark) { :root { --ground: #161714; --sheet: #1f201d; --line: #383933; --ink: #e9e7df;
  --quiet: #a09e93; --accent: #7fcfae; --accent-ink: #10201a; } }
* { box-sizing: border-box; }
body { margin: 0; min-height: 100vh; display: grid; place-items: center; padding: 16px; background: var(--ground);
  color: var(--ink); font: 16px/1.5 system-ui, "Segoe UI", "DejaVu Sans", sans-serif; }
main { width: 100%; max-width: 34rem; padding: 24px; background: var(--sheet); border: 1px solid var(--line);
  border-radius: 12px; overflow-wrap: anywhere; }
h1 { margin: 0 0 8px; font-size: 22px; letter-spacing: -.01em; }
p { margin: 0 0 16px; }
form { display: flex; flex-wrap: wrap; gap: 8px; margin: 0 0 16px; }
input, button { font: inherit; padding: 6px 12px; border-radius: 6px; border: 1px solid var(--line); }
input { flex: 1 1 12rem; min-width: 0; background: var(--ground); color: var(--ink); }
button { background: var(--accent); border-color: var(--accent); color: var(--accent-ink); font-weight: 600; cursor: pointer; }
a { color: var(--accent); }
:focus-visible { outline: 2px solid var(--accent); outline-offset: 2px; }
details { color: var(--quiet); font-size: 14px; }
summary { cursor: pointer; }
details p { margin: 8px 0 0; }
"""
POLICY: Final = (
    f"default-src 'none'; style-src 'sha256-{b64encode(sha256(_STYLE.encode()).digest()).decode()}'; "
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
).encode()
"""Replaces the Content Security Policy of document pages, which forbids inline styles."""
_PAGE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{title}</title>
<style>{style}</style>
<main>
<h1>{title}</h1>
<p>{explanation}</p>
{more}<details{open}><summary>Details for developers</summary><p>{status} {reason}: {message}</p><p>{next}</p></details>
</main>
</html>
"""
_ASK_NAME: Final = """<form><input name="as" value="ann@acme" aria-label="Your name"><button>Open the page</button></form>
"""
_TEXTS: Final[Mapping[int, tuple[str, str]]] = {
    401: ("You are not logged in", "This page requires a login. Ask the person who sent you the link where to log in."),
    402: ("This page is paused", "Its balance is used up. Its owner can add to it."),
    403: ("You do not have access to this page", "Ask its owner for access, or log in as a different user."),
    404: (
        "Page not found",
        "The address may be wrong, or you may not have access. Check the address.",
    ),
    409: ("That did not work", "Go back and check the current state of the page."),
    429: ("This page is busy", "Wait a moment and reload the page."),
    500: ("This page is broken", "This is not your fault. Send the details below to its owner."),
    503: ("This page is not ready", "Wait a moment and reload the page."),
    504: ("That may or may not have worked", "Go back and check the page before you try again."),
}
_UNNAMED: Final = ("Who are you?", "This cluster does not authenticate users, so you can try the page under any name.")
_OTHERS: Final = ("That did not work", "Go back, or check the address.")


def error_page(status: int, error: Mapping[str, Any]) -> bytes:
    """Render the page for an error. `error` is the object that programs get as JSON."""
    is_unnamed = status == 401 and not error["details"]
    title, explanation = _UNNAMED if is_unnamed else _TEXTS.get(status, _OTHERS)
    details = error["details"]
    message = error["message"]
    more = _ASK_NAME if is_unnamed else ""

    if "name" in details and message:
        explanation = message  # the document's own refusal is written for end users
    if page := details.get(CREATE):
        explanation = "There is no such document yet."
        more = f'<p><a href="{escape(page)}">Create it</a></p>\n'
    if error_id := details.get("error_id"):
        message += f" ({error_id})"

    return _PAGE.format(
        title=title,
        explanation=escape(explanation),
        more=more,
        open=" open" if error_id or is_unnamed else "",  # in a plain cluster, the user is the developer
        style=_STYLE,
        status=status,
        reason=escape(error["reason"]),
        message=escape(message),
        next=escape(error["next"]),
    ).encode()
