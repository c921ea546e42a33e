"""Keeps a browser from running an uploaded file that a GET handler returns.

In `Response(file.data, media_type=file.media_type)`, the uploader chooses both the content and the type of a page on the
space's origin.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Container
from typing import Final

from cluster.documents import canonical_json
from cluster.documents.http.requests import body_of

_PAGE: Final = re.compile(rb'"media_type":"(?:[^"\\]|\\.)*?(?i:html|xml|xsl|multipart)')
"""In an encoded response, a media type that a browser opens as a page with scripts, also if it is one of several in a header.

It cannot match within the body, whose quotes are escaped.
"""


def with_safe_disposition(response: bytes, uploads: Container[str]) -> bytes:
    """Turn a response into a download if it would show an upload as a page, unless its handler chose a disposition.

    uploads: the hashes of the document's blobs.
    """
    if not _PAGE.search(response):
        return response
    plain = canonical_json.decode(response)
    if hashlib.sha256(body_of(plain)).hexdigest() not in uploads:
        return response
    plain.setdefault("headers", {}).setdefault("content-disposition", "attachment")
    return canonical_json.encode(plain)
