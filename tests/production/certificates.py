"""A certificate authority that stands in for a public one: it has an intermediate, and certifies only DNS names."""

import base64
import hashlib
import subprocess
from pathlib import Path

_AUTHORITY = "-addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign"


class Authority:
    """Writes NAME.pem and NAME.key to a folder. Clients trust root.pem."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._create("root", _AUTHORITY)
        self._create("intermediate", f"{_AUTHORITY} -CA root.pem -CAkey root.key")

    def issue(self, name: str) -> str:
        """Write a new key and chain for a host name, and return the host's certificate."""
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name}"
        self._create(name, f"{extensions} -CA intermediate.pem -CAkey intermediate.key")
        chain = self._folder / f"{name}.pem"
        certificate = chain.read_text()
        chain.write_text(certificate + (self._folder / "intermediate.pem").read_text())
        return certificate

    def key_hash(self) -> str:
        """The hash of the intermediate's public key, as Chromium expects it."""
        return base64.b64encode(
            hashlib.sha256(self._openssl("pkey -in intermediate.key -pubout -outform DER")).digest()
        ).decode()

    def _create(self, name: str, options: str) -> None:
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        self._openssl(f"req -x509 {key} -subj /CN={name} -days 90 -out {name}.pem {options}")

    def _openssl(self, arguments: str) -> bytes:
        return subprocess.run(["openssl", *arguments.split()], cwd=self._folder, check=True, capture_output=True).stdout
