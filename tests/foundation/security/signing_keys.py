"""The signing keys of a token issuer."""

from __future__ import annotations

from cluster.foundation.access import Authority


class Keys:
    """Notes who is asked for newer keys. coming: what that promises."""

    def __init__(self, *, coming: bool = False) -> None:
        self.coming = coming
        self.asked: list[float] = []

    def refresh(self, authority: Authority, after_s: float) -> bool:
        self.asked.append(after_s)
        return self.coming
