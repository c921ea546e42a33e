"""Authenticates the guests of `moot play` and assigns their principals.

A browser presents a token that consists of the access code, a secret that the browser generated, and the user's chosen name.
The plain cluster trusts any claimed principal, so the principal is derived here from the secret. A guest who picks another
player's name therefore cannot see that player's cards.
"""

from __future__ import annotations

import hmac
import secrets
from hashlib import blake2b
from typing import Final
from urllib.parse import unquote

from cluster.errors import InvalidName, Unauthenticated
from cluster.ids import Principal

AUTHORITY: Final = "play"
CODE_LETTERS: Final = "abcdefghjkmnpqrstuvwxyz23456789"
"""Excludes look-alike characters, because people copy the code by hand."""
CODE_LENGTH: Final = 8
NAME_LENGTH_MAX: Final = 20
SECRET_LENGTH_MIN: Final = 16
SCHEME: Final = "Bearer "


class Guests:
    """The authenticator for one `moot play` process. It holds the access code and derives each guest's principal."""

    def __init__(self) -> None:
        self.code = "".join(secrets.choice(CODE_LETTERS) for _ in range(CODE_LENGTH))
        self._key = secrets.token_bytes(32)

    def principal_of(self, authorization: str) -> Principal:
        """Authenticate the header `Bearer CODE.SECRET.NAME`, where NAME is percent-encoded. Raises Unauthenticated."""
        code, _, rest = authorization.removeprefix(SCHEME).partition(".")
        secret, _, name = rest.partition(".")
        if not hmac.compare_digest(code.lower().encode(), self.code.encode()):
            raise Unauthenticated("invalid access code: ask for the full URL, including the code at the end")
        name = " ".join(unquote(name).split())
        if len(secret) < SECRET_LENGTH_MIN or not 1 <= len(name) <= NAME_LENGTH_MAX:
            raise Unauthenticated(f"a guest must have a secret and a name of 1 to {NAME_LENGTH_MAX} characters")
        mark = blake2b(secret.encode(), key=self._key, digest_size=6).hexdigest()
        try:
            return Principal.parse(f"{name}~{mark}@{AUTHORITY}")
        except InvalidName as error:
            raise Unauthenticated(error.message) from None


def name_of(principal: str) -> str:
    """The name that a guest chose."""
    agent = principal.rpartition("@")[0]
    return agent.rpartition("~")[0] or agent
