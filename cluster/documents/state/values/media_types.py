"""The media types of blobs: the form in which they are stored, and which of them a browser may show inline.

Every release must be able to load a stored type, so its syntax is fixed. It is narrower than HTTP's: names are in lower case,
and parameter values contain no quotes, commas or spaces. Other spellings are normalized before they are stored.

Invariant: a blob is served with a type from a fixed list, and never with parameters. Browsers split Content-Type at commas, so
a parameter could otherwise name a second type.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.documents.header_parameters import WHITESPACE, parameters_of, without_parameters

DEFAULT_MEDIA_TYPE: Final = "application/octet-stream"
MEDIA_TYPE_CHARACTERS_MAX: Final = 127
SENT_CHARACTERS_MAX: Final = 1024
"""The maximum length of a media type before it is normalized."""
PICTURES: Final = frozenset({"image/png", "image/jpeg", "image/gif", "image/webp", "image/avif"})
"""The media types that a browser displays and cannot execute."""
PLAYED: Final = frozenset(
    (
        *[f"audio/{kind}" for kind in ("aac", "flac", "matroska", "mp4", "mpeg", "ogg", "wav", "webm")],
        *[f"audio/{alias}" for alias in ("mp3", "wave", "x-flac", "x-m4a", "x-matroska", "x-wav")],
        *[f"video/{kind}" for kind in ("matroska", "mp4", "ogg", "quicktime", "webm", "x-matroska")],
    )
)
"""The audio and video media types, which a browser plays only if they are served with their real type."""

_NAME: Final = r"[a-z0-9][a-z0-9!#$&^_.+-]*"
_PARAMETER: Final = re.compile(rf"; ?{_NAME}=[A-Za-z0-9!#$&^_.+-]+")
_STORED: Final = re.compile(rf"{_NAME}/{_NAME}(?:{_PARAMETER.pattern})*")
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


def is_storable(media_type: str) -> bool:
    """Return whether a media type has the stored form."""
    return len(media_type) <= MEDIA_TYPE_CHARACTERS_MAX and _STORED.fullmatch(media_type) is not None


def normalize_media_type(media_type: str) -> str:
    """Convert a media type to the stored form, without the parameters that this form cannot hold. Raises ValueError."""
    if is_storable(media_type):
        return media_type
    if len(media_type) > SENT_CHARACTERS_MAX:
        raise ValueError(f"a media type must have at most {SENT_CHARACTERS_MAX} characters, including its parameters")
    if not media_type.strip(WHITESPACE):  # browsers report an unknown type as empty
        return DEFAULT_MEDIA_TYPE

    essence = without_parameters(media_type)
    parameters = parameters_of(media_type)
    stored = essence.lower()
    if not essence.isascii() or not is_storable(stored):
        raise ValueError(f"expected one media type, such as image/png, of at most {MEDIA_TYPE_CHARACTERS_MAX} characters")
    if parameters is None or _CONTROL.search(media_type):
        raise ValueError("the parameters of the media type are malformed or contradict each other")

    for name, value in parameters.items():
        parameter = f"; {name}={value}"
        if _PARAMETER.fullmatch(parameter) and len(stored) + len(parameter) <= MEDIA_TYPE_CHARACTERS_MAX:
            stored += parameter
    return stored


def inline_type(stored: str) -> str | None:
    """Return the Content-Type with which to serve a blob inline, or None if it must be served as a download."""
    essence = without_parameters(stored)
    return essence if essence in PICTURES or essence in PLAYED else None
