"""The context file: a single shareable file with a cluster's addresses and a client's credentials.

    format = 1
    addresses = ["10.0.0.1:7400", "10.0.0.2:7400"]
    token = "eyJhbGciOi..."
    ca = '''
    -----BEGIN CERTIFICATE-----
    ...
    '''

`moot token create --context FILE` writes one, `connect(context=FILE)` and `moot --context FILE` read it, and `moot context add`
saves it under a name (`contexts.py`). The format is TOML, so that the certificate can appear as ordinary PEM text. Unknown keys
are ignored for forward compatibility.

Invariant: tokens never appear in errors or in `repr` output.
"""

from __future__ import annotations

import json
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from cluster.client.trust import cluster_authorities
from cluster.errors import ConfigurationInvalid, InvalidName
from cluster.foundation.durable_files import replace_file
from cluster.foundation.http2.addresses import split_or_empty
from cluster.foundation.http2.client.dialling import split_target
from cluster.foundation.text_files import InvalidToml, plain_pem, toml_of
from cluster.ids import Principal

FORMAT: Final = 1
_HEAD: Final = "# How to reach a cluster of Moot. Keep this file secret: whoever has it can act as its owner.\n"


class ContextInvalid(ConfigurationInvalid):
    """The client's connection settings or credentials are not valid.

    field: the invalid setting.
    source: the file that it came from.
    """


@dataclass(frozen=True, slots=True)
class Context:
    """The addresses and credentials for connecting to one cluster. The constructor raises ContextInvalid for invalid values.

    addresses: the gateway addresses, as `host:port`.
    ca: the CA certificates (PEM) that verify the gateways; empty for the system's trust store.
    token: the client's bearer token.
    token_command: a command that prints a token, as an alternative to `token`.
    principal: the client's identity in a plain cluster. It cannot be combined with a token or a CA certificate.
    """

    addresses: tuple[str, ...]
    ca: str = ""
    token: str = field(default="", repr=False)
    token_command: str = field(default="", kw_only=True)
    principal: str = field(default="", kw_only=True)

    def __post_init__(self) -> None:
        if not self.addresses:
            raise ContextInvalid("a context must have at least one gateway address", field="addresses")
        for address in self.addresses:
            check_address(address)

        if self.ca:
            check_certificate(self.ca, "ca")
        if self.token and self.token_command:
            raise ContextInvalid("a context cannot have both a token and a token command", field="token_command")
        if self.principal:
            if self.secure:
                raise ContextInvalid("a context with a principal cannot have a token or a CA certificate", field="principal")
            try:
                Principal.parse(self.principal)
            except InvalidName as error:
                raise ContextInvalid(error.message, field="principal") from None

    @property
    def secure(self) -> bool:
        """Whether connections use TLS."""
        return bool(self.ca or self.token or self.token_command)

    def encode(self) -> str:
        """Serialize the context as TOML, in the layout that all releases share, which `tomli_w` cannot write."""
        lines = [f"format = {FORMAT}", f"addresses = [{', '.join(map(_quote, self.addresses))}]"]
        lines += [
            f"{name} = {_quote(value)}"
            for name in ("principal", "token_command", "token")
            if (value := str(getattr(self, name)))
        ]
        if self.ca:
            lines.append(f"ca = '''\n{plain_pem(self.ca)}'''")
        return _HEAD + "\n".join(lines) + "\n"

    @classmethod
    def decode(cls, text: str | bytes, source: str, *, commands: bool = False) -> Context:
        """Parse a context. Raises ContextInvalid, whose message refers to `source`.

        commands: whether to allow `token_command`. A file from an untrusted source must not be able to run programs.
        """
        location = ""
        try:
            values = toml_of(text)
        except UnicodeDecodeError as error:
            values = {}
            location = f", and byte {error.start} is not valid UTF-8"
        except InvalidToml as error:
            values = {}  # do not chain the parser's error, which could quote a token
            location = f", and line {error.line} is not valid TOML" + (f" ({error.advice})" if error.advice else "")

        if "format" not in values or "addresses" not in values:
            raise ContextInvalid(
                f"{source} is not a context{location}: `moot token create --context FILE` writes one",
                field="context",
                source=source,
            )
        if str(values["format"]) != str(FORMAT):
            raise ContextInvalid(
                f"{source} has format {values['format']!r}, but this release reads {FORMAT}", field="format", source=source
            )
        if values.get("token_command") and not commands:
            raise ContextInvalid(
                f"{source} contains a command to run; review it, then add it with `moot context add --token-command`",
                field="token_command",
                source=source,
            )

        addresses = values["addresses"]
        if isinstance(addresses, str):
            addresses = addresses.split(",")  # as in moot.toml
        if not isinstance(addresses, list) or not all(isinstance(each, str) for each in addresses):
            raise ContextInvalid(f"{source}: addresses must be a list of strings", field="addresses", source=source)

        try:
            return cls(
                tuple(address.strip() for address in addresses if address.strip()),
                _authorities(values),
                _text(values, "token"),
                token_command=_text(values, "token_command"),
                principal=_text(values, "principal"),
            )
        except ContextInvalid as error:
            field = error.details["field"]
            raise ContextInvalid(f"{source}: {error.message}", field=field, source=source) from None

    @classmethod
    def load(cls, path: Path, *, commands: bool = False) -> Context:
        """Read and parse a context file. See `decode`."""
        try:
            return cls.decode(path.read_bytes(), str(path), commands=commands)
        except OSError as error:
            raise ContextInvalid(f"cannot read {path}: {error.strerror}", field="context", source=path) from None

    def save(self, path: Path) -> None:
        """Write the file atomically, with permissions for its owner only. Raises OSError."""
        replace_file(path, self.encode().encode())


