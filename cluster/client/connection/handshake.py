"""Diagnosis of failed connections to a gateway, which distinguishes authentication failures from TLS mismatches.

The `ssl` error usually identifies the cause. If there is none, because the client uses plaintext, this module attempts a
diagnostic handshake. That happens only after a connection attempt has already failed.
"""

from __future__ import annotations

import asyncio
import ipaddress
import os
import ssl
from typing import Any, Final

from cluster.client.connection.proxies import proxy_for
from cluster.client.credentials import Credentials
from cluster.client.failures import error_of_rpc
from cluster.client.trust import tls_context
from cluster.errors import Applied, ClusterError, RejectedError, Unavailable
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.client.dialling import UNIX, split_target
from cluster.foundation.http2.status import RpcError

TIMEOUT_S: Final = 2.0
_WRONG_NAME: Final = (62, 64)
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""
_WRONG_TIME: Final = (9, 10)
"""X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED."""


class HandshakeFailed(RejectedError):
    """The TLS handshake failed: only one side uses TLS, or the gateway's certificate could not be verified.

    cause: `authority`, `name` or `time` for a certificate with a wrong issuer, host name or validity period, respectively. It
        is `plain_gateway` if the gateway does not use TLS, and `plain_text` if the client does not.
    address: the gateway's address.
    """


async def why_failed(failed: RpcError, channel: Http2Channel, address: str, credentials: Credentials) -> ClusterError:
    """Return the error for a failed call, diagnosing TLS problems if the gateway never responded."""
    error = error_of_rpc(failed)
    if isinstance(error, Unavailable) and error.applied is Applied.UNKNOWN and not channel.was_established:
        return await _trouble_with(address, credentials, failed.__cause__) or error
    return error


def plain_fallback(error: HandshakeFailed, addresses: tuple[str, ...], credentials: Credentials) -> Credentials | None:
    """Return the credentials with which a guest connects again if it has found a plain cluster, or None.

    Plain clusters serve only loopback clients. Anywhere else, an attacker on the network could force this downgrade.
    """
    if error.details["cause"] != "plain_gateway" or not all(map(_is_loopback, addresses)):
        return None
    return credentials.as_plain_guest()


def _is_loopback(address: str) -> bool:
    try:
        host, _ = split_target(address)
        return (host == "localhost" or ipaddress.ip_address(host).is_loopback) and proxy_for(address, os.environ) is None
    except ValueError:
        return False


async def _trouble_with(address: str, credentials: Credentials, error: object) -> HandshakeFailed | None:
    """Diagnose a failed connection, given its error if known. Returns None if the cause is unrelated to TLS."""
    if isinstance(error, OSError) and not isinstance(error, ssl.SSLError):
        return None

    if not credentials.secure:
        certificate = await _shake(address, credentials.server_name, tls_context(None))
        if isinstance(certificate, OSError):
            return None
        return _handshake_error(
            "plain_text", address, f"{address} requires TLS: configure the cluster's CA certificate and a token"
        )

    if error is None:
        error = await _shake(address, credentials.server_name, tls_context(credentials.ca))
    if isinstance(error, ssl.SSLCertVerificationError):
        return await _certificate_error(address, credentials, error)
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        return _handshake_error(
            "plain_gateway",
            address,
            f"{address} does not use TLS: it belongs to a plain cluster, which requires a principal instead of a token",
        )
    return None


async def _certificate_error(address: str, credentials: Credentials, error: ssl.SSLCertVerificationError) -> HandshakeFailed:
    if error.verify_code in _WRONG_TIME:
        return _handshake_error(
            "time", address, f"the certificate of {address} is expired or not yet valid according to the local clock"
        )

    if error.verify_code in _WRONG_NAME:
        host = credentials.server_name or split_target(address)[0]
        certificate = await _shake(address, host, tls_context(credentials.ca, names=False))
        names = (
            []
            if isinstance(certificate, OSError)
            else [name for kind, name in certificate.get("subjectAltName", ()) if kind != "URI"]
        )
        known = f", only for {', '.join(names)}" if names else ""
        return _handshake_error(
            "name",
            address,
            f"the certificate of {address} is not valid for {host}{known}; use one of its names, or add this one to that "
            "node's client_names setting",
        )

    if credentials.ca:
        problem = (
            "was not signed by the configured CA, which may belong to another cluster or have been rotated; if your own TLS "
            "proxy or client_certificate answers there, pass its root certificate as `ca` or --ca, or have the context issued "
            "with --trust site or --trust system"
        )
    else:
        problem = "was signed by an unknown CA: configure the client with the cluster's CA certificate"
    return _handshake_error("authority", address, f"the certificate of {address} {problem}")


def _handshake_error(cause: str, address: str, message: str) -> HandshakeFailed:
    return HandshakeFailed(message, cause=cause, address=address)


async def _shake(address: str, name: str, context: ssl.SSLContext) -> dict[str, Any] | OSError:
    """Attempt a handshake, and return the gateway's verified certificate or the error. `name` overrides the server name."""
    if address.startswith(UNIX) or proxy_for(address, os.environ) is not None:
        return OSError("this gateway is not reachable by a direct TCP connection")
    try:
        host, port = split_target(address)
        async with asyncio.timeout(TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=name or host)
    except OSError as error:  # includes TLS errors and TimeoutError
        return error
    except ValueError as error:  # a malformed address, such as `db..example:7400`
        return OSError(str(error))
    certificate: dict[str, Any] = writer.get_extra_info("peercert") or {}
    writer.transport.abort()
    return certificate
