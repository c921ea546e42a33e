"""Tests the parser of `host:port`, and that the settings, the contexts and the dialer agree with it."""

import pytest

from cluster.client.context_file import check_address
from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import InitialNode, join_address, load
from cluster.foundation.http2.addresses import address_text, split_address, split_or_empty
from cluster.foundation.http2.client.dialling import split_target

NODE = {"node_id": "n1", "data_dir": "/data"}
VALID = {
    "db.example:7400": ("db.example", 7400),
    "DB.example:1": ("DB.example", 1),
    "10.0.0.1:65535": ("10.0.0.1", 65535),
    "[::1]:7400": ("::1", 7400),
    "[2001:db8::1]:7400": ("2001:db8::1", 7400),
    "kube-dns:7400": ("kube-dns", 7400),
    "dns:7400": ("dns", 7400),
}
MALFORMED = [
    *("::1:7400", "2001:db8::1:7400", "[::1:7400", "::1]:7400", "[::1]7400", "[::1]:x", "[db.example]:7400"),
    *("db.example:https", "db.example:", "db.example:0", "db.example:65536", "db.example:\u0667", "db\n.example:7400"),
    *(":", ":7400", "a:b:7400"),
]


@pytest.mark.parametrize("address", VALID)
def test_every_reader_accepts_a_valid_address(address: str) -> None:
    assert split_address(address) == split_target(address) == join_address(address) == VALID[address]
    assert address_text(*VALID[address]) == address
    check_address(address)
    assert load(None, flags=NODE | {"advertise_clients": address}).advertise_clients == address
    node = InitialNode.parse(f"n1={address}:2:3")
    assert (node.host, node.client_port) == VALID[address]


@pytest.mark.parametrize("address", MALFORMED)
def test_every_reader_rejects_a_malformed_address(address: str) -> None:
    assert split_or_empty(address, default_port=443) == ("", 0)
    with pytest.raises(ValueError, match="not of the form host:port"):
        split_target(address)
    with pytest.raises(ConfigurationInvalid, match="not of the form host:port"):
        check_address(address)
    with pytest.raises(ConfigurationInvalid, match="join"):
        join_address(address)
    with pytest.raises(ConfigurationInvalid, match="advertise_clients"):
        load(None, flags=NODE | {"advertise_clients": address})
    with pytest.raises(ConfigurationInvalid, match="initial_nodes"):
        InitialNode.parse(f"n1={address}:2:3")


@pytest.mark.parametrize(("address", "host"), [("db.example", "db.example"), ("[::1]", "::1"), ("::1", "::1")])
def test_the_port_is_optional_only_if_there_is_a_default(address: str, host: str) -> None:
    assert split_target(address) == (host, 443)
    with pytest.raises(ValueError, match="not of the form host:port"):
        split_address(address)


def test_an_ambiguous_address_is_rejected_with_its_correction() -> None:
    with pytest.raises(ValueError, match=r"as in \[::1\]:7400"):
        split_address("::1:7400", default_port=443)


@pytest.mark.parametrize("resolver", ["dns:", "dns:///", "dns://10.0.0.2:53/", "ipv4:"])
def test_a_client_ignores_the_name_of_a_resolver(resolver: str) -> None:
    assert split_target(f"{resolver}10.0.0.1:7400") == ("10.0.0.1", 7400)
    check_address(f"{resolver}10.0.0.1:7400")