def check_no_url(address: str) -> None:
    """Raise ContextInvalid, with a suggested correction, if a gateway address is written as a URL."""
    scheme, _, rest = address.partition("://")
    if scheme.lower() in ("http", "https", "ws", "wss"):
        host = rest.partition("/")[0]
    else:
        host, slash, _ = address.partition("/")
        if not slash or host.endswith(":"):  # such as `dns:///db.example:7400`, which gRPC understands
            return
    host = host.rpartition("@")[2]
    wanted = host if split_or_empty(host)[1] else f"{host}:PORT"
    raise ContextInvalid(
        f"a gateway address must be host:port, without a scheme or a path: write {wanted!r}", field="addresses", value=host
    )


def check_address(address: str) -> None:
    """Raise ContextInvalid unless the gateway address has the form `host:port`."""
    check_no_url(address)
    try:
        split_target(address, default_port=None)
    except ValueError as error:
        raise ContextInvalid(str(error), field="addresses", value=address) from None


def check_certificate(pem: str, source: str) -> None:
    """Raise ContextInvalid, mentioning `source`, unless the string has a PEM certificate and no private key."""
    if "PRIVATE KEY" in pem:
        raise ContextInvalid(f"{source} contains a private key; clients need only the certificate", field="ca")
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=plain_pem(pem))
    except (ssl.SSLError, ValueError):
        raise ContextInvalid(f"{source} is not a PEM certificate", field="ca") from None


def _authorities(values: dict[str, Any]) -> str:
    """Return the CAs that a file trusts. Release 0.8.0 wrote `cluster_only` to exclude some of those that it lists."""
    ca = _text(values, "ca")
    if not _flag(values, "cluster_only"):
        return ca
    check_certificate(ca, "ca")
    own = cluster_authorities(ca)
    if not own:
        raise ContextInvalid("cluster_only requires the cluster's own CA certificate in ca", field="cluster_only")
    return own


def _text(values: dict[str, Any], name: str) -> str:
    value = values.get(name, "")
    if not isinstance(value, str):
        raise ContextInvalid(f"{name} must be a string", field=name)
    return value.strip()


def _flag(values: dict[str, Any], name: str) -> bool:
    value = values.get(name, False)
    if not isinstance(value, bool):
        raise ContextInvalid(f"{name} must be true or false", field=name)
    return value


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
