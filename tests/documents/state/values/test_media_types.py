"""Tests that media types are normalized to the form that every release can load."""

import pytest

from cluster.documents.runtime import Code
from cluster.documents.state.json_coercion import read
from cluster.documents.state.values.blob import BLOB, Blob
from tests.documents.state.residency import after_first, code_of, run


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        ("video/webm;codecs=vp8,opus", "video/webm"),
        ('video/webm;codecs="vp8,opus"', "video/webm"),
        ("video/mp4; codecs=avc1.42000a, mp4a.40.2", "video/mp4"),
        ('text/plain; charset="utf-8"', "text/plain; charset=utf-8"),
        (" Text/CSV ;\tCharset=UTF-8;;header=present; ", "text/csv; charset=UTF-8; header=present"),
        ('application/ld+json; profile="urn:a;b=c"', "application/ld+json"),
        (r'image/png; name="ü\".png"; a=b', "image/png; a=b"),
        (f"text/plain; name={'a' * 120}; charset=utf-8", "text/plain; charset=utf-8"),
        ("", "application/octet-stream"),
    ],
)
def test_other_spellings_are_normalized_before_they_are_logged(sent, stored):
    given = {"data": "", "media_type": sent}
    assert read(BLOB, given).media_type == Blob(b"", sent).media_type == stored
    with pytest.raises(ValueError, match="media type"):
        BLOB.from_json(given)


@pytest.mark.parametrize(
    "sent", ["png", "*/*", "image/png, text/html", "a/\u212a", "a/b; c=d\r\ne: f", 'a/b; c="d', "a/b" + ";" * 1024]
)
def test_an_invalid_media_type_is_refused(sent):
    with pytest.raises(ValueError, match="media type"):
        Blob(b"", sent)


def test_only_new_code_normalizes():
    codes = [code_of("", "pass", "return Blob(b'', 'Image/PNG').media_type", format=format) for format in (3, 4)]
    old, new = [run(after_first(code), "second") for code in codes]
    assert old.code is not Code.OK
    assert new.answer == b'"image/png"'
