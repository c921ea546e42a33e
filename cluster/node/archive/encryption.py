"""Envelope encryption of archive objects, so that read access to the store reveals only their names and sizes.

Each object is encrypted with its own data key, which is stored with it, wrapped by a key from the key file. An encrypted object
has the usual format (`cluster.shard.archive.objects`): its header holds the ID of the wrapping key and the wrapped data key,
and its frames are the encrypted chunks of the original object. A prefix can therefore be decrypted without the rest.

AES-256-GCM also authenticates the object's name, so one object cannot be substituted for another.

The key file has one key per line, as 32 bytes in base64. The first encrypts new objects, and the others decrypt older ones.

Invariant: a process with keys uses no unencrypted object, unless its key file has the line `ACCEPT_UNENCRYPTED`. Anyone who can
write to the store could forge such an object, so the permission cannot be kept in the store.
"""

from __future__ import annotations

import os
from base64 import b64decode
from collections.abc import Callable, Sequence
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cluster.errors import ArchiveDamaged, ConfigurationInvalid
from cluster.foundation.text_files import text_of
from cluster.shard.archive.objects import Header, assemble, check_digest, encrypted_header

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_BYTES: Final = 32
PIECE_BYTES: Final = 16 * 1024
ACCEPT_UNENCRYPTED: Final = "# moot: accept unencrypted"
"""A comment, so that nodes of release 0.8 can use the same file."""
_NONCE_BYTES: Final = 12
_SETTING: Final = "archive_key_file"


class KeysInvalid(ConfigurationInvalid):
    """The archive key file is unreadable, empty or contains an invalid key."""

    reason = ConfigurationInvalid.reason
    next_step = ""


class KeyMissing(KeysInvalid):
    """An archive object is encrypted with a key that this process does not have."""

    reason = ConfigurationInvalid.reason
    next_step = f"specify the file that contains this key with --key-file, or with `{_SETTING}` on nodes"


class NotEncrypted(KeysInvalid):
    """An archive object is intact but unencrypted, although this process has keys."""

    reason = ConfigurationInvalid.reason


