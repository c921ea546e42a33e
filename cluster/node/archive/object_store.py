"""The client for the archive's store: S3, Google Cloud Storage, Azure, a compatible service, or a directory.

Every call blocks until the store responds or a timeout expires. The CLI calls it directly, and a node calls it from a thread
(`cluster.node.archive.uploads`).

Invariant: instance credentials are requested only if the configuration enables them. The library would fall back to them
automatically, and the process would then trust any server that responds at the cloud's metadata address.
"""

from __future__ import annotations

import enum
import errno
import html
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from copy import copy
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from cluster.errors import ArchiveDamaged, ConfigurationInvalid, Unavailable
from cluster.foundation.config import ARCHIVE
from cluster.foundation.durable_files import sync_directory, sync_file
from cluster.foundation.private_directories import tighten
from cluster.foundation.text_files import encoding_of, json_of
from cluster.node.archive.directory_store import DirectoryStore, create_file
from cluster.node.archive.encryption import NO_KEYS, ArchiveKeys
from cluster.node.archive.endpoint import ENDPOINT_FILE, ENDPOINTS, ArchiveEndpoint, endpoint_of
from cluster.node.archive.mount import MOUNT_FILE, ArchiveMount
from cluster.node.archive.paced_uploads import SILENCE_S, Pace, PacedUploads
from cluster.shard.archive.names import EXCLUSIVE, IDENTITY, KEY, PROBES
from cluster.shard.archive.objects import ObjectGone, seal

