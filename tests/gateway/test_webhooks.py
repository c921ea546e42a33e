"""Tests for the verification of webhook signatures, and for the file of secrets."""

from __future__ import annotations

import base64
import hmac
import traceback
from pathlib import Path

import pytest

from cluster.documents.http.requests import decoded
from cluster.errors import ConfigurationInvalid, InvalidPayload, Unauthenticated, Unavailable
from cluster.gateway.webhook_secrets import WebhookSecrets
from cluster.gateway.webhook_signatures import SCHEMES
from cluster.gateway.webhooks import verified_operation
from cluster.ids import DocumentId

OLD, NEW = (f"whsec_{base64.b64encode(text * 2).decode()}" for text in (b"the old secret", b"the new secret"))
BODY = '{"id": "evt_1", "text": "café"}'.encode()
NOW = 1_700_000_000
MAIN = DocumentId("payee", "main")


def signed(scheme: str, secret: str, body: bytes = BODY, at: int = NOW) -> dict[str, str]:
    if scheme == "standard":
        mac = base64.b64encode(hmac.digest(base64.b64decode(secret[6:]), b"evt_1.%d.%b" % (at, body), "sha256")).decode()
        return {"webhook-id": "evt_1", "webhook-timestamp": str(at), "webhook-signature": f"v1,AAAA v1,{mac}"}
    if scheme == "stripe":
        return {"stripe-signature": f"t={at},v1=00,v1={hmac.digest(secret.encode(), b'%d.%b' % (at, body), 'sha256').hex()}"}
    return {"x-hub-signature-256": f"sha256={hmac.digest(secret.encode(), body, 'sha256').hex()}", "x-github-delivery": "evt_1"}


def write_secrets(folder: Path, scheme: str, *secrets: str) -> str:
    (folder / "new").write_text(f"[payee.payments]\nscheme = {scheme!r}\nsecrets = {list(secrets)}\ndocuments = ['main']\n")
    return str((folder / "new").replace(folder / "webhooks.toml"))


def verdict(secrets: WebhookSecrets, headers: dict[str, str], body: bytes = BODY, to: DocumentId = MAIN) -> str:
    """The delivery's ID, or the cause of its rejection."""
    try:
        return decoded(verified_operation(secrets, to, "payments", headers, body, NOW).payload).headers["ce-id"]
    except Unauthenticated as error:
        return error.details["webhook"]


@pytest.mark.parametrize("scheme", SCHEMES)
def test_only_authentic_deliveries_pass(tmp_path: Path, scheme: str) -> None:
    secrets, good = WebhookSecrets(write_secrets(tmp_path, scheme, OLD)), signed(scheme, OLD)
    assert verdict(secrets, good) == "evt_1"
    assert verdict(secrets, good, BODY + b" ") == verdict(secrets, signed(scheme, NEW)) == "signature"
    assert verdict(secrets, good, to=DocumentId("other", "main")) == verdict(WebhookSecrets(), good) == "unknown"
    assert verdict(secrets, good, to=DocumentId("payee", "other")) == "document"
    assert {verdict(secrets, signed(other, OLD)) for other in SCHEMES.keys() - {scheme}} == {"header"}
    for name in good.keys() - {"x-github-delivery"}:
        for damaged in ("", "\xff", ",= ,", good[name][:-1], "9" * 5000):
            assert verdict(secrets, good | {name: damaged}) in ("header", "signature")
    late = "evt_1" if scheme == "github" else "timestamp"
    verdicts = [verdict(secrets, signed(scheme, OLD, at=NOW + offset)) for offset in (-301, -300, 300, 301)]
    assert verdicts == [late, "evt_1", "evt_1", late]


def test_only_the_id_and_the_event_type_are_forwarded(tmp_path: Path) -> None:
    headers = signed("github", OLD) | {"x-github-event": "push", "ce-id": "other", "prefer": "unsigned"}
    operation = verified_operation(WebhookSecrets(write_secrets(tmp_path, "github", OLD)), MAIN, "payments", headers, BODY, NOW)
    assert decoded(operation.payload).headers == {"ce-id": "evt_1", "ce-type": "push"}


@pytest.mark.parametrize("body", [b"", b"[]", b"{}", b'{"id": 1}', b'{"id": ""}', b"\xff"])
def test_a_stripe_event_needs_an_id(body: bytes) -> None:
    with pytest.raises(InvalidPayload):
        SCHEMES["stripe"].verify([OLD.encode()], signed("stripe", OLD, body), body, NOW)


def test_secrets_rotate_and_a_broken_file_fails_closed(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = Path(write_secrets(tmp_path, "stripe", OLD))
    secrets = WebhookSecrets(str(file))
    for damage in (file.unlink, lambda: file.write_text(OLD)):
        for valid in ([OLD, NEW], [NEW]):
            write_secrets(tmp_path, "stripe", *valid)
            assert [each for each in (OLD, NEW) if verdict(secrets, signed("stripe", each)) == "evt_1"] == valid
        damage()
        for _ in range(3):
            with pytest.raises(Unavailable):
                verdict(secrets, signed("stripe", NEW))
    assert len(caplog.records) == 2
    assert OLD[6:20] not in caplog.text


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("secret = '%s'", "must be a table"),
        ("[a.'%s']", "both names"),
        ("[a.b]\nsecrets = [%s]", "line 2"),
        ("[a.b]\n'%s' = 1", "only options"),
        ("[a.b]\nscheme = '%s'", "scheme must be"),
        ("[a.b]\nscheme = 'github'\nsecrets = '%s'", "list of strings"),
        ("[a.b]\nscheme = 'github'\nsecrets = ['%s', '']", "at least 16 bytes"),
        ("[a.b]\nscheme = 'github'\nsecrets = ['%s']\ndocuments = []", "documents must be"),
        ("[a.b]\nscheme = 'standard'\nsecrets = ['%s!']", "base64"),
    ],
)
def test_errors_name_the_cause_but_not_the_secret(tmp_path: Path, text: str, cause: str) -> None:
    (tmp_path / "file").write_text(text % OLD)
    with pytest.raises(ConfigurationInvalid, match=cause) as raised:
        WebhookSecrets(str(tmp_path / "file"))
    assert OLD[6:20] not in "".join(traceback.format_exception(raised.value))