class ArchiveKeys:
    """The key ring that encrypts and decrypts archive objects.

    keys: the 32-byte keys. Without any, new objects are stored unencrypted and encrypted ones cannot be read.
    file: the path of the key file, for error messages.
    accepts_unencrypted: whether to read unencrypted objects despite having keys.
    entropy: returns the requested number of random bytes.
    """

    def __init__(
        self,
        keys: Sequence[bytes] = (),
        file: str = "",
        *,
        accepts_unencrypted: bool = False,
        entropy: Callable[[int], bytes] = os.urandom,
    ) -> None:
        self._ciphers = {sha256(b"moot archive key" + key).hexdigest()[:8]: _cipher(key) for key in keys}
        self._file = file
        self._accepts_unencrypted = accepts_unencrypted or not keys
        self._entropy = entropy

    @classmethod
    def load(cls, file: str) -> ArchiveKeys:
        """Load the keys from a file, or none if `file` is empty. Raises KeysInvalid, which never quotes the file's contents."""
        if not file:
            return NO_KEYS
        try:
            text = text_of(Path(file).read_bytes())
        except OSError as error:
            raise KeysInvalid(f"cannot read the keys in {file}: {error.strerror}", field=_SETTING) from None
        except UnicodeDecodeError:
            raise KeysInvalid(f"cannot read the keys in {file}: it is not a text file", field=_SETTING) from None
        lines = [(number, line.partition("#")[0]) for number, line in enumerate(text.splitlines(), 1)]
        keys = [_key(line, f"line {number} of {file}") for number, line in lines if line.strip()]
        if not keys:
            raise KeysInvalid(f"{file} contains no keys", field=_SETTING)
        return cls(keys, file, accepts_unencrypted=ACCEPT_UNENCRYPTED in map(str.strip, text.splitlines()))

    def __bool__(self) -> bool:
        """Whether new objects are encrypted."""
        return bool(self._ciphers)

    def encrypt(self, name: str, body: bytes) -> bytes:
        """Return the bytes to store for an object. Encryption is randomized, so the result differs with each call."""
        if not self:
            return body
        key_id, wrapping = next(iter(self._ciphers.items()))
        key = self._entropy(KEY_BYTES)
        nonce = self._entropy(_NONCE_BYTES)
        cipher = _cipher(key)
        wrapped = nonce + wrapping.encrypt(nonce, key, name.encode())
        pieces = [body[at : at + PIECE_BYTES] for at in range(0, len(body), PIECE_BYTES)]
        frames = [cipher.encrypt(_nonce(number), piece, None) for number, piece in enumerate(pieces)]
        return assemble(Header("", 0, key_id, [len(frame) for frame in frames], wrapped), frames)

    def decrypt(self, name: str, stored: bytes, *, whole: bool = True) -> bytes:
        """Decrypt an object, or return an accepted unencrypted one. Raises ArchiveDamaged, KeyMissing or NotEncrypted.

        whole: False if `stored` is only a prefix of the stored object, in which case the result is a prefix too.
        """
        found = encrypted_header(stored)
        if found is None:
            self._check_unencrypted(name, stored)
            return stored
        header, at = found
        if whole:
            check_digest(name, stored)
        from cryptography.exceptions import InvalidTag

        pieces = []
        try:
            cipher = self._unwrap_key(name, header)
            for number, size in enumerate(header.sizes):
                if not whole and at + size > len(stored):
                    break
                pieces.append(cipher.decrypt(_nonce(number), stored[at : at + size], None))
                at += size
        except (InvalidTag, ValueError):
            raise ArchiveDamaged(f"{name} is corrupt, or was stored under a different name", object=name) from None
        return b"".join(pieces)

    def _check_unencrypted(self, name: str, stored: bytes) -> None:
        """Raise unless an object without the header of an encrypted one may be used.

        An intact one is not reported as corrupt, because restores and retention would then silently do without it.
        """
        if self._accepts_unencrypted:
            return
        check_digest(name, stored)
        raise NotEncrypted(
            f"{name} is not encrypted, so anyone with access to the store may have written it; if the archive was ever used "
            f"without a key, add the line `{ACCEPT_UNENCRYPTED}` to {self._file or 'the key file'}",
            field=_SETTING,
        )

    def _unwrap_key(self, name: str, header: Header) -> AESGCM:
        """Unwrap an object's data key, and return the cipher for its chunks."""
        wrapping = self._ciphers.get(header.key)
        if wrapping is None:
            known = (
                f"{self._file or 'the key file'} has only {', '.join(self._ciphers)}"
                if self._ciphers
                else "no key is configured"
            )
            raise KeyMissing(f"{name} is encrypted with key {header.key}, but {known}", field=_SETTING)
        nonce = header.index[:_NONCE_BYTES]
        wrapped = header.index[_NONCE_BYTES:]
        return _cipher(wrapping.decrypt(nonce, wrapped, name.encode()))


NO_KEYS: Final = ArchiveKeys()


def _cipher(key: bytes) -> AESGCM:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # lazy: most nodes encrypt nothing

    return AESGCM(key)


def _nonce(number: int) -> bytes:
    """Return the nonce for a chunk. A counter is safe because each data key encrypts only one object."""
    return number.to_bytes(_NONCE_BYTES, "big")


def _key(text: str, source: str) -> bytes:
    """Parse one key. Raises KeysInvalid."""
    try:
        key = b64decode("".join(text.split()), validate=True)
    except ValueError:
        key = b""
    if len(key) != KEY_BYTES:
        raise KeysInvalid(
            f"{source} is not a valid key; generate one with: head -c {KEY_BYTES} /dev/urandom | base64", field=_SETTING
        )
    return key