KEYS: Final = {
    "s3": (("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),),
    "gs": (("GOOGLE_APPLICATION_CREDENTIALS",), ("GOOGLE_SERVICE_ACCOUNT",), ("GOOGLE_SERVICE_ACCOUNT_KEY",)),
    "az": (
        ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_SAS_TOKEN"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"),
    ),
}
"""For each URL scheme, the alternative sets of environment variables that supply credentials."""
REQUEST: Final = {"connect_timeout": timedelta(seconds=10), "timeout": timedelta(days=30)}
"""The library always limits a request's duration. This limit is out of reach, so that only silence ends a transfer."""
RETRIES: Final = {"max_retries": 3, "retry_timeout": timedelta(seconds=20)}
"""The library's retries, which absorb transient errors. Once they are exhausted, the caller decides when to retry."""
_CAUSE = re.compile(r'status code: (\d+ [^:\n]+)|<Code>(\w+)</Code>|message: "([^"]+)"|error: "([^"]+)"|kind: (Timeout)')
_MESSAGE = re.compile(r"<Message>([^<\n]+)")
"""The first line of the service's explanation. Azure adds a request ID and a time below it."""
_NEEDS_CHECKSUM = re.compile(r"<Message>[^<]*(checksum|content-md5)", re.IGNORECASE)
_IS_RETAINED = re.compile(r"RetentionPolicyNotMet|BlobImmutableDueToPolicy", re.IGNORECASE)
"""The errors with which Google and Azure refuse to delete an object until it has reached some age."""
_IS_OFFLINE = re.compile(r"<Code>(InvalidObjectState|BlobArchived)</Code>")

_UNCONDITIONAL: Final = (
    "this service does not support conditional writes (If-None-Match), which prevent nodes from overwriting each other's "
    "objects; use one that does"
)
_READ_ONLY: Final = "the directory is read-only for this process; in a systemd unit, add it to ReadWritePaths="
_OFFLINE: Final = (
    "is in an offline storage class, such as Glacier; move the archive's objects back to an online class, and remove the "
    "lifecycle rule that moved them"
)
_COPIED: Final = f"this endpoint holds a copy of the archive, which is refilled once its object `{IDENTITY}` is deleted"


class Created(enum.Enum):
    """The result of `ObjectStore.create`."""

    NEW = enum.auto()
    """The object was created."""
    THERE = enum.auto()
    """The object already existed with the same contents."""
    OTHER = enum.auto()
    """A different object with this name exists."""


class ObjectStore:
    """A client for one cluster's directory under an archive URL. Implements `cluster.shard.archive.objects.ObjectReader`.

    credentials: `environment` or `machine`, as in the setting `archive_credentials`.
    keys: the keys that encrypt and decrypt objects.
    data_dir: where a node remembers the mount point of a directory, or the endpoint of a service, across restarts.

    Raises ConfigurationInvalid if the URL is invalid, or if the credentials or the library are missing.
    """

    def __init__(
        self,
        url: str,
        cluster: str,
        credentials: str = "environment",
        keys: ArchiveKeys = NO_KEYS,
        data_dir: Path | None = None,
    ) -> None:
        if not url or url not in ARCHIVE:
            raise ConfigurationInvalid(
                f"{url!r} is not a valid archive location; expected {ARCHIVE}", field="archive", value=url, legal=ARCHIVE
            )

        self._url = url
        self._cluster = cluster
        self._keys = keys

        self._root = _folder(url)
        self._mount = None if self._root is None else ArchiveMount(self._root, data_dir and data_dir / MOUNT_FILE)
        self._library: Any = None if self._root is not None else _library()
        self._credentials = credentials
        self._pace = Pace()
        self._remote: Any = None
        self._uploads: Any = None
        if self._root is None:
            self._connect({})
        self._endpoint = None
        if self._root is None and data_dir is not None:
            self._endpoint = ArchiveEndpoint(address_of(url), endpoint_of(url), data_dir / ENDPOINT_FILE)

    def _connect(self, config: Mapping[str, str]) -> None:
        connect = partial(_open, self._library, self._url, self._credentials, config)
        self._remote = connect(SILENCE_S)
        self._uploads = PacedUploads(self._remote, connect, self._pace)

    def of(self, cluster: str) -> ObjectStore:
        """Return a client for another cluster's directory under the same URL."""
        other = copy(self)
        other._cluster = cluster
        return other

    def check_keys(self) -> None:
        """Check that this process's encryption keys match the archive's.

        Raises KeyMissing if it could not decrypt existing objects, or would write plaintext to an encrypted archive. Also
        raises Unavailable.
        """
        if self._keys:
            self.create(KEY, seal(self._cluster, 0, None, []))
        else:
            self._find(KEY)

    def check_conditional_writes(self) -> None:
        """Raise Unavailable unless the store refuses to overwrite an object. Some services silently ignore the condition.

        Nothing else keeps two clusters with the same settings, or two copies of a data directory, from destroying each other's
        objects.
        """
        if self._root is None and self._put(EXCLUSIVE, b"") and self._put(EXCLUSIVE, b""):
            raise Unavailable(f"{self._url}: {_UNCONDITIONAL}")

    def upload_timeout_s(self, size: int) -> float:
        """Return how long the upload of an object of this size may take."""
        return self._pace.timeout_s(size)

    def create(self, name: str, body: bytes) -> Created:
        """Store an object unless one with this name exists.

        A conflict does not identify the writer: the library retries a put whose response was lost, and S3 also reports a
        conflict when it accepted neither of two puts. The object is therefore read back and compared.

        Raises KeyMissing if the existing object cannot be decrypted, or Unavailable, in which case the outcome is unknown.
        """
        created = Created.NEW if self._put(name, self._keys.encrypt(name, body)) else self._compare_existing(name, body)
        self._make_durable(name)
        return created

    def _put(self, name: str, body: bytes) -> bool:
        """Create an object, and return False if one with this name exists. Raises Unavailable."""
        try:
            if self._root is not None:
                self._client()  # checks the mount
                return create_file(self._root / self._path(name), body, self._root / self._cluster)
            with suppress(self._library.exceptions.AlreadyExistsError):
                self._put_remote(self._path(name), body)
                return True
        except self._errors as error:
            is_unconditional = isinstance(error, NotImplementedError) or "<Code>NotImplemented</Code>" in str(error)
            raise self._unavailable(error, _UNCONDITIONAL if is_unconditional else "") from error
        return False

    def _put_remote(self, path: str, body: bytes) -> Any:
        """Create an object in a service, and return the library's result.

        S3 requires a checksum in a bucket with Object Lock, but some compatible services reject one. Checksums are therefore
        sent only once the service has asked for them.
        """
        try:
            return self._uploads.put(path, body, mode="create")
        except self._library.exceptions.BaseError as error:
            if not (self._url.startswith("s3:") and _NEEDS_CHECKSUM.search(str(error))):
                raise
        self._connect({"checksum_algorithm": "SHA256"})
        return self._uploads.put(path, body, mode="create")

    def probe_deletion(self, node: str) -> bool:
        """Check that the store deletes objects, and return whether it keeps them as old versions. Raises Unavailable.

        The probe deletes an empty object and tries to read it back, so it cannot detect soft delete, which keeps objects
        unreadable. The object has the node's name, so a store that deletes nothing collects only one per node.
        """
        if self._root is not None:
            return False

        name = f"{PROBES}{node}"
        try:
            if self.has(name):  # the previous probe could not delete it
                self._delete_probe(name)
            version = self._put_remote(self._path(name), b"")["version"]
            self._delete_probe(name)
        except self._errors as error:
            if _IS_RETAINED.search(str(error)):
                return True
            raise self._unavailable(error) from error
        return bool(version) and self._has_version(self._path(name), version)

    def _delete_probe(self, name: str) -> None:
        self._remote.delete(self._path(name))
        if self.has(name):
            raise Unavailable(f"{self._url}: the store acknowledged the deletion of {name}, but still has it")

    def _has_version(self, path: str, version: str) -> bool:
        try:
            self._remote.get(path, options={"version": version})
        except FileNotFoundError:
            return False
        except self._library.exceptions.PermissionDeniedError:
            return True  # these credentials cannot read old versions, but the store assigns them
        except self._errors as error:
            raise self._unavailable(error) from error
        return True

    def _compare_existing(self, name: str, body: bytes) -> Created:
        """Compare an existing object with `body`. Encryption is randomized, so this compares plaintext."""
        try:
            there = self._find(name)
        except ArchiveDamaged:
            return Created.OTHER
        if there is None:
            raise Unavailable(f"{self._url}: the store reported a conflict for an object that does not exist")
        return Created.THERE if there == body else Created.OTHER

    def names(self, prefix: str) -> list[str]:
        """Return the sorted names of all objects with this prefix. Raises Unavailable."""
        return sorted([name for page in self.pages(prefix) for name in page])

    def pages(self, prefix: str) -> Iterator[list[str]]:
        """Yield the names with this prefix in pages, to bound memory. A directory lists them unordered. Raises Unavailable."""
        start = self._path(prefix)
        above = len(self._path(""))
        try:
            for page in self._client().list(start.rpartition("/")[0], chunk_size=1_000):  # lists only whole directories
                yield [found["path"][above:] for found in page if found["path"].startswith(start)]
        except self._errors as error:
            raise self._unavailable(error) from error

    def sizes(self, prefix: str) -> dict[str, int]:
        """Return the stored size of each object under a prefix that ends with a slash. Raises Unavailable."""
        folder = self._path(prefix).rstrip("/")
        above = len(self._path(""))
        try:
            client = self._client()
            if isinstance(client, DirectoryStore):
                return {path[above:]: size for path, size in client.sizes(folder)}
            return {found["path"][above:]: found["size"] for page in client.list(folder, chunk_size=1_000) for found in page}
        except self._errors as error:
            raise self._unavailable(error) from error

    def folders(self, folder: str) -> list[str]:
        """Return the sorted subdirectories of a directory, each with a trailing slash. Raises Unavailable."""
        return [f"{path.removeprefix(self._path(''))}/" for path in self._folders(self._path(folder))]

    def read(self, name: str) -> bytes:
        """Read an object.

        Raises ObjectGone if it does not exist, ArchiveDamaged or KeyMissing if it cannot be decrypted, and Unavailable if the
        store does not respond. A node finds no id in a copy of its archive; see `cluster.node.archive.endpoint`.
        """
        body = self._find(name)
        if name == IDENTITY and body is not None and self._endpoint is not None and not self._endpoint.accept(body):
            self._delete(name, _COPIED)
            body = None
        if body is None:
            raise ObjectGone(f"{name} is not in the archive", object=name)
        return body

    def start(self, name: str, size: int) -> bytes:
        """Read up to `size` bytes from the start of an object, or slightly fewer if it is encrypted. Raises like `read`."""
        try:
            start = bytes(self._client().get_range(self._path(name), start=0, length=size))
        except self._errors:
            return self.read(name)[:size]  # a range read fails on an empty object; any other error recurs
        try:
            return self._keys.decrypt(name, start, whole=False)
        except ArchiveDamaged:
            return self.read(name)[:size]  # only the whole object shows whether it is corrupt or unencrypted

    def has(self, name: str) -> bool:
        """Whether an object exists. Raises Unavailable."""
        try:
            self._client().get_range(self._path(name), start=0, length=1)
        except FileNotFoundError:
            return False
        except self._errors:
            return self._read_stored(name) is not None  # a range read fails on an empty object; any other error recurs
        return True

    def delete(self, name: str) -> None:
        """Delete an object if it exists. Raises Unavailable."""
        self._delete(name)

    def _delete(self, name: str, why: str = "") -> None:
        try:
            self._client().delete(self._path(name))
        except FileNotFoundError:
            return
        except self._errors as error:
            raise self._unavailable(error, why) from error

    def clusters(self) -> list[str]:
        """Return the IDs of the clusters that have a directory under the URL. Raises Unavailable."""
        return self._folders("")

    @property
    def _errors(self) -> tuple[type[Exception], ...]:
        """The exceptions that the store raises. The library reports unsupported operations as NotImplementedError."""
        if self._root is not None:
            return (OSError,)
        return self._library.exceptions.BaseError, NotImplementedError, OSError

    def _folders(self, path: str) -> list[str]:
        try:
            return sorted(self._client().list_with_delimiter(path)["common_prefixes"])
        except self._errors as error:
            raise self._unavailable(error) from error

    def _find(self, name: str) -> bytes | None:
        stored = self._read_stored(name)
        return None if stored is None else self._keys.decrypt(name, stored)

    def _read_stored(self, name: str) -> bytes | None:
        try:
            return bytes(self._client().get(self._path(name)).bytes())
        except FileNotFoundError:
            return None
        except self._errors as error:
            raise self._unavailable(error, f"{name} {_OFFLINE}" if _IS_OFFLINE.search(str(error)) else "") from error

    def _path(self, name: str) -> str:
        return f"{self._cluster}/{name}"

    def _client(self) -> Any:
        """Return the store. A local root is checked on every call and never created, because it may be unmounted."""
        if self._root is None or self._mount is None:
            return self._remote
        try:
            self._mount.check()
        except OSError as error:
            raise self._unavailable(error) from None
        return DirectoryStore(self._root)

    def _make_durable(self, name: str) -> None:
        """Sync a local file and its directories, and make them private to this user. Remote stores need neither."""
        if self._root is None:
            return
        path = self._root / self._path(name)
        tighten(path)
        try:
            with path.open("rb") as file:
                sync_file(file.fileno())
            for folder in path.relative_to(self._root).parents:
                sync_directory(self._root / folder)
                if folder.name:  # the user manages the root's permissions
                    tighten(self._root / folder)
        except OSError as error:
            raise self._unavailable(error) from error

    def _unavailable(self, error: Exception, why: str = "") -> Unavailable:
        """Condense the library's multi-line error to the cause that the store or the OS reported. why: an explanation."""
        causes = ["".join(found) for found in _CAUSE.findall(str(error))]
        if isinstance(error, OSError) and error.errno == errno.EROFS:
            why = _READ_ONLY
        reason = ", ".join(dict.fromkeys(causes)) or str(error).partition("\n")[0]
        if message := _MESSAGE.search(str(error)):
            reason += f": {html.unescape(message[1]).strip().rstrip('.')}"
        return Unavailable(f"{self._url}: {why} ({reason})" if why else f"{self._url}: {reason}")


def address_of(url: str) -> str:
    """Return the canonical form of a store's URL."""
    return str(_folder(url) or url.rstrip("/"))


def _folder(url: str) -> Path | None:
    """Return the directory that `url` names, or None for a remote store. Only `file:` URLs are percent-decoded."""
    if url.startswith("/"):
        return Path(url)
    return Path(unquote(url.removeprefix("file://"))) if url.startswith("file:") else None


def _library() -> Any:
    try:
        import obstore.exceptions
        import obstore.store
    except ImportError as error:
        raise ConfigurationInvalid(
            "an archive in an object store requires a package that is not installed: pip install obstore", field="archive"
        ) from error
    return obstore


def _open(library: Any, url: str, credentials: str, config: Mapping[str, str], timeout_s: float) -> Any:
    """Create the library's client, which reads the region, endpoint and similar options from the environment.

    timeout_s: how long to wait for the start of a response, and for each further part of it.
    """
    keys = {} if credentials == "machine" else _keys(url)
    plain = any(os.environ.get(name, "").startswith("http:") for names in ENDPOINTS.values() for name in names)
    options = {**REQUEST, "read_timeout": timedelta(seconds=timeout_s), "allow_http": plain}
    if url.startswith("s3:"):  # some services lack DeleteObjects, and it reports errors inside a successful response
        config = {**config, "disable_bulk_delete": "true"}
    try:
        return library.store.from_url(url, config={**keys, **config}, client_options=options, retry_config=RETRIES)
    except (library.exceptions.BaseError, ValueError) as error:
        cause = _key_file_mistake(keys) or str(error).partition("\n")[0]
        raise ConfigurationInvalid(f"{url}: {cause}", field="archive", value=url) from error


def _key_file_mistake(keys: dict[str, str]) -> str:
    """Explain why a key file is not plain JSON, or return "". The library names neither the file nor the cause."""
    file = keys.get("google_application_credentials") or keys.get("google_service_account")
    if file is None:
        return ""
    try:
        content = Path(file).read_bytes()
        json_of(content)
    except (OSError, ValueError, RecursionError) as error:
        return f"cannot read the key file {file}: {error}"
    return f"save the key file {file} as UTF-8 without a byte order mark" if encoding_of(content) else ""


def _keys(url: str) -> dict[str, str]:
    """Return the credentials from the environment, under the library's option names."""
    scheme = url.partition(":")[0]
    alternatives = KEYS[scheme]
    for alternative in alternatives:
        if all(os.environ.get(name) for name in alternative):
            # For Azure, an environment variable could otherwise give instance credentials precedence over these.
            first = {"azure_credential_type": "auto"} if scheme == "az" else {}
            return first | {name.lower(): os.environ[name] for name in alternative}
    wanted = ", or ".join([" and ".join(alternative) for alternative in alternatives])
    raise ConfigurationInvalid(
        f"{url} requires credentials in the environment: {wanted}; to use the cloud instance's credentials instead, set "
        "archive_credentials = 'machine'",
        field="archive",
        value=url,
    )
