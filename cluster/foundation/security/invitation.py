"""Invitations: single-use join tokens for a secure cluster. `moot node invite` prints one, and `moot node start` uses it.

    moot-invitation-BASE64URL(authority, secret)        32 bytes each

The fingerprint of the cluster's certificate authority lets the new node authenticate the cluster before it reveals the secret.
The cluster stores only a digest of both parts, so rotating the cluster secrets invalidates all invitations. That is necessary
because an attacker with the old secrets could have created one.
"""

from __future__ import annotations

import base64
import os
import re
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Final

from cluster.errors import ConfigurationInvalid

PART_BYTES: Final = 32
_TEXT = re.compile(r"moot-invitation-([A-Za-z0-9_-]*)")
_CHARACTERS: Final = 86
"""The length of 64 bytes in base64url, without padding."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """A single-use join token that admits a new node to a secure cluster.

    authority: the SHA-256 of the cluster's CA certificate.
    secret: the random value that admits one node.
    """

    authority: bytes
    secret: bytes = field(repr=False)

    @classmethod
    def create(cls, authority: bytes) -> Invitation:
        return cls(authority, os.urandom(PART_BYTES))

    @classmethod
    def parse(cls, text: str) -> Invitation:
        """Extract an invitation from text that may contain more, such as the whole printed command.

        Raises ConfigurationInvalid.
        """
        found = set(_TEXT.findall(text))
        if len(found) != 1 or len(code := found.pop()) != _CHARACTERS:
            what = "several invitations" if len(found) > 1 else "no complete invitation"
            raise ConfigurationInvalid(
                f"the input contains {what}; `moot node invite` prints one, which begins with moot-invitation-",
                field="invitation",
            )
        both = base64.urlsafe_b64decode(code + "==")
        return cls(both[:PART_BYTES], both[PART_BYTES:])

    @property
    def text(self) -> str:
        """The text form that `parse` reads. It contains the secret."""
        return "moot-invitation-" + base64.urlsafe_b64encode(self.authority + self.secret).decode().rstrip("=")

    @property
    def digest(self) -> str:
        """The hexadecimal digest by which the cluster identifies the invitation."""
        return sha256(self.authority + self.secret).hexdigest()
