"""Searches all files below a folder for planted words."""

from __future__ import annotations

import time
from contextlib import suppress

from tests.erasure.contents import contents_of

PADDING = b" " * 64
"""Fills the planted files. Dropping it makes the search faster."""
DELETED_WITHIN_S = 5


def read_files(folder):
    """Return each file's name and decoded contents, by its relative path."""
    files = {}
    for path in folder.rglob("*"):
        name = str(path.relative_to(folder))
        with suppress(FileNotFoundError, IsADirectoryError):
            files[name] = name.encode() + contents_of(path).replace(PADDING, b"")
    return files


def find_traces(folder, words):
    """Describe each occurrence of these words."""
    files = read_files(folder)
    everything = b"".join(files.values())
    return sorted(
        f"{name}: {word.use} {word.text} as {form}"
        for word in words
        if word.forms_in(everything)
        for name, contents in files.items()
        for form in word.forms_in(contents)
    )


def check_absent(folder, words):
    """Fail if any file has one of these words, once RocksDB's background thread has had time to delete obsolete files."""
    deadline_s = time.monotonic() + DELETED_WITHIN_S
    while (traces := find_traces(folder, words)) and time.monotonic() < deadline_s:
        time.sleep(0.05)
    assert not traces, "\n".join([f"erased words are still in {folder}:", *traces])


def check_present(folder, pattern, words, form="text"):
    """Fail unless the search finds each of these words in the files that match `pattern`."""
    contents = b""
    for path in folder.glob(pattern):
        with suppress(FileNotFoundError, IsADirectoryError):
            contents += contents_of(path).replace(PADDING, b"")
    assert words
    assert [word for word in words if form not in word.forms_in(contents)] == [], f"the search misses words in {pattern}"
