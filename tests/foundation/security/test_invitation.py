"""Tests that an invitation survives copying and pasting, and that its secret appears nowhere else."""

from __future__ import annotations

import pytest

from cluster.errors import ConfigurationInvalid
from cluster.foundation.security.invitation import Invitation

INVITATION = Invitation(bytes(range(32)), bytes(range(200, 232)))


@pytest.mark.parametrize(
    "text",
    [
        INVITATION.text,
        f"\ufeff{INVITATION.text}\r\n",
        f"moot node start --node-id NAME --join 10.0.0.1:7401 --invitation '{INVITATION.text}'\n",
        f"{INVITATION.text}\n{INVITATION.text}\n",
    ],
)
def test_an_invitation_is_found_in_pasted_text(text: str) -> None:
    assert Invitation.parse(text) == INVITATION


@pytest.mark.parametrize(
    "text",
    [
        "",
        "moot-invitation-",
        INVITATION.text[:-1],
        INVITATION.text + "A",
        INVITATION.text.replace("moot-", "Moot-"),
        f"{INVITATION.text} {Invitation.create(INVITATION.authority).text}",
    ],
)
def test_anything_but_one_complete_invitation_is_rejected_without_quoting_it(text: str) -> None:
    with pytest.raises(ConfigurationInvalid) as refused:
        Invitation.parse(text)
    assert refused.value.details["field"] == "invitation"
    assert INVITATION.text[40:60] not in str(refused.value)


def test_the_secret_is_not_shown_and_is_valid_for_one_ca() -> None:
    assert Invitation(bytes(32), INVITATION.secret).digest != INVITATION.digest
    assert INVITATION.secret.hex() not in INVITATION.digest
    assert INVITATION.secret.hex() not in repr(INVITATION)
    assert repr(INVITATION.secret) not in repr(INVITATION)
