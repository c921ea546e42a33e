"""Tests that the verification of an export names the line and the cause of any damage."""

import io
from hashlib import sha256

import pytest

from cluster.documents.deploy.bundle import code_hash
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.transfer.export_file import FORMAT, Chunk, Code, Deployment, End, Header, Space, Summary, line_of, verify

FILE = sha256(b"abcd").hexdigest()
CODE = code_hash(b"code").hex()
SPACE = Space([Deployment(CODE)], {})
RECORDS = [Header(FORMAT, "s"), Chunk(FILE, 4, 0, b"ab"), Chunk(FILE, 4, 2, b"cd"), Code(CODE, b"code"), SPACE, End(0, 0, 2)]
LINES = [line_of(record) for record in RECORDS]


def verified(lines):
    return verify(io.StringIO(b"".join(lines).decode()))


def test_an_intact_export_is_summarized():
    assert verified(LINES) == Summary("s", SPACE, set(), End(0, 0, 2))


@pytest.mark.parametrize(
    ("number", "line", "cause"),
    [
        (2, LINES[2], "a chunk of a file is missing"),
        (3, LINES[3], "a chunk of a file is missing"),
        (3, line_of(Chunk(FILE, 4, 2, b"cx")), "the file does not match its hash"),
        (4, line_of(Code(CODE, b"other")), "the code does not match its hash"),
        (4, LINES[0], "it has a second header"),
        (4, b"garbage\n", "JSON is malformed"),
    ],
)
def test_a_replaced_line_is_named(number, line, cause):
    with pytest.raises(WrongUsage, match=f"line {number}: the export is damaged: {cause}"):
        verified([*LINES[: number - 1], line, *LINES[number:]])
