"""Detects that the archive's URL now leads to a copy of the archive at another endpoint.

A copy has the id of the original, but may be incomplete. Nodes hash the URL into the id (`cluster.shard.archive.identity`).
They do not hash the endpoint, because that would invalidate the progress that earlier releases have recorded, and because nodes
may reach one store through different endpoints. Instead, a node that finds a known id at a new endpoint deletes it there. The
nodes then create another, and refill the copy like any new archive.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from cluster.foundation.durable_files import replace_file
from cluster.router.auth.identity import is_loopback_host

ENDPOINT_FILE: Final = "archive-endpoint"
ENDPOINTS: Final = {
    "s3": ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
    "az": ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"),
}
"""For each URL scheme, the environment variables that override the service endpoint."""


def endpoint_of(url: str) -> str:
    """Return the canonical name of the service that the environment selects for a URL. It is empty for the default."""
    scheme, _, rest = url.partition("://")
    given = next(filter(None, map(os.environ.get, ENDPOINTS.get(scheme, ()))), "")
    if scheme == "az" and not given:
        given = f"{os.environ.get('AZURE_STORAGE_ACCOUNT_NAME', '')}.blob.core.windows.net"
    try:
        parts = urlsplit(given if "://" in given else f"//{given}")
        host = (parts.hostname or "").rstrip(".")
        port = "" if parts.port in (None, 80, 443) else f":{parts.port}"
    except ValueError:  # every request will report it
        return given
    if scheme == "s3":
        host = host.removeprefix(f"{rest.partition('/')[0]}.")  # a virtual-hosted endpoint starts with the bucket
    if host.endswith(".amazonaws.com"):  # a bucket's name is unique across Amazon's endpoints
        return ""
    return f"{'localhost' if is_loopback_host(host) else host}{port}{parts.path.rstrip('/')}"


class ArchiveEndpoint:
    """The endpoint at which a node has last read its archive's id. It is thread-safe.

    address, endpoint: the canonical URL and endpoint that this process uses.
    file: holds a digest of the URL and the id, a space, and the endpoint.
    """

    def __init__(self, address: str, endpoint: str, file: Path) -> None:
        self._address = address.encode()
        self._endpoint = endpoint.encode()
        self._file = file
        self._lock = threading.Lock()
        self._saved = b""
        with suppress(OSError):
            self._saved = file.read_bytes()

    def accept(self, identity: bytes) -> bool:
        """Remember the contents of the object `IDENTITY`, or return False if they were last read at another endpoint."""
        digest = blake2b(self._address + identity, digest_size=16).hexdigest().encode()
        seen = b"%b %b" % (digest, self._endpoint)
        with self._lock:
            if seen != self._saved:
                if self._saved.startswith(digest):
                    return False
                with suppress(OSError):  # a full disk must not stop archiving, and the next read tries again
                    replace_file(self._file, seen)
                    self._saved = seen
        return True
