"""Tests for splitting text into words."""

import subprocess
import sys
from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.client import words
from cluster.documents.portable.unicode_versions import without_newer
from tests.pythons import OTHERS, ROOT, interpreter
from tests.seeds import share

DIGEST = """
import zlib
from cluster.documents.words import words
print(zlib.crc32(" ".join(words("".join(map(chr, [*range(0x33000), *range(0xE0000, 0xE1000)])))).encode()))
"""


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Tea_for 2, please!", "tea for 2 please"),
        ("CAFÉ cafe\u0301 Straße Łódź İzmir ﬁn", "cafe cafe strasse lodz izmir fin"),
        ("co\xadoperate🙂now\0then", "cooperate now then"),
        ("हिन्दी ΛΈΞΗΣ", "हिन्दी λεξησ"),
        ("東京2020", "東 京 2020"),
    ],
)
def test_case_accents_and_punctuation_are_ignored(text, expected):
    assert words(text) == expected.split()


@given(st.text().map(without_newer))
def test_a_workers_words_match_the_original_text(text):
    found = words(text)
    assert words(" ".join(found)) == found
    assert words("".join(normalize("NFD", each) for each in text)) == found
    assert words(f"{text} é") == [*found, "e"]


@pytest.mark.slow
@pytest.mark.parametrize("version", share(OTHERS[::-1], 1))
def test_every_character_is_treated_alike_by_another_python(version):
    own, other = (subprocess.check_output([each, "-c", DIGEST], cwd=ROOT) for each in (sys.executable, interpreter(version)))
    assert own == other
