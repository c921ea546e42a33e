"""The file of webhook secrets (`webhook_secrets`), which has one TOML table `[SPACE.NAME]` per webhook.

Invariant: secrets exist only in this file and in the gateway's memory. Errors quote no value from the file.
An invalid table disables only its own webhook.
"""

from __future__ import annotations

import logging
import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from cluster.documents.http.requests import REQUEST_BODY_BYTES_MAX
from cluster.documents.http.webhooks import DELIVERY_BYTES_MAX, WEBHOOK_NAME
from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.foundation.logs import log_event
from cluster.foundation.text_files import InvalidToml, toml_of
from cluster.router.auth.webhook_signatures import SCHEMES, Key, Scheme

SECRETS_MAX: Final = 4
"""The limit per webhook. Each secret costs one HMAC of every request, authentic or not."""
KEY_BYTES_MIN: Final = 16
ANY_DOCUMENT: Final = "any"
RETRY_MS: Final = 5_000
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The configuration of one webhook.

    documents: the keys of the documents that it may reach, or empty for all.
    body_bytes_max: how much of a request the gateway buffers before it can verify the signature.
    """

    scheme: Scheme
    keys: tuple[Key, ...] = field(repr=False)
    documents: frozenset[str]
    body_bytes_max: int


Endpoints = dict[tuple[str, str], Endpoint | None]
"""The webhooks by space and name. None stands for an invalid table."""


class WebhookSecrets:
    """The webhooks in a file, which is reloaded when it changes. Without a path there are none. Raises ConfigurationInvalid."""

    def __init__(self, path: str = "") -> None:
        self._path = path
        self._version = self._current_version()
        self._endpoints: Endpoints | None = _read(path) if path else {}
        """None while the file is invalid. The old secrets are not kept, because the edit may have revoked one."""

    def find(self, space: str, name: str) -> Endpoint | None:
        """Return a webhook of a space. Raises Unavailable while its table or the whole file is invalid."""
        version = self._current_version()
        if version != self._version or self._endpoints is None:  # a read error may be transient
            try:
                self._endpoints = _read(self._path)
            except ConfigurationInvalid as error:
                self._endpoints = None
                if version != self._version:
                    _log.error("all webhooks are rejected: %(why)s", log_event("webhook_secrets_invalid", why=error.message))
            self._version = version

        if self._endpoints is None:
            raise Unavailable("this node cannot load its webhook secrets; see its log", retry_after_ms=RETRY_MS)
        endpoint = self._endpoints.get((space, name))
        if endpoint is None and (space, name) in self._endpoints:
            raise Unavailable("this node's configuration of the webhook is invalid; see its log", retry_after_ms=RETRY_MS)
        return endpoint

    def _current_version(self) -> tuple[int, ...]:
        try:
            status = os.stat(self._path)
        except OSError:
            return ()
        return status.st_ino, status.st_ctime_ns, status.st_size


def _read(path: str) -> Endpoints:
    try:
        return _endpoints_in(toml_of(Path(path).read_bytes()))
    except OSError as error:
        why = error.strerror
    except InvalidToml as error:
        why = f"line {error.line} is not valid TOML{error.advice and f': {error.advice}'}"
    except UnicodeDecodeError:
        why = "it is not a text file"
    except ValueError as error:
        why = str(error)
    # Raised outside the handlers, because the original exception may hold the file's content.
    raise ConfigurationInvalid(f"cannot load the webhook secrets in {path}: {why}", field="webhook_secrets")


def _endpoints_in(spaces: dict[str, object]) -> Endpoints:
    found: Endpoints = {}
    for space, tables in spaces.items():
        if not isinstance(tables, dict) or not all(isinstance(table, dict) for table in tables.values()):
            raise ValueError("each webhook must be a table [SPACE.NAME]")
        for name, table in tables.items():
            if not WEBHOOK_NAME.match(space) or not WEBHOOK_NAME.match(name):
                _report("both names in [SPACE.NAME] must match [a-z][a-z0-9_-]*")
                continue
            try:
                found[space, name] = _endpoint(table)
            except ValueError as error:
                found[space, name] = None
                _report(f"[{space}.{name}]: {error}")
    return found


def _report(why: str) -> None:
    _log.error("a webhook is disabled: %(why)s", log_event("webhook_disabled", why=why))


def _endpoint(table: dict[str, object]) -> Endpoint:
    if table.keys() - {"scheme", "secrets", "documents", "body_bytes_max"}:
        raise ValueError("the only options are scheme, secrets, documents and body_bytes_max")
    scheme = SCHEMES.get(str(table.get("scheme")))
    if scheme is None:
        raise ValueError(f"scheme must be one of {', '.join(SCHEMES)}")

    secrets = _strings(table, "secrets")
    try:
        keys = tuple(scheme.key_of(secret) for secret in secrets)
    except ValueError:
        raise ValueError("a secret of this scheme must be `whsec_` or `whpk_` followed by base64") from None
    if len(keys) > SECRETS_MAX or any(isinstance(key, bytes) and len(key) < KEY_BYTES_MIN for key in keys):
        raise ValueError(f"a webhook has at most {SECRETS_MAX} secrets, each of at least {KEY_BYTES_MIN} bytes")

    limit = table.get("body_bytes_max", REQUEST_BODY_BYTES_MAX)
    if not isinstance(limit, int) or not REQUEST_BODY_BYTES_MAX <= limit <= DELIVERY_BYTES_MAX:
        raise ValueError(f"body_bytes_max must be an integer from {REQUEST_BODY_BYTES_MAX} to {DELIVERY_BYTES_MAX}")
    return Endpoint(scheme, keys, _documents(table), limit)


def _documents(table: dict[str, object]) -> frozenset[str]:
    """Return the keys that a webhook may reach. They are required, because no scheme signs the URL."""
    if "documents" not in table:
        raise ValueError(
            "documents is missing, so a captured delivery could be sent to another document: list the keys, as in "
            f'documents = ["main"], or write documents = "{ANY_DOCUMENT}"'
        )
    if table["documents"] == ANY_DOCUMENT:
        return frozenset()
    return frozenset(_strings(table, "documents"))


def _strings(table: dict[str, object], option: str) -> list[str]:
    values = table.get(option)
    if not isinstance(values, list) or not values or not all(isinstance(value, str) for value in values):
        raise ValueError(f"{option} must be a non-empty list of strings")
    return values
