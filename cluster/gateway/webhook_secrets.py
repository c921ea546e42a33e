"""The file of webhook secrets (`webhook_secrets`), which has one TOML table `[SPACE.NAME]` per webhook.

Invariant: secrets exist only in this file and in the gateway's memory. Errors quote no value from the file.
"""

from __future__ import annotations

import logging
import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from cluster.documents.http.webhooks import WEBHOOK_NAME
from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.gateway.webhook_signatures import SCHEMES, Scheme
from cluster.logs import log_event
from cluster.text_files import InvalidToml, toml_of

SECRETS_MAX: Final = 4
"""The limit per webhook. Each secret costs one HMAC of every request, authentic or not."""
KEY_BYTES_MIN: Final = 16
RETRY_MS: Final = 5_000
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The configuration of one webhook. documents: the keys of the documents that it may reach, or empty for all."""

    scheme: Scheme
    keys: tuple[bytes, ...] = field(repr=False)
    documents: frozenset[str]


Endpoints = dict[tuple[str, str], Endpoint]


class WebhookSecrets:
    """The webhooks in a file, which is reloaded when it changes. Without a path there are none. Raises ConfigurationInvalid."""

    def __init__(self, path: str = "") -> None:
        self._path = path
        self._version = self._current_version()
        self._endpoints: Endpoints | None = _read(path) if path else {}
        """None while the file is invalid. The old secrets are not kept, because the edit may have revoked one."""

    def find(self, space: str, name: str) -> Endpoint | None:
        """Return a webhook of a space. Raises Unavailable while the file is invalid."""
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
        return self._endpoints.get((space, name))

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
    found = {}
    for space, tables in spaces.items():
        if not isinstance(tables, dict) or not all(isinstance(table, dict) for table in tables.values()):
            raise ValueError("each webhook must be a table [SPACE.NAME]")
        for name, table in tables.items():
            if not WEBHOOK_NAME.match(space) or not WEBHOOK_NAME.match(name):
                raise ValueError("both names in [SPACE.NAME] must match [a-z][a-z0-9_-]*")
            try:
                found[space, name] = _endpoint(table)
            except ValueError as error:
                raise ValueError(f"[{space}.{name}]: {error}") from None
    return found


def _endpoint(table: dict[str, object]) -> Endpoint:
    if table.keys() - {"scheme", "secrets", "documents"}:
        raise ValueError("the only options are scheme, secrets and documents")
    scheme = SCHEMES.get(str(table.get("scheme")))
    if scheme is None:
        raise ValueError(f"scheme must be one of {', '.join(SCHEMES)}")
    secrets = _strings(table, "secrets")
    try:
        keys = tuple(scheme.key_of(secret) for secret in secrets)
    except ValueError:
        raise ValueError("a secret of this scheme must be `whsec_` followed by base64") from None
    if len(keys) > SECRETS_MAX or min(map(len, keys)) < KEY_BYTES_MIN:
        raise ValueError(f"a webhook has at most {SECRETS_MAX} secrets, each of at least {KEY_BYTES_MIN} bytes")
    return Endpoint(scheme, keys, frozenset(_strings(table, "documents") if "documents" in table else ()))


def _strings(table: dict[str, object], option: str) -> list[str]:
    values = table.get(option)
    if not isinstance(values, list) or not values or not all(isinstance(value, str) for value in values):
        raise ValueError(f"{option} must be a non-empty list of strings")
    return values
