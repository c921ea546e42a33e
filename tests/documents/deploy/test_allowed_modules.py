"""Tests for the modules that each format can import, and for the order in which a bundle's own modules run."""

import pytest

from cluster.documents.deploy import allowed_modules
from cluster.documents.deploy.allowed_modules import NAMES
from cluster.documents.deploy.bundle import FORMAT, Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.stored_formats.allowed_modules import first_format_of
from cluster.documents.stored_formats.rules import EXTENDED_IMPORTS, FIRST_FORMAT, FULL_METERING, SHADOWED_MODULES
from cluster.errors import InvalidBundle
from tests.stored_bundles import stored

DOCUMENT = b"from cluster import Document, anyone\nclass Box(Document):\n    gate = anyone\n"


def test_a_name_exists_exactly_from_the_format_that_added_it():
    built = {format: allowed_modules._build(format) for format in range(FIRST_FORMAT, FORMAT + 1)}
    for module, held in NAMES.items():
        for name in held.keys() - {"abc"}:
            since = first_format_of(module, name)
            having = [format for format, modules in built.items() if hasattr(modules.get(module), name)]
            assert having == list(range(since, FORMAT + 1)), f"{module}.{name}"
    assert "csv" in built[EXTENDED_IMPORTS].keys() - built[FIRST_FORMAT].keys()
    assert vars(built[EXTENDED_IMPORTS]["math"])["isclose"] is NAMES["math"]["isclose"]
    assert vars(built[EXTENDED_IMPORTS]["html"])["escape"] is NAMES["html"]["escape"]
    assert built[FULL_METERING]["functools"].total_ordering is not built[FULL_METERING - 1]["functools"].total_ordering


def load(files, format):
    return BundleLoader().load(stored(Bundle("box", tuple(sorted(files.items()))), format).encode())


def test_a_module_that_a_package_shadows_is_ignored():
    files = {"box.py": b"not Python at all", "box/__init__.py": DOCUMENT}
    assert load(files, SHADOWED_MODULES).declaration.cls.__name__ == "Box"


def test_a_package_runs_before_its_modules():
    files = {
        "box.py": b"from tools.parts import N\n" + DOCUMENT,
        "tools/__init__.py": b"A = 1 // 0",
        "tools/parts.py": b"N = ()[0]",
    }
    with pytest.raises(InvalidBundle, match="ZeroDivisionError"):
        load(files, FULL_METERING)


def test_a_directory_without_an_init_file_is_a_package():
    files = {"box.py": b"from tools.parts import N\n" + DOCUMENT, "tools/parts.py": b"N = 1", "too.py": b"from box import Box"}
    assert load(files, FULL_METERING).declaration.cls.__name__ == "Box"


def test_a_missing_class_is_an_error_and_not_a_choice_among_classes():
    with pytest.raises(InvalidBundle, match="there is no document class Crate") as raised:
        BundleLoader().load(Bundle("box:Crate", (("box.py", DOCUMENT),)).encode())
    assert "classes" not in raised.value.details
