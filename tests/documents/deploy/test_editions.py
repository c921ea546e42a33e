"""Tests for finding the edition that a file or project pins."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN, decode, from_path
from cluster.documents.deploy.old_pins import EDITIONS
from cluster.errors import InvalidBundle

CODE = "from moot import Document, anyone\nclass Note(Document):\n    gate = anyone\n"
TOML = '[tool.moot]\nedition = "{}"\n'
JSON = '{{"moot": {{"edition": "{}"}}}}'
COMMENT = '# moot: edition = "{}"\n'


def bundled(root, files, code="app/note.py", encoding="utf-8", newline="\n"):
    for name, text in ({code: CODE} | files).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, encoding=encoding, newline=newline)
    return decode(from_path(root / code).encode())


def test_every_format_has_an_edition():
    assert list(EDITIONS) == list(range(FORMAT_MIN, FORMAT + 1))


@pytest.mark.parametrize(
    ("files", "pinned"),
    [
        ({}, None),
        ({"app/note.py": COMMENT.format("0.3") + CODE}, 3),
        ({"app/note.py": '"""A note."""\n\n#moot:edition=\'0.2\'  # for now\n' + CODE}, 2),
        ({"app/note.py": CODE + "    " + COMMENT.format("0.3")}, None),
        ({"app/pyproject.toml": TOML.format("0.3")}, 3),
        ({"app/package.json": JSON.format("0.4")}, 4),
        ({"pyproject.toml": TOML.format("0.3"), "app/pyproject.toml": '[tool.moot]\ndocument = "note.py"'}, 3),
        ({"pyproject.toml": TOML.format("0.3"), "app/package.json": JSON.format("0.4")}, 4),
        ({"pyproject.toml": TOML.format("0.3"), "app/note.py": COMMENT.format("0.5") + CODE}, 5),
        ({"pyproject.toml": TOML.format("0.3"), "app/.git/HEAD": ""}, None),
        ({"pyproject.toml": '[tool.other]\nedition = "0.3"'}, None),
        ({"pyproject.toml": "broken, but without a pin"}, None),
    ],
)
def test_the_nearest_pin_applies(tmp_path, files, pinned):
    bundle = bundled(tmp_path, files)
    assert (bundle.is_pinned, bundle.format) == (pinned is not None, pinned or 6)


def test_a_pin_applies_to_a_package_but_not_to_installed_code(tmp_path):
    pin = {"pyproject.toml": TOML.format("0.3")}
    assert bundled(tmp_path, pin, "shop/__init__.py").format == 3
    assert not bundled(tmp_path, pin, ".venv/lib/site-packages/other/note.py").is_pinned


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\r\n", "\r"])
@pytest.mark.parametrize("file", ["app/note.py", "pyproject.toml", "package.json"])
def test_a_pin_is_read_however_its_file_was_saved(tmp_path, file, encoding, newline):
    text = {"app/note.py": COMMENT + CODE, "pyproject.toml": TOML, "package.json": JSON}[file].format("0.3")
    assert bundled(tmp_path, {file: text}, encoding=encoding, newline=newline).format == 3


@pytest.mark.parametrize(
    ("file", "text", "message"),
    [
        ("pyproject.toml", TOML.format("9.9"), "pyproject.toml: .* needs a later release of Moot: found '9.9'"),
        ("pyproject.toml", "[tool.moot]\nedition = 0.3", "in quotes: found 0.3"),
        ("pyproject.toml", "[tool.moot\nedition", "pyproject.toml cannot be read"),
        ("package.json", '{"moot": {"edition": ["0.3"]}}', "package.json: the edition must be one of"),
        ("app/note.py", "# moot: edition 0.3\n" + CODE, "note.py: write the pin as"),
    ],
)
def test_a_malformed_pin_is_rejected(tmp_path, file, text, message):
    with pytest.raises(InvalidBundle, match=message):
        bundled(tmp_path, {file: text})
