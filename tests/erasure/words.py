"""The unique words that a run plants, and the forms in which a file could hold them."""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass, field
from string import ascii_lowercase

LETTERS = 16
DIGEST_BYTES = (8, 12, 16, 32)
"""The sizes of Moot's BLAKE2b digests. The 4 bytes of a key's hash would also be found by chance."""


@dataclass
class Word:
    """A word that occurs nowhere else.

    use: where it was planted, such as "key" or "claim".
    forms: the bytes that would give it away, each with a description.
    """

    use: str
    text: str
    forms: dict[bytes, str] = field(default_factory=dict, repr=False)

    @classmethod
    def draw(cls, random, use):
        """Draw a word that may sort first or last, because RocksDB copies the first and last key of a file."""
        word = cls(use, random.choice(("aa", "mm", "zz")) + "".join(random.choices(ascii_lowercase, k=LETTERS)))
        word.add_form("text", word.text.encode())
        word.add_digests(word.text.encode())
        return word

    def add_form(self, name, data):
        """Also search for these bytes, in every encoding."""
        self.forms[data] = name
        self.forms[data.hex().encode()] = self.forms[data.hex().upper().encode()] = f"{name} in hex"
        for skipped in range(3):
            groups = data[skipped : len(data) - (len(data) - skipped) % 3]
            self.forms[base64.b64encode(groups)] = f"{name} in base64"

    def add_digests(self, whole):
        """Also search for the unsalted digests of something that contains the word."""
        self.add_form("SHA-256", hashlib.sha256(whole).digest())
        for size in DIGEST_BYTES:
            self.add_form("BLAKE2b", hashlib.blake2b(whole, digest_size=size).digest())

    def forms_in(self, contents):
        """Return the descriptions of the forms that occur in `contents`."""
        return {name for form, name in self.forms.items() if form in contents}
