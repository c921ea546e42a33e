"""Documents run on the versions of Python that all give the same results."""

from __future__ import annotations

import sys

import pytest

from cluster.documents.deploy import loader
from cluster.errors import InvalidBundle
from tests.documents.conftest import loaded


def test_a_later_python_is_named_and_not_tried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loader, "PYTHON_END", sys.version_info[:2])
    with pytest.raises(InvalidBundle, match=rf"and this is 3\.{sys.version_info[1]}: start Moot with an older one"):
        loaded("later = 1\n")
