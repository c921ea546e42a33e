"""Finds out why a connection to a gateway does not open: because the gateway does not know the client, or because the two sides
do not agree about TLS.

The error of Python's `ssl` says what is wrong. Where there is none, because the client speaks plain text, the handshake is
tried once more. That happens only after a first connection has failed.
"""

from __future__ import annotations

import asyncio
import os
import ssl
from typing import Any, Final

from cluster.client.credentials import Credentials, tls_context
from cluster.client.failures import error_of_rpc
from cluster.client.proxies import proxy_for
from cluster.errors import Applied, ClusterError, RejectedError, Unavailable
from cluster.http2.dialling import UNIX, split_address
from cluster.http2.status import RpcError

TIMEOUT_S: Final = 2.0
_WRONG_NAME: Final = (62, 64)
"""X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH of OpenSSL."""
_WRONG_TIME: Final = (9, 10)
"""X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""


class HandshakeFailed(RejectedError):
    """The client and the gateway do not agree about TLS, or the gateway does not prove that it belongs to the cluster.

    cause: what is wrong with the certificate: `authority`, `name`, `time`; or who has no TLS: `plain_gateway`, `plain_text`.
    address: of the gateway.
    """


async def why_failed(failed: RpcError, address: str, credentials: Credentials) -> ClusterError:
    """Why a call to this gateway has failed, which may be the first one."""
    error = error_of_rpc(failed)
    if isinstance(error, Unavailable) and error.applied is Applied.UNKNOWN:  # the gateway has not answered
        return await _trouble_with(address, credentials, failed.__cause__) or error
    return error


async def _trouble_with(address: str, credentials: Credentials, error: object) -> HandshakeFailed | None:
    """Why no connection opens; None if it is not for TLS, for example because nothing listens there. error: if it is known."""
    if isinstance(error, OSError) and not isinstance(error, ssl.SSLError):
        return None
    if not credentials.secure:
        certificate = await _shake(address, credentials.server_name, tls_context(None))
        if isinstance(certificate, OSError):
            return None
        return _failed("plain_text", address, f"{address} speaks TLS: give the client the cluster's certificate, and a token")
    if error is None:
        error = await _shake(address, credentials.server_name, tls_context(credentials.ca))
    if isinstance(error, ssl.SSLCertVerificationError):
        return await _untrusted(address, credentials, error)
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        return _failed(
            "plain_gateway",
            address,
            f"{address} does not speak TLS: it belongs to a plain cluster, which wants a principal instead of a token",
        )
    return None


async def _untrusted(address: str, credentials: Credentials, error: ssl.SSLCertVerificationError) -> HandshakeFailed:
    if error.verify_code in _WRONG_TIME:
        return _failed(
            "time", address, f"the certificate of {address} is not valid at the time that this machine's clock shows"
        )
    if error.verify_code in _WRONG_NAME:
        host = credentials.server_name or split_address(address)[0]
        certificate = await _shake(address, host, tls_context(credentials.ca, names=False))
        names = (
            []
            if isinstance(certificate, OSError)
            else [name for kind, name in certificate.get("subjectAltName", ()) if kind != "URI"]
        )
        known = f": it has {', '.join(names)}" if names else ""
        return _failed(
            "name",
            address,
            f"the certificate of {address} does not have the name {host}{known}. Use one of its names, or add this one to the "
            "setting client_names of that node",
        )
    if credentials.ca:
        told = "was not signed by the authority that the client was given: that is of another cluster, or was replaced since"
    else:
        told = "was signed by an authority that this machine does not know: give the client the cluster's certificate"
    return _failed("authority", address, f"the certificate of {address} {told}")


def _failed(cause: str, address: str, message: str) -> HandshakeFailed:
    return HandshakeFailed(message, cause=cause, address=address)


async def _shake(address: str, name: str, context: ssl.SSLContext) -> dict[str, Any] | OSError:
    """The gateway's certificate, as far as it was checked, or why there was no handshake. name: if it is not the address."""
    if address.startswith(UNIX) or proxy_for(address, os.environ) is not None:
        return OSError("there is no direct way to this gateway")
    try:
        host, port = split_address(address)
        async with asyncio.timeout(TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=name or host)
    except OSError as error:  # also those of TLS, and TimeoutError
        return error
    except ValueError as error:  # the address cannot be one, such as `db..example:7400`
        return OSError(str(error))
    certificate: dict[str, Any] = writer.get_extra_info("peercert") or {}
    writer.transport.abort()
    return certificate
