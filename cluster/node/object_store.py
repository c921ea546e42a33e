"""The object store of the archive: S3, Google Cloud Storage, Azure, services that speak like one of them, or a folder.

Every call waits until the store answers or a time limit ends. The command line makes these calls as they are, a node from a
thread (`cluster.node.archiving`).

Invariant: nobody asks the machine for credentials unless the configuration says so. The library would do that by itself if it
found no keys, and a request to a cloud's metadata address gives whoever answers there the trust of this process.
"""

from __future__ import annotations

import enum
import errno
import os
import re
import secrets
from collections.abc import Iterator
from copy import copy
from datetime import timedelta
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from cluster.archive.names import KEY
from cluster.archive.objects import ObjectGone, seal
from cluster.config import ARCHIVE
from cluster.durable_files import sync_directory
from cluster.errors import ArchiveDamaged, ConfigurationInvalid, Unavailable
from cluster.node.folder_objects import create_file
from cluster.own_folders import tighten
from cluster.security.archive_keys import NO_KEYS, ArchiveKeys

KEYS: Final = {
    "s3": (("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),),
    "gs": (("GOOGLE_APPLICATION_CREDENTIALS",), ("GOOGLE_SERVICE_ACCOUNT",), ("GOOGLE_SERVICE_ACCOUNT_KEY",)),
    "az": (
        ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_SAS_TOKEN"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"),
    ),
}
"""By the scheme of the URL: the variables that have the keys, in each way to give them."""
ENDPOINTS: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT")
"""Variables that name another service. The library wants to be told that one of them may do without TLS."""
REQUEST: Final = {"connect_timeout": timedelta(seconds=5), "timeout": timedelta(seconds=60)}
"""The largest objects have 32 MiB."""
RETRIES: Final = {"max_retries": 3, "retry_timeout": timedelta(seconds=20)}
"""A store that is busy for a moment is no news. Behind these, the caller decides when to try again."""
_CAUSE = re.compile(r'status code: (\d+ [^:\n]+)|<Code>(\w+)</Code>|message: "([^"]+)"|error: "([^"]+)"|kind: (Timeout)')


_UNCONDITIONAL: Final = (
    "this service knows no conditional writes (If-None-Match), without which two nodes could replace each other's objects; "
    "use one that does"
)
_READ_ONLY: Final = "this process may not write there; in a systemd unit, name the folder in ReadWritePaths="
_PROBES: Final = "probe/"


class Created(enum.Enum):
    """What came of `ObjectStore.create`."""

    NEW = enum.auto()
    """The store has taken the object."""
    THERE = enum.auto()
    """It was there already, with the same bytes."""
    OTHER = enum.auto()
    """There is another object of this name."""


class ObjectStore:
    """The folder of one cluster below a URL; it satisfies `cluster.archive.objects.Objects`.

    credentials: `environment` or `machine`, as the setting archive_credentials. keys: encrypt what is stored, and decrypt what
    is read. Raises ConfigurationInvalid for a URL that is none, without credentials, and without the library.
    """

    def __init__(self, url: str, cluster: str, credentials: str = "environment", keys: ArchiveKeys = NO_KEYS) -> None:
        if not url or url not in ARCHIVE:
            raise ConfigurationInvalid(f"{url!r} is no archive: {ARCHIVE}", field="archive", value=url, legal=ARCHIVE)
        self._url = url
        self._cluster = cluster
        self._keys = keys
        self._root = _folder(url)
        self._library = _library()
        self._remote = None if self._root is not None else _open(self._library, url, credentials)

    def of(self, cluster: str) -> ObjectStore:
        """The folder of another cluster below the same URL."""
        other = copy(self)
        other._cluster = cluster
        return other

    def check_keys(self) -> None:
        """Raises KeyMissing if this process could not read what others store, or would store openly what others encrypt. Raises
        Unavailable.
        """
        if self._keys:
            self.create(KEY, seal(self._cluster, 0, None, []))
        else:
            self._find(KEY)

    def create(self, name: str, body: bytes) -> Created:
        """Store an object unless there is one of this name. Raises KeyMissing if that one cannot be read, and Unavailable; then
        nobody knows whether it is stored.

        That a name is taken does not say by whom. The library repeats a put whose answer was lost, and S3 says the same when it
        has taken neither of two puts. So the object is read back.
        """
        try:
            created = Created.NEW if self._put(name, self._keys.encrypt(name, body)) else self._compared(name, body)
        except self._errors as error:
            is_unconditional = isinstance(error, NotImplementedError) or "<Code>NotImplemented</Code>" in str(error)
            raise self._unavailable(error, _UNCONDITIONAL if is_unconditional else "") from error
        self._make_durable(name)
        return created

    def _put(self, name: str, body: bytes) -> bool:
        """Whether the store has taken a new object; False if there is one of this name."""
        client = self._client()
        if self._root is not None:
            return create_file(self._root / self._path(name), body, self._root / self._cluster)
        try:
            client.put(self._path(name), body, mode="create")
        except self._library.exceptions.AlreadyExistsError:
            return False
        return True

    def keeps_versions(self) -> bool:
        """Whether the store keeps what is deleted as an old version. Buckets with versioning do, until a rule of theirs says
        otherwise. This deletes an empty object and looks for it. Raises Unavailable.

        A store that keeps deleted objects where nobody can read them does not tell (soft delete).
        """
        client = self._client()
        if self._root is not None:
            return False
        path = self._path(f"{_PROBES}{secrets.token_hex(8)}")
        try:
            version = client.put(path, b"", mode="create")["version"]
            client.delete(path)
            if version:
                client.get(path, options={"version": version})
            return bool(version)
        except FileNotFoundError:
            return False
        except self._library.exceptions.PermissionDeniedError:
            return True  # there is a version, and these keys may not read it
        except self._errors as error:
            raise self._unavailable(error) from error

    def _compared(self, name: str, body: bytes) -> Created:
        """What there is under a name that is taken. Encrypted, the same object has other bytes each time."""
        try:
            there = self._find(name)
        except ArchiveDamaged:
            return Created.OTHER
        if there is None:
            raise Unavailable(f"{self._url}: the store says that a new name is taken")
        return Created.THERE if there == body else Created.OTHER

    def names(self, prefix: str) -> list[str]:
        """The names of all objects that begin with this, sorted. Raises Unavailable."""
        return sorted([name for page in self.pages(prefix) for name in page])

    def pages(self, prefix: str) -> Iterator[list[str]]:
        """The same page by page, so that not all are in memory. Folders have no order. Raises Unavailable."""
        start, above = self._path(prefix), len(self._path(""))
        try:
            for page in self._client().list(start.rpartition("/")[0], chunk_size=1_000):  # it knows whole folders alone
                yield [found["path"][above:] for found in page if found["path"].startswith(start)]
        except self._errors as error:
            raise self._unavailable(error) from error

    def folders(self, folder: str) -> list[str]:
        """The names of the folders in a folder, sorted. All of them end with a slash. Raises Unavailable."""
        return [f"{path.removeprefix(self._path(''))}/" for path in self._folders(self._path(folder))]

    def read(self, name: str) -> bytes:
        """Raises ObjectGone if there is none of this name, ArchiveDamaged and KeyMissing if it cannot be decrypted, and
        Unavailable if the store does not answer.
        """
        body = self._find(name)
        if body is None:
            raise ObjectGone(f"{name} is not in the archive", object=name)
        return body

    def start(self, name: str, size: int) -> bytes:
        """The first bytes of an object; all if there are no more. Some fewer if it is encrypted. Raises what `read` does."""
        try:
            start = bytes(self._client().get_range(self._path(name), start=0, length=size))
            return self._keys.decrypt(name, start, whole=False)
        except self._errors:
            return self.read(name)[:size]  # an empty object has no first byte; any other error comes again

    def has(self, name: str) -> bool:
        """Whether an object exists. Raises Unavailable."""
        try:
            self._client().get_range(self._path(name), start=0, length=1)
        except FileNotFoundError:
            return False
        except self._errors:
            return self._stored(name) is not None  # an empty object has no first byte; any other error comes again
        return True

    def delete(self, name: str) -> None:
        """Delete an object. That it is not there is no error. Raises Unavailable."""
        try:
            self._client().delete(self._path(name))
        except FileNotFoundError:
            return
        except self._errors as error:
            raise self._unavailable(error) from error

    def clusters(self) -> list[str]:
        """The names of all folders below the URL: the ids of the clusters that write there. Raises Unavailable."""
        return self._folders("")

    @property
    def _errors(self) -> tuple[type[Exception], ...]:
        """How calls of the library fail. What a service cannot do at all is no error of its own."""
        return self._library.exceptions.BaseError, NotImplementedError, OSError

    def _folders(self, path: str) -> list[str]:
        try:
            return sorted(self._client().list_with_delimiter(path)["common_prefixes"])
        except self._errors as error:
            raise self._unavailable(error) from error

    def _find(self, name: str) -> bytes | None:
        stored = self._stored(name)
        return None if stored is None else self._keys.decrypt(name, stored)

    def _stored(self, name: str) -> bytes | None:
        try:
            return bytes(self._client().get(self._path(name)).bytes())
        except FileNotFoundError:
            return None
        except self._errors as error:
            raise self._unavailable(error) from error

    def _path(self, name: str) -> str:
        return f"{self._cluster}/{name}"

    def _client(self) -> Any:
        """The library's store. A folder is looked for each time, and never made: it may be a disk that is not mounted."""
        if self._root is None:
            return self._remote
        if not self._root.is_dir():
            raise self._unavailable(FileNotFoundError("there is no such folder"))
        return self._library.store.LocalStore(self._root, automatic_cleanup=True)  # with the last object its folder goes

    def _make_durable(self, name: str) -> None:
        """Object stores do this before they answer, and folders do not. Other users of the machine may not read them either."""
        if self._root is None:
            return
        path = self._root / self._path(name)
        tighten(path)
        try:
            with path.open("rb") as file:
                os.fsync(file.fileno())
            for folder in path.relative_to(self._root).parents:
                sync_directory(self._root / folder)
                if folder.name:  # the root is the user's own
                    tighten(self._root / folder)
        except OSError as error:
            raise self._unavailable(error) from error

    def _unavailable(self, error: Exception, why: str = "") -> Unavailable:
        """The library's messages have many lines. Say what the store or the system said. why: what it means."""
        causes = ["".join(found) for found in _CAUSE.findall(str(error))]
        if isinstance(error, OSError) and error.errno == errno.EROFS:
            why = _READ_ONLY
        said = ", ".join(dict.fromkeys(causes)) or str(error).partition("\n")[0]
        return Unavailable(f"{self._url}: {why} ({said})" if why else f"{self._url}: {said}")


def address_of(url: str) -> str:
    """One spelling for all URLs of a store."""
    return str(_folder(url) or url.rstrip("/"))


def _folder(url: str) -> Path | None:
    """The folder that this names; None for a remote store. Only in URLs a percent sign begins the code of a character."""
    if url.startswith("/"):
        return Path(url)
    return Path(unquote(url.removeprefix("file://"))) if url.startswith("file:") else None


def _library() -> Any:
    try:
        import obstore.exceptions
        import obstore.store
    except ImportError as error:
        raise ConfigurationInvalid(
            "an archive needs a package that is missing: pip install obstore", field="archive"
        ) from error
    return obstore


def _open(library: Any, url: str, credentials: str) -> Any:
    """The library's client of a store. It reads regions, endpoints and the like from the environment itself."""
    keys = {} if credentials == "machine" else _keys(url)
    plain = any(os.environ.get(name, "").startswith("http:") for name in ENDPOINTS)
    options = {**REQUEST, "allow_http": plain}
    try:
        return library.store.from_url(url, config=keys, client_options=options, retry_config=RETRIES)
    except (library.exceptions.BaseError, ValueError) as error:
        raise ConfigurationInvalid(f"{url}: {str(error).partition(chr(10))[0]}", field="archive", value=url) from error


def _keys(url: str) -> dict[str, str]:
    """The keys in the environment, as the library names them."""
    scheme = url.partition(":")[0]
    ways = KEYS[scheme]
    for way in ways:
        if all(os.environ.get(name) for name in way):
            # For Azure, a variable could prefer the machine to keys that are there.
            first = {"azure_credential_type": "auto"} if scheme == "az" else {}
            return first | {name.lower(): os.environ[name] for name in way}
    wanted = ", or ".join([" and ".join(way) for way in ways])
    raise ConfigurationInvalid(
        f"{url} needs keys in the environment: {wanted}. With archive_credentials = 'machine' the cloud that the node runs in "
        "gives them",
        field="archive",
        value=url,
    )
