"""Secrets and signatures of webhooks."""

from __future__ import annotations

import base64
import hmac
from pathlib import Path

OLD, NEW = (f"whsec_{base64.b64encode(text * 2).decode()}" for text in (b"the old secret", b"the new secret"))
BODY = '{"id": "evt_1", "text": "café"}'.encode()
NOW = 1_700_000_000


def signed(scheme: str, secret: str, body: bytes = BODY, at: int = NOW, id: str = "evt_1") -> dict[str, str]:
    if scheme == "standard":
        mac = base64.b64encode(hmac.digest(base64.b64decode(secret[6:]), f"{id}.{at}.".encode() + body, "sha256")).decode()
        return {"webhook-id": id, "webhook-timestamp": str(at), "webhook-signature": f"v1,AAAA v1,{mac}"}
    if scheme == "stripe":
        return {"stripe-signature": f"t={at},v1=00,v1={hmac.digest(secret.encode(), b'%d.%b' % (at, body), 'sha256').hex()}"}
    return {"x-hub-signature-256": f"sha256={hmac.digest(secret.encode(), body, 'sha256').hex()}", "x-github-delivery": id}


def write_secrets(folder: Path, scheme: str, *secrets: str, more: str = "") -> str:
    table = f"[payee.payments]\nscheme = {scheme!r}\nsecrets = {list(secrets)}\ndocuments = ['main']\n"
    (folder / "new").write_text(table + more)
    return str((folder / "new").replace(folder / "webhooks.toml"))
