"""Single-author recordings (editing traces): the initial text, the final text, and the transactions in between.

A transaction is a list of patches (position, deleted, inserted). Positions count Unicode code points. Applying all patches in
order must turn the initial text into the final text. A file that violates this is rejected, because the demo compares its
result with the final text.
"""

from __future__ import annotations

import gzip
import json
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from cluster.foundation.text_files import json_of

DEFAULT: Final = Path(__file__).parent / "recording.json.gz"
BYTES_MAX: Final = 256 * 1024 * 1024


class NotARecording(Exception):
    """An error for a file that is not a valid editing trace, or whose transactions do not produce its final text."""


Patch = tuple[int, int, str]
"""(position, number of deleted characters, inserted text)."""


@dataclass(frozen=True, slots=True)
class Recording:
    """An editing trace of one author: the transactions that turn the text `start` into the text `end`."""

    name: str
    start: str
    end: str
    transactions: list[list[Patch]]

    @property
    def count(self) -> int:
        """The number of transactions."""
        return len(self.transactions)

    def first(self, count: int) -> Recording:
        """A recording of only the first `count` transactions."""
        transactions = self.transactions[:count]
        return Recording(self.name, self.start, apply_all(self.start, transactions), transactions)


def apply_all(text: str, transactions: list[list[Patch]]) -> str:
    """The text after these transactions. Raises NotARecording for a position outside of the text."""
    for number, patches in enumerate(transactions):
        for at, deleted, inserted in patches:
            if not 0 <= at <= at + deleted <= len(text):
                raise NotARecording(f"transaction {number} edits {at}..{at + deleted} of a text of length {len(text)}")
            text = text[:at] + inserted + text[at + deleted :]
    return text


def load(path: Path = DEFAULT) -> Recording:
    """Read `{startContent, endContent, txns: [{patches: [[position, deleted, inserted], ...]}]}`, gzipped or not.

    Raises NotARecording, or OSError when the file cannot be read.
    """
    try:
        found = json_of(unpacked(path))
        transactions = [[patch_of(patch) for patch in each["patches"]] for each in found["txns"]]
        start, end = found["startContent"], found["endContent"]
    except (ValueError, KeyError, TypeError) as error:
        raise NotARecording(f"{path} is not a recording: {error!r}") from None
    if not isinstance(start, str) or not isinstance(end, str) or not transactions:
        raise NotARecording(f"{path} is not a recording: the text or the transactions are missing")
    if apply_all(start, transactions) != end:
        raise NotARecording(f"{path} is inconsistent: its transactions do not produce endContent")
    return Recording(path.name, start, end, transactions)


def unpacked(path: Path) -> bytes:
    """Read a file, decompressing it if it is gzipped. Raises NotARecording, or OSError if the file cannot be read."""
    raw = path.read_bytes()
    if raw[:2] != b"\x1f\x8b":
        return raw
    unpack = zlib.decompressobj(wbits=31)
    try:
        raw = unpack.decompress(raw, BYTES_MAX)
    except zlib.error as error:
        raise NotARecording(f"{path} is not a recording: {error!r}") from None
    if unpack.unconsumed_tail:
        raise NotARecording(f"{path} has more than {BYTES_MAX} bytes")
    return raw


def patch_of(patch: list[Any]) -> Patch:
    """Validate a patch from a file. Raises TypeError or ValueError if it is malformed."""
    at, deleted, inserted = patch
    if not (isinstance(at, int) and isinstance(deleted, int) and isinstance(inserted, str)):
        raise TypeError(f"{patch!r} is not [position, deleted, inserted]")
    return at, deleted, inserted


def save(recording: Recording, path: Path) -> None:
    """Write a recording to a file."""
    content = {
        "startContent": recording.start,
        "endContent": recording.end,
        "txns": [{"patches": [list(patch) for patch in patches]} for patches in recording.transactions],
    }
    save_content(content, path)


def save_content(content: dict[str, Any], path: Path) -> None:
    """Write the JSON of a recording, compressed. The same content gives the same bytes."""
    body = json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode()
    path.write_bytes(gzip.compress(body, compresslevel=9, mtime=0))
