"""Tests that the string methods of author code follow Unicode 14 on every supported Python."""

import subprocess
from pathlib import Path

import pytest

from tests.pythons import OTHERS, OWN, interpreter
from tests.seeds import share

pytestmark = pytest.mark.slow


def digests(version, *arguments):
    command = [interpreter(version), Path(__file__).with_name("letter_outcomes.py"), *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()


@pytest.fixture(scope="module")
def unicode_14():
    return digests("3.11", "native")


@pytest.mark.parametrize("version", share(sorted([OWN, *OTHERS], reverse=True), 1))
def test_every_character_has_its_properties_of_unicode_14(version, unicode_14):
    assert digests(version) == unicode_14
